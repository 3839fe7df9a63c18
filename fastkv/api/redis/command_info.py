"""COMMAND: what the table of commands says of each."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from fastkv.api.redis.command_table import Command, find
from fastkv.api.redis.globs import glob
from fastkv.api.redis.limits import check_lookups
from fastkv.api.redis.replies import SYNTAX, Answer, Refused, Status
from fastkv.api.redis.session import Session

Table = Mapping[bytes, Command]


def about(table: Table) -> Sequence[Command]:
    """The rows of COMMAND."""

    async def describe(session: Session, arguments: Sequence[bytes]) -> Answer:
        """COMMAND, and COMMAND INFO [name …]."""
        check_lookups(arguments)
        names = [argument.lower() for argument in arguments] or _main(table)
        return [_entry(table, table[name]) if name in table else None for name in names]

    async def count(session: Session, arguments: Sequence[bytes]) -> Answer:
        """COMMAND COUNT."""
        return len(_main(table))

    async def docs(session: Session, arguments: Sequence[bytes]) -> Answer:
        """COMMAND DOCS [name …]."""
        check_lookups(arguments)
        names = [argument.lower() for argument in arguments] or _main(table)
        return {name: _documented(table, table[name]) for name in names if name in table}

    async def names(session: Session, arguments: Sequence[bytes]) -> Answer:
        """COMMAND LIST [FILTERBY PATTERN pattern]."""
        match [argument.lower() for argument in arguments]:
            case []:
                return sorted(table)
            case [b"filterby", b"pattern", _]:
                pattern = glob(arguments[2], ignore_case=True)
                return sorted(name for name in table if pattern.fullmatch(name))
        raise Refused(SYNTAX)

    async def keys_of(session: Session, arguments: Sequence[bytes]) -> Answer:
        """COMMAND GETKEYS command …: those of its arguments that are keys."""
        try:
            command = find(table, arguments)
        except Refused as refusal:
            known = arguments[0].lower() in table
            raise Refused(
                "ERR Invalid number of arguments specified for command" if known else "ERR Invalid command specified"
            ) from refusal
        if not command.keys.first:
            raise Refused("ERR The command has no key arguments")
        return command.keys.of(arguments)

    return (
        Command("command", -1, on_session=describe, group=True),
        Command("command|count", 2, on_session=count),
        Command("command|docs", -2, on_session=docs),
        Command("command|getkeys", -3, on_session=keys_of),
        Command("command|info", -2, on_session=describe),
        Command("command|list", -2, on_session=names),
    )


def _main(table: Table) -> list[bytes]:
    return [name for name in table if b"|" not in name]


def _parts(table: Table, command: Command) -> Iterable[Command]:
    """The commands that the first argument tells apart."""
    return (part for part in table.values() if part.name.startswith(f"{command.name}|"))


def _entry(table: Table, command: Command) -> Answer:
    """Name, arity, flags, where keys stand, categories, and what belongs to it; clients count the fields."""
    flags = [Status("write" if command.writes else "readonly")] if command.keys.first else []
    parts = [_entry(table, part) for part in _parts(table, command)]
    return [command.name.encode(), command.arity, flags, *command.keys, [], [], [], parts]


def _documented(table: Table, command: Command) -> Answer:
    """How it is called, and what it does, as its function says."""
    function = command.on_keys or command.on_session
    text = " ".join((function.__doc__ or "").split()) if function is not None else ""
    usage, _, summary = text.rstrip(".").partition(": ")
    said: dict[bytes, Answer] = {b"summary": (summary or usage).encode(), b"group": b"generic"}
    parts = {part.name.encode(): _documented(table, part) for part in _parts(table, command)}
    if parts:
        said[b"subcommands"] = parts
    return said
