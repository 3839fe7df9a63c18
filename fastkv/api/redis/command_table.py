"""The table of Redis commands: a row for each, from which the door, MULTI, scripts, COMMAND and metrics know all.

A new command is a row in the module that its function is in, and a test.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

from fastkv.api.redis.replies import CommandError, Reply, printable
from fastkv.api.redis.session import Session
from fastkv.api.redis.txn_buffer import TxnBuffer

KeyHandler = Callable[[TxnBuffer, Sequence[bytes]], Reply]
"""Does a command to keys, which may then be done again; see `keyspace`. Gets the arguments without the name."""
SessionHandler = Callable[[Session, Sequence[bytes]], Awaitable[Reply]]
"""Does a command that is about the connection, or about more than single keys."""


class KeySpec(NamedTuple):
    """Where a command's keys stand, as Redis says it: the name is argument 0, and -1 is the last argument."""

    first: int = 0
    last: int = 0
    step: int = 0

    def of(self, arguments: Sequence[bytes]) -> Sequence[bytes]:
        """The keys among the arguments, the name being the first of these."""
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
    """A row. `arity` counts the name; below 0 it is the least there may be.

    Some commands are told apart by their first argument only: `client id` has a row called `client|id`, whose function
    gets what is behind both words. The row `client` is their `group`.
    """

    name: str
    arity: int
    on_keys: KeyHandler | None = None
    on_session: SessionHandler | None = None
    keys: KeySpec = NO_KEYS
    reads: bool = False
    """Whether it always looks at its keys: these are then read before it is called."""
    writes: bool = False
    queueable: bool = True
    """Whether MULTI queues it; otherwise it is done at once."""
    no_multi: bool = False
    """Whether it is refused behind MULTI, because a transaction cannot have it: one about all keys, say."""
    requires_auth: bool = True
    """Whether a client has to have signed in, where that is asked for."""
    while_subscribed: bool = False
    """Whether a RESP2 client that listens to channels may say it."""
    group: bool = False

    def accepts_count(self, count: int) -> bool:
        """Whether it can have so many arguments, its name included."""
        return count == self.arity if self.arity >= 0 else count >= -self.arity


def find(table: Mapping[bytes, Command], arguments: Sequence[bytes]) -> Command:
    """The command that is asked for. Refused if there is none, or not with so many arguments."""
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
    """Redis' own words, which clients look for."""
    shown = ""
    for argument in () if arguments[0].lower() == b"migrate" else arguments[1:]:     # MIGRATE takes a password
        if len(shown) >= 128:
            break
        shown += f"'{printable(argument, 128 - len(shown))}' "
    return f"ERR unknown command '{printable(arguments[0])}', with args beginning with: {shown}"
