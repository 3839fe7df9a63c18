"""Human-readable descriptions of log entries."""

from collections.abc import Callable
from dataclasses import dataclass

from fastkv._core.codes import PRIVATE_DB, Kind, LeaseOp
from fastkv._core.internal_key import split_key
from fastkv._core.log.as_user import command_of
from fastkv._core.log.command import decode_command
from fastkv._core.log.entry import Entry
from fastkv._core.operations import OPERATIONS, Argument
from fastkv._core.state.effects import EffectKind, decode_effects
from fastkv.wire.client import appended_bytes
from fastkv.wire.counter import decode_number

NAMES: dict[int, str] = {
    **{operation.kind: operation.name for operation in OPERATIONS},
    Kind.NOOP: "noop",
    Kind.ENTRY_CONFIG: "config",
    Kind.ENTRY_SESSION: "session",
    Kind.ENTRY_TIME: "time",
    Kind.ENTRY_RULES: "rules",
    Kind.ENTRY_EFFECTS: "effects",
    Kind.ENTRY_SHARDS: "shards",
    Kind.ENTRY_COPY: "copy",
}


def _format_lease_request(request: bytes) -> bytes:
    """Format a lease request as its operation and lease ID."""
    op, lease_id = LeaseOp(request[0]).name.lower().replace("_", " "), int.from_bytes(request[8:16], "little")
    return f"{op} {lease_id}".encode() if lease_id else op.encode()


_ARGUMENTS = {operation.kind: operation.argument for operation in OPERATIONS}
_FORMATTERS: dict[int, Callable[[bytes], bytes]] = {
    Argument.NOTHING: bytes,
    Argument.VALUE: bytes,
    Argument.NUMBER: lambda encoded: b"%d" % decode_number(encoded),
    Argument.SUFFIX: appended_bytes,
    Argument.RANGE_END: bytes,
    Argument.STEPS: lambda steps: b"%d bytes of steps" % len(steps),
    Argument.LEASE_REQUEST: _format_lease_request,
    Argument.REVISION: lambda encoded: b"%d" % int.from_bytes(encoded, "little"),
}
"""Formatters for an operation's argument, by argument type."""


@dataclass(frozen=True, slots=True)
class Description:
    """A description of an entry. Only commands have a key, and only some have a value."""

    name: str
    nbytes: int
    key: bytes = b""
    value: bytes = b""
    compare: int | None = None
    db: int = 0
    key_count: int = 0
    """The number of keys that an entry of Redis commands changes. `key` is the first of them."""


def _changed_keys(body: bytes) -> list[tuple[int, bytes]]:
    """Return the databases and keys that an entry of Redis commands changes, without the pages of collections."""
    try:
        effects = decode_effects(body)
    except ValueError:      # the state machine applies nothing of an invalid entry
        return []
    changed = dict.fromkeys(key for kind, key, _ in effects if kind < EffectKind.EFFECT_EVENT)
    return [(db, key) for db, key in map(split_key, changed) if db != PRIVATE_DB]


def describe(entry: Entry) -> Description:
    """Describe an entry. Raises ValueError if it is a malformed command."""
    if entry.kind == Kind.ENTRY_AS_USER:
        return describe(Entry(*command_of(entry.body)))
    name = NAMES.get(entry.kind, f"kind {entry.kind}")
    if entry.kind == Kind.ENTRY_EFFECTS:
        keys = _changed_keys(entry.body)
        db, key = keys[0] if keys else (0, b"")
        return Description(name, len(entry.body), key, db=db, key_count=len(keys))
    if entry.kind not in _ARGUMENTS:
        return Description(name, len(entry.body))
    command = decode_command(entry.kind, entry.body)
    value = _FORMATTERS[_ARGUMENTS[entry.kind]](command.value)
    return Description(name, len(entry.body), command.key, value, command.compare, command.db)
