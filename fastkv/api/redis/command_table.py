"""The Redis command descriptor, used by dispatch, MULTI, COMMAND and the metrics.

Commands on keys come from the engine's table (`_core/redis/declarations/command_table.pyx`). To add a session command,
write its handler, add a `Command` to `COMMANDS` in the same module, and add a test. COMMAND DOCS serves the handler's
docstring, which has the form `USAGE: summary.` or `USAGE.` A handler that loops over its arguments must use
`slices.in_chunks`.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from fastkv._core.redis import commands
from fastkv._core.redis.commands import functions, introspection, stream_groups
from fastkv._core.redis.context import Command as EngineCommand
from fastkv._core.redis.context import CommandTrait
from fastkv._core.redis.declarations import command_table
from fastkv._core.redis.declarations.command_spec import CONTAINER, HELP_FLAGS, Spec, Subcommands
from fastkv._core.redis.declarations.key_specs import NO_KEYS, KeyRange
from fastkv._core.redis.encoding.argument_list import Arguments
from fastkv.api.redis.replies import CommandError, Reply, SimpleString, printable
from fastkv.api.redis.session import Session, SessionHandler
from fastkv.rdb.lost_keys import LOST_KEYS_OPTION


class Command(NamedTuple):
    """A command descriptor. `arity` includes the name; a negative arity is the minimum number of arguments.

    A subcommand such as `CLIENT ID` is named `client|id`, and its handler receives the arguments after both words. The
    descriptor of `client` itself has `group` set.
    """

    name: str
    arity: int
    spec: Spec
    on_session: SessionHandler | None = None
    engine: EngineCommand | None = None
    """The engine's declaration. If the command also has `on_session`, the engine executes it only in transactions."""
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
    topic: str = "server"
    """The group of a session command in COMMAND DOCS."""
    remedy: str = ""
    """What to use instead, if the command is not supported; see `unsupported`."""

    @property
    def in_engine(self) -> bool:
        """Whether the command needs the engine and its state."""
        return self.engine is not None and not self.has(CommandTrait.LOCAL) and not self.publishes

    @property
    def publishes(self) -> bool:
        """Whether it is PUBLISH or SPUBLISH, which the engine executes only for a script or its transaction."""
        return self.name in ("publish", "spublish")

    @property
    def documentation(self) -> tuple[str, str]:
        """Its usage, and its summary if it has one."""
        if self.remedy:
            return self.name.upper().replace("|", " "), f"not supported; {self.remedy}"
        declared = self.engine.usage if self.engine else ""
        text = " ".join(((self.on_session and self.on_session.__doc__) or declared).split())
        usage, _, summary = text.rstrip(".").partition(": ")
        return usage, summary

    @property
    def keys(self) -> KeyRange:
        """Where its keys are."""
        return NO_KEYS if self.engine is None else self.spec.keys

    @property
    def routing_keys(self) -> KeyRange:
        """Where the keys or shard channels are, which select its shard."""
        return self.spec.keys

    def has(self, trait: int) -> bool:
        """Return whether the engine declares a trait for it."""
        return self.engine is not None and bool(self.engine.traits & trait)

    @property
    def writes(self) -> bool:
        """Whether it may change keys."""
        return self.in_engine and self.has(CommandTrait.WRITES)

    @property
    def may_publish(self) -> bool:
        """Whether the command runs a script that may publish messages."""
        return self.writes and self.has(CommandTrait.RUNS_SCRIPT)

    def find_timeout(self, arguments: Sequence[bytes]) -> int:
        """Return the position of the timeout, or 0 if the command cannot block with these arguments."""
        if self.engine is None or not self.engine.timeout_at:
            return 0
        return self.engine.find_timeout(Arguments(arguments))

    def after_name(self, arguments: Sequence[bytes]) -> Sequence[bytes]:
        """Return the arguments after the one or two words of the name."""
        return arguments[1 + self.name.count("|") :]

    async def run(self, session: Session, arguments: Sequence[bytes]) -> Reply:
        """Check the permission and call `on_session`. `arguments` starts with the name."""
        assert self.on_session is not None, "called only for a session command"
        if self.permission:
            # Only a superseded node has lost keys, and it can confirm nothing.
            if not (self.name == "sync" and session.info.sync_options.get(LOST_KEYS_OPTION)):
                await session.confirm_permissions()
            session.require_permission(self.permission)
        session.require_command(self.name.encode())     # it may have been queued or held under other rules
        return await self.on_session(session, self.after_name(arguments))

    def accepts_count(self, count: int) -> bool:
        """Return whether the command accepts `count` arguments, including its name."""
        return count == self.arity if self.arity >= 0 else count >= -self.arity


commands.load()
ENGINE_COMMANDS = {
    name: Command(name.decode(), command.arity, command_table.SPECS[name], engine=command)
    for name, command in command_table.COMMANDS.items()
}


def with_session(name: str, on_session: SessionHandler) -> Command:
    """Return a command that the engine declares, with a handler for what it does to a session."""
    return ENGINE_COMMANDS[name.encode()]._replace(on_session=on_session)


def unsupported(name: str, arity: int, spec: Spec, remedy: str) -> Command:
    """Return a command that fails with advice. Like an unknown command, it makes its transaction fail."""
    return Command(name, arity, spec, remedy=remedy)


def subcommands_of(table: Mapping[bytes, Command], group: str) -> list[Command]:
    """Return the subcommands of a command."""
    return [each for each in table.values() if each.name.startswith(f"{group}|")]


def with_engine_subcommands(table: Mapping[bytes, Command]) -> dict[bytes, Command]:
    """Return the table as clients see it. Dispatch has no subcommands of the engine, whose handlers find their own."""
    described = dict(table)
    for name, arity in (functions.ARITIES | introspection.ARITIES | stream_groups.ARITIES).items():
        group, _, word = name.partition(b"|")
        parent = table[group]
        assert isinstance(parent.spec, Subcommands), f"{parent.name} must be declared with Subcommands"
        described[group] = Command(parent.name, parent.arity, CONTAINER, group=True)
        described[name] = parent._replace(name=name.decode(), arity=arity, spec=parent.spec.specs[word.decode()])
    return described


def help_command(group: str, subcommands: Sequence[Command], *notes: str, categories: str | None = None) -> Command:
    """Return the HELP subcommand of a group. Its reply has the documentation of `subcommands`, and then `notes`."""

    async def describe(session: Session, arguments: Sequence[bytes]) -> Reply:
        """HELP: list the subcommands."""
        lines = [f"{group.upper()} <subcommand> [<arg> ...]. Subcommands are:"]
        for usage, summary in dict.fromkeys(each.documentation for each in subcommands):
            lines.append(usage.removeprefix(f"{group.upper()} ").replace("…", "..."))
            if summary:
                lines.append(f"    {summary[0].upper()}{summary[1:]}.")
        return [SimpleString(line) for line in (*lines, *notes)]

    return Command(f"{group}|help", 2, Spec(flags=HELP_FLAGS, categories=categories), on_session=describe)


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
    for argument in arguments[1:]:
        if len(shown) >= 128:
            break
        shown += f"'{printable(argument, 128 - len(shown))}' "
    return f"ERR unknown command '{printable(arguments[0])}', with args beginning with: {shown}"
