"""The COMMAND command: introspection of the command table."""

from collections.abc import Iterable, Mapping, Sequence
from functools import cache

from fastkv._core.redis.context import CommandTrait
from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.declarations.key_specs import NO_KEYS, CountedKeys, RadiusKeys, SortKeys, StreamKeys
from fastkv.api.redis.command_table import Command, find, subcommands_of, with_engine_subcommands
from fastkv.api.redis.commands.arguments import encode_array, select_known
from fastkv.api.redis.commands.command_flags import categories_of, flags_of
from fastkv.api.redis.globs import matching
from fastkv.api.redis.replies import (
    SYNTAX_ERROR,
    CommandError,
    EncodedReply,
    Reply,
    ReplySet,
    SimpleString,
    encode,
    printable,
)
from fastkv.api.redis.session import Session

Table = Mapping[bytes, Command]
UNKNOWN: Reply = {b"type": b"unknown", b"spec": {}}


def build_commands(table: Table) -> Sequence[Command]:
    """Return the descriptors of COMMAND and its subcommands. `table` is complete only after this call."""

    @cache
    def described() -> Table:
        return with_engine_subcommands(table)

    @cache
    def encoded_entry(name: bytes, protocol: int) -> EncodedReply:
        """Return the entry of a known command. It is kept because cluster clients read all when they connect."""
        return EncodedReply(encode(_info_entry(described(), described()[name]), protocol))

    async def describe(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND INFO [name …]: describe commands. COMMAND alone describes all."""

        def entry(name: bytes) -> Reply:
            return encoded_entry(name.lower(), session.state.protocol) if name.lower() in described() else None

        return await encode_array(session, arguments or _top_level_names(table), entry)

    async def count(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND COUNT."""
        return len(_top_level_names(table))

    async def docs(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND DOCS [name …]."""
        names = await select_known(arguments, table) if arguments else _top_level_names(table)
        return {name: _docs_entry(table, table[name]) for name in names}

    async def names(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND LIST [FILTERBY PATTERN pattern|ACLCAT category|MODULE name]."""
        match [argument.lower() for argument in arguments[:4]]:
            case []:
                return sorted(described())
            case [b"filterby", b"pattern", _]:
                return await matching(arguments[2].lower(), sorted(described()))
            case [b"filterby", b"aclcat", category]:
                return sorted(name for name, each in described().items() if printable(category) in categories_of(each))
            case [b"filterby", b"module", _]:
                return []
        raise CommandError(SYNTAX_ERROR)

    async def get_keys(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND GETKEYS command …: return the arguments that are keys."""
        return await encode_array(session, _find_keys(described(), arguments))

    async def get_keys_and_flags(session: Session, arguments: Sequence[bytes]) -> Reply:
        """COMMAND GETKEYSANDFLAGS command …: return each key, and what the command does to it."""
        keys = _find_keys(described(), arguments)
        spec = find(described(), arguments).spec
        key_flags = spec.key_flags if spec.key_flags_for is None else (spec.key_flags_for(arguments),)
        flags = [_words(each.split()) for each in key_flags]
        return await encode_array(session, range(len(keys)), lambda at: [keys[at], flags[-1 if at else 0]])

    return (
        Command(
            "command",
            -1,
            Spec(flags="loading stale", tips="nondeterministic_output_order", categories="connection"),
            on_session=describe,
            group=True,
        ),
        Command("command|count", 2, Spec(flags="loading stale", categories="connection"), on_session=count),
        Command(
            "command|docs",
            -2,
            Spec(flags="loading stale", tips="nondeterministic_output_order", categories="connection"),
            on_session=docs,
        ),
        Command("command|getkeys", -3, Spec(flags="loading stale", categories="connection"), on_session=get_keys),
        Command(
            "command|getkeysandflags",
            -3,
            Spec(flags="loading stale", categories="connection"),
            on_session=get_keys_and_flags,
        ),
        Command(
            "command|info",
            -2,
            Spec(flags="loading stale", tips="nondeterministic_output_order", categories="connection"),
            on_session=describe,
        ),
        Command(
            "command|list",
            -2,
            Spec(flags="loading stale", tips="nondeterministic_output_order", categories="connection"),
            on_session=names,
        ),
    )


def _top_level_names(table: Table) -> list[bytes]:
    return [name for name in table if b"|" not in name]


def _find_keys(table: Table, arguments: Sequence[bytes]) -> Sequence[bytes]:
    command = table.get(arguments[0].lower())
    if command is not None and command.group and len(arguments) > 1:
        command = table.get(b"|".join(arguments[:2]).lower())
    if command is None:
        raise CommandError("ERR Invalid command specified")
    if command.publishes or command.keys == NO_KEYS:
        raise CommandError("ERR The command has no key arguments")
    if not command.accepts_count(len(arguments)):
        raise CommandError("ERR Invalid number of arguments specified for command")
    keys = command.keys.find(arguments)
    if not keys and not command.has(CommandTrait.RUNS_SCRIPT):
        raise CommandError("ERR Invalid arguments specified for command")
    return keys or []


def _words(words: Iterable[str]) -> ReplySet:
    return ReplySet(map(SimpleString, words))


def _info_entry(table: Table, command: Command) -> Reply:
    """Return the COMMAND INFO entry of a command."""
    keys = command.routing_keys
    return [
        command.name.encode(),
        command.arity,
        _words(flags_of(command)),
        keys.first,
        keys.last,
        keys.step,
        _words(f"@{name}" for name in categories_of(command)),
        ReplySet(tip.encode() for tip in command.spec.tips),
        ReplySet(_key_specs(command)),
        [_info_entry(table, part) for part in subcommands_of(table, command.name)] or ReplySet(),
    ]


def _key_specs(command: Command) -> list[Reply]:
    """Return where a command's keys are, and what it does to them."""
    keys = command.routing_keys
    flags = command.spec.key_flags
    specs = []
    if keys.first:
        last = keys.last if keys.last < 0 else keys.last - keys.first
        if len(flags) == 1 or last == 0:
            specs.append(_spec(flags[0], _at(keys.first), _up_to(last, keys.step)))
        else:
            specs.append(_spec(flags[0], _at(keys.first), _up_to(0)))
            specs.append(_spec(flags[1], _at(keys.first + 1), _up_to(min(last, 0))))
    match keys:
        case CountedKeys():
            counted: Reply = {b"type": b"keynum", b"spec": {b"keynumidx": 0, b"firstkey": 1, b"keystep": keys.stride}}
            specs.append(_spec(flags[-1], _at(keys.at), counted))
        case StreamKeys():      # the shortest command ends with STREAMS, a key and an ID
            specs.append(_spec(flags[-1], _after(b"STREAMS", -command.arity - 3), _up_to(-1, limit=2)))
        case RadiusKeys():
            specs += [_spec(flags[-1], _after(word, keys.options_at), _up_to(0)) for word in (b"STORE", b"STOREDIST")]
        case SortKeys():
            specs.append(_spec("RO access", UNKNOWN, UNKNOWN))        # the patterns
            specs += [_spec(destination, UNKNOWN, UNKNOWN) for destination in flags[1:]]
    return specs


def _spec(flags: str, begin_search: Reply, find_keys: Reply) -> Reply:
    return {b"flags": _words(flags.split()), b"begin_search": begin_search, b"find_keys": find_keys}


def _at(index: int) -> Reply:
    return {b"type": b"index", b"spec": {b"index": index}}


def _after(keyword: bytes, start: int) -> Reply:
    return {b"type": b"keyword", b"spec": {b"keyword": keyword, b"startfrom": start}}


def _up_to(last: int, step: int = 1, limit: int = 0) -> Reply:
    return {b"type": b"range", b"spec": {b"lastkey": last, b"keystep": step, b"limit": limit}}


def _docs_entry(table: Table, command: Command) -> Reply:
    """Return the COMMAND DOCS entry of a command, taken from its handler's docstring (`USAGE: summary.`)."""
    usage, summary = command.documentation
    group = command.engine.group if command.engine else command.topic
    entry: dict[bytes, Reply] = {b"summary": (summary or usage).encode(), b"group": group.encode()}
    parts = {part.name.encode(): _docs_entry(table, part) for part in subcommands_of(table, command.name)}
    if parts:
        entry[b"subcommands"] = parts
    return entry
