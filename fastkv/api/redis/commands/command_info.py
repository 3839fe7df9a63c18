"""The COMMAND command: introspection of the command table."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from fastkv._core.redis.context import CommandTrait
from fastkv.api.redis.command_table import Command, find, subcommands_of
from fastkv.api.redis.commands.key_flags import key_flags
from fastkv.api.redis.globs import matching
from fastkv.api.redis.limits import check_lookups
from fastkv.api.redis.replies import SYNTAX_ERROR, CommandError, Reply, ReplySet, SimpleString, printable
from fastkv.api.redis.session import Session

Table = Mapping[bytes, Command]


def build_commands(table: Table) -> Sequence[Command]:
    """Return the descriptors of COMMAND and its subcommands."""

    async def describe(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND INFO [name …]: describe commands. COMMAND alone describes all."""
        check_lookups(arguments)
        names = [argument.lower() for argument in arguments] or _top_level_names(table)
        return [_info_entry(table, table[name]) if name in table else None for name in names]

    async def count(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND COUNT."""
        return len(_top_level_names(table))

    async def docs(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND DOCS [name …]."""
        check_lookups(arguments)
        names = [argument.lower() for argument in arguments] or _top_level_names(table)
        return {name: _docs_entry(table, table[name]) for name in names if name in table}

    async def names(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND LIST [FILTERBY PATTERN pattern|ACLCAT category|MODULE name]."""
        match [argument.lower() for argument in arguments]:
            case []:
                return sorted(table)
            case [b"filterby", b"pattern", _]:
                return await matching(arguments[2].lower(), sorted(table))
            case [b"filterby", b"aclcat", category]:
                return sorted(name for name, command in table.items() if printable(category) in command.categories)
            case [b"filterby", b"module", _]:
                return []
        raise CommandError(SYNTAX_ERROR)

    async def get_keys(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND GETKEYS command …: return the arguments that are keys."""
        return _find_keys(table, arguments)

    async def get_keys_and_flags(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND GETKEYSANDFLAGS command …: return each key, and what the command does to it."""
        keys = _find_keys(table, arguments)
        flags = [ReplySet(map(SimpleString, each.split())) for each in key_flags(find(table, arguments), arguments)]
        return [[key, flags[-1 if position else 0]] for position, key in enumerate(keys)]

    return (
        Command("command", -1, on_session=describe, group=True),
        Command("command|count", 2, on_session=count),
        Command("command|docs", -2, on_session=docs),
        Command("command|getkeys", -3, on_session=get_keys),
        Command("command|getkeysandflags", -3, on_session=get_keys_and_flags),
        Command("command|info", -2, on_session=describe),
        Command("command|list", -2, on_session=names),
    )


def _top_level_names(table: Table) -> list[bytes]:
    return [name for name in table if b"|" not in name]


def _find_keys(table: Table, arguments: Sequence[bytes]) -> Sequence[bytes]:
    try:
        command = find(table, arguments)
    except CommandError as error:
        known = arguments[0].lower() in table
        raise CommandError(
            "ERR Invalid number of arguments specified for command" if known else "ERR Invalid command specified"
        ) from error
    keys = () if command.publishes else command.keys.find(arguments)
    if keys or command.has(CommandTrait.RUNS_SCRIPT):
        return keys or []
    raise CommandError(
        "ERR Invalid arguments specified for command" if keys is None else "ERR The command has no key arguments"
    )


def _info_entry(table: Table, command: Command) -> Reply:
    """Return the COMMAND INFO entry of a command. Clients rely on the number of fields, so unused ones are empty."""
    keys, movable = command.keys, command.keys.is_movable
    traits = {
        "write": command.writes,
        "readonly": not command.writes and (movable or keys.first),
        "pubsub": command.topic == "pubsub" and not command.group,      # redis-py routes these by their channel
        "blocking": command.engine and command.engine.timeout_at,
        "movablekeys": movable,
    }
    flags = [SimpleString(name) for name, applies in traits.items() if applies]
    parts = [_info_entry(table, part) for part in subcommands_of(table, command.name)]
    return [command.name.encode(), command.arity, flags, keys.first, keys.last, keys.step, [], [], [], parts]


def _docs_entry(table: Table, command: Command) -> Reply:
    """Return the COMMAND DOCS entry of a command, taken from its handler's docstring (`USAGE: summary.`)."""
    usage, summary = command.documentation
    group = command.engine.group if command.engine else command.topic
    entry: dict[bytes, Reply] = {b"summary": (summary or usage).encode(), b"group": group.encode()}
    parts = {part.name.encode(): _docs_entry(table, part) for part in subcommands_of(table, command.name)}
    if parts:
        entry[b"subcommands"] = parts
    return entry
