"""The Redis command descriptor, used by dispatch, MULTI, scripts, COMMAND and the metrics.

To add a command, write its handler, add a `Command` to `COMMANDS` in the same module, and add a test. COMMAND DOCS
serves the handler's docstring, which has the form `USAGE: summary.` or `USAGE.`
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

from fastkv.api.redis.replies import CommandError, Reply, printable
from fastkv.api.redis.session import Session
from fastkv.api.redis.txn_buffer import DbKey, TxnBuffer

KeyHandler = Callable[[TxnBuffer, Sequence[bytes]], Reply]
"""Executes a command on keys and may be retried; see `txn_buffer`. Receives the arguments after the command name."""
SessionHandler = Callable[[Session, Sequence[bytes]], Awaitable[Reply]]
"""Executes a command that needs the connection, or that operates on more than individual keys."""


class KeySpec(NamedTuple):
    """The positions of a command's keys, as in Redis: the name is argument 0, and -1 is the last argument."""

    first: int = 0
    last: int = 0
    step: int = 0

    def of(self, arguments: Sequence[bytes]) -> Sequence[bytes]:
        """Return the keys among `arguments`, which start with the command name."""
        if not self.first:
            return ()
        end = self.last + len(arguments) if self.last < 0 else self.last
        return arguments[self.first : end + 1 : self.step]


NO_KEYS = KeySpec()
ONE_KEY = KeySpec(1, 1, 1)
TWO_KEYS = KeySpec(1, 2, 1)
ALL_KEYS = KeySpec(1, -1, 1)
KEY_VALUE_PAIRS = KeySpec(1, -1, 2)


class Command(NamedTuple):
    """A command descriptor. `arity` includes the name; a negative arity is the minimum number of arguments.

    A subcommand such as `CLIENT ID` is named `client|id`, and its handler receives the arguments after both words. The
    descriptor of `client` itself has `group` set.
    """

    name: str
    arity: int
    on_keys: KeyHandler | None = None
    on_session: SessionHandler | None = None
    keys: KeySpec = NO_KEYS
    reads: bool = False
    """Whether the command always reads its keys. If so, they are loaded before the handler is called."""
    writes: bool = False
    queueable: bool = True
    """Whether the command is queued after MULTI. Otherwise it is executed immediately."""
    no_multi: bool = False
    """Whether the command is rejected after MULTI because it cannot be part of a transaction, such as KEYS."""
    requires_auth: bool = True
    """Whether the client must be authenticated, if the node requires authentication."""
    while_subscribed: bool = False
    """Whether the command is allowed for a RESP2 client in subscriber mode."""
    group: bool = False
    locate: Callable[[Sequence[bytes], int, int], Sequence[DbKey]] | None = None
    """For a command that can name another database, returns the keys to load instead of `keys`. Receives the arguments
    after the command name, the selected database and the number of databases.
    """

    def accepts_count(self, count: int) -> bool:
        """Return whether the command accepts `count` arguments, including its name."""
        return count == self.arity if self.arity >= 0 else count >= -self.arity


def find(table: Mapping[bytes, Command], arguments: Sequence[bytes]) -> Command:
    """Look up a command. Raise CommandError if it is unknown or has the wrong number of arguments."""
    name = arguments[0].lower()
    command = table.get(name)
    if command is None:
        raise CommandError(_unknown_command_message(arguments))
    if command.group and len(arguments) > 1:
        command = table.get(name + b"|" + arguments[1].lower())
        if command is None:
            group = name.decode().upper()
            raise CommandError(f"ERR unknown subcommand '{printable(arguments[1])}'. Try {group} HELP.")
    if not command.accepts_count(len(arguments)):
        raise CommandError(f"ERR wrong number of arguments for '{command.name}' command")
    return command


def _unknown_command_message(arguments: Sequence[bytes]) -> str:
    """Return the exact error text of Redis, because clients match on it."""
    shown = ""
    for argument in () if arguments[0].lower() == b"migrate" else arguments[1:]:     # MIGRATE takes a password
        if len(shown) >= 128:
            break
        shown += f"'{printable(argument, 128 - len(shown))}' "
    return f"ERR unknown command '{printable(arguments[0])}', with args beginning with: {shown}"
