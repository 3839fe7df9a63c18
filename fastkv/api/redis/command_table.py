"""The table of Redis commands: a row for each, from which the door, MULTI, scripts, COMMAND and metrics know all.

A new command is a row in the module that its function is in, and a test.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

from fastkv.api.redis.replies import Answer, Refused, quoted
from fastkv.api.redis.session import Session
from fastkv.api.redis.txn_buffer import Keyspace

OnKeys = Callable[[Keyspace, Sequence[bytes]], Answer]
"""Does a command to keys, which may then be done again; see `keyspace`. Gets the arguments without the name."""
OnSession = Callable[[Session, Sequence[bytes]], Awaitable[Answer]]
"""Does a command that is about the connection, or about more than single keys."""


class Keys(NamedTuple):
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


NO_KEYS = Keys()
ONE = Keys(1, 1, 1)
BOTH = Keys(1, 2, 1)
ALL = Keys(1, -1, 1)
PAIRS = Keys(1, -1, 2)


class Command(NamedTuple):
    """A row. `arity` counts the name; below 0 it is the least there may be.

    Some commands are told apart by their first argument only: `client id` has a row called `client|id`, whose function
    gets what is behind both words. The row `client` is their `group`.
    """

    name: str
    arity: int
    on_keys: OnKeys | None = None
    on_session: OnSession | None = None
    keys: Keys = NO_KEYS
    reads: bool = False
    """Whether it always looks at its keys: these are then read before it is called."""
    writes: bool = False
    in_multi: bool = True
    """Whether MULTI queues it; otherwise it is done at once."""
    alone: bool = False
    """Whether it is refused behind MULTI, because a transaction cannot have it: one about all keys, say."""
    known_only: bool = True
    """Whether a client has to have signed in, where that is asked for."""
    while_listening: bool = False
    """Whether a RESP2 client that listens to channels may say it."""
    group: bool = False

    def takes(self, count: int) -> bool:
        """Whether it can have so many arguments, its name included."""
        return count == self.arity if self.arity >= 0 else count >= -self.arity


def find(table: Mapping[bytes, Command], arguments: Sequence[bytes]) -> Command:
    """The command that is asked for. Refused if there is none, or not with so many arguments."""
    name = arguments[0].lower()
    command = table.get(name)
    if command is None:
        raise Refused(_unknown(arguments))
    if command.group and len(arguments) > 1:
        command = table.get(name + b"|" + arguments[1].lower())
        if command is None:
            group = name.decode().upper()
            raise Refused(f"ERR unknown subcommand '{quoted(arguments[1])}'. Try {group} HELP.")
    if not command.takes(len(arguments)):
        raise Refused(f"ERR wrong number of arguments for '{command.name}' command")
    return command


def _unknown(arguments: Sequence[bytes]) -> str:
    """Redis' own words, which clients look for."""
    shown = ""
    for argument in () if arguments[0].lower() == b"migrate" else arguments[1:]:     # MIGRATE takes a password
        if len(shown) >= 128:
            break
        shown += f"'{quoted(argument, 128 - len(shown))}' "
    return f"ERR unknown command '{quoted(arguments[0])}', with args beginning with: {shown}"
