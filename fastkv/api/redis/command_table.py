"""The Redis command descriptor, used by dispatch, MULTI, COMMAND and the metrics.

Commands on keys come from the engine's table (`_core/redis/command_table.pyx`). To add a session command, write its
handler, add a `Command` to `COMMANDS` in the same module, and add a test. COMMAND DOCS serves the handler's docstring,
which has the form `USAGE: summary.` or `USAGE.`
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from fastkv._core.redis import command_table, commands
from fastkv._core.redis.context import CommandTrait
from fastkv.api.redis.replies import CommandError, Reply, printable
from fastkv.api.redis.session import Session, SessionHandler


class Command(NamedTuple):
    """A command descriptor. `arity` includes the name; a negative arity is the minimum number of arguments.

    A subcommand such as `CLIENT ID` is named `client|id`, and its handler receives the arguments after both words. The
    descriptor of `client` itself has `group` set.
    """

    name: str
    arity: int
    on_session: SessionHandler | None = None
    in_engine: bool = False
    """Whether the engine executes the command. If it also has `on_session`, the engine does so only in transactions."""
    keys: tuple[int, int, int] = (0, 0, 0)
    """The first and last position of the keys and their step, as in Redis: the name is 0, and -1 is the last."""
    usage: str = ""
    """The documentation of a command without `on_session`."""
    blocks: bool = False
    writes: bool = False
    queueable: bool = True
    """Whether the command is queued after MULTI. Otherwise it is executed immediately."""
    no_multi: bool = False
    """Whether the command is rejected after MULTI because it cannot be part of a transaction."""
    requires_auth: bool = True
    """Whether the client must be authenticated, if the node requires authentication."""
    permission: str = ""
    """The administrative permission that a session command requires, from `kv.auth.RIGHTS`."""
    while_subscribed: bool = False
    """Whether the command is allowed for a RESP2 client in subscriber mode."""
    group: bool = False

    @property
    def may_publish(self) -> bool:
        """Whether the command runs a script that may publish messages."""
        return self.name in ("eval", "evalsha")

    def after_name(self, arguments: Sequence[bytes]) -> Sequence[bytes]:
        """Return the arguments after the one or two words of the name."""
        return arguments[1 + self.name.count("|") :]

    async def run(self, session: Session, arguments: Sequence[bytes]) -> Reply:
        """Check the permission and call `on_session`. `arguments` starts with the name."""
        assert self.on_session is not None, "called only for a session command"
        if self.permission:
            await session.confirm_permissions()
            session.require_permission(self.permission)
        return await self.on_session(session, self.after_name(arguments))

    def accepts_count(self, count: int) -> bool:
        """Return whether the command accepts `count` arguments, including its name."""
        return count == self.arity if self.arity >= 0 else count >= -self.arity


def engine_commands() -> Iterator[Command]:
    """Yield the descriptors of the engine's commands."""
    commands.load()
    for name, command in command_table.COMMANDS.items():
        yield Command(
            name.decode(), command.arity, in_engine=True, keys=command.key_spec, usage=command.usage,
            blocks=bool(command.traits & CommandTrait.BLOCKS), writes=bool(command.traits & CommandTrait.WRITES),
        )  # fmt: skip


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
