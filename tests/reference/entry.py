"""Reference implementation of `fastkv._core.log.entry` and `command`: the encoding of log entries."""

import struct
from collections.abc import Callable
from typing import NamedTuple

from fastkv._core.codes import MAX_KEY_BYTES, PRIVATE_DB, Kind, Status
from tests.reference.internal_key import encode_key

ENTRY_HEADER = struct.Struct("<IBBH")
COMMAND_HEADER = struct.Struct("<HBB")
COMPARE, WITH_LEASE, WITH_SESSION, STRICT, TYPED, LARGE_RESULTS = 1, 2, 4, 8, 16, 32
REPLACE_TYPE, KEEP_VALUE, KEEP_LEASE = 8, 64, 128
OWN_FLAG: dict[int, int] = {
    Kind.ENTRY_INCR: STRICT,
    Kind.ENTRY_PUT: TYPED | REPLACE_TYPE | KEEP_VALUE | KEEP_LEASE,
    Kind.ENTRY_GET_AND_SET: KEEP_VALUE | KEEP_LEASE,
    Kind.ENTRY_TXN: LARGE_RESULTS,
    Kind.ENTRY_LEASE: STRICT,
}

LAST_SEQUENCE = 2**63 - 1
TTL_FLAG = 2**63
ABSOLUTE_FLAG = 2**62
LAST_DEADLINE_MS = 253_402_300_799_999
LONGEST_TTL_MS = 100 * 366 * 86_400_000

ARGUMENT: dict[int, Callable[[int], bool]] = {
    Kind.ENTRY_PUT: lambda nbytes: True,
    Kind.ENTRY_DELETE: lambda nbytes: nbytes == 0,
    Kind.ENTRY_INCR: lambda nbytes: nbytes == 8,
    Kind.ENTRY_APPEND: lambda nbytes: nbytes >= 4,
    Kind.ENTRY_GET_AND_SET: lambda nbytes: True,
    Kind.ENTRY_GET_AND_DELETE: lambda nbytes: nbytes == 0,
    Kind.ENTRY_DELETE_RANGE: lambda nbytes: nbytes <= MAX_KEY_BYTES,
    Kind.ENTRY_TXN: lambda nbytes: True,
    Kind.ENTRY_LEASE: lambda nbytes: nbytes == 24,
    Kind.ENTRY_COMPACT: lambda nbytes: nbytes == 8,
    Kind.ENTRY_ADVANCE_REVISION: lambda nbytes: nbytes == 8,
}
"""For each kind, whether an argument of a given length is valid."""
ON_REVISIONS = {Kind.ENTRY_COMPACT, Kind.ENTRY_ADVANCE_REVISION}
KEYLESS = {Kind.ENTRY_TXN, Kind.ENTRY_LEASE, *ON_REVISIONS}


class Command(NamedTuple):
    """A decoded command."""

    kind: int
    key: bytes
    value: bytes
    compare: int | None
    lease: int | None
    session: tuple[int, int] | None
    db: int = 0
    key_type: int = 0
    keeps: int = 0
    replaces_type: bool = False


def encode_entry(kind: int, body: bytes) -> bytes:
    return ENTRY_HEADER.pack(len(body), kind, 0, 0) + body


def encode_batch(entries: list[tuple[int, bytes]]) -> bytes:
    return b"".join(encode_entry(kind, body) for kind, body in entries)


def decode_batch(data: bytes, count: int) -> list[tuple[int, bytes]]:
    """Return the entries. Raise ValueError unless `data` holds exactly `count` entries, and at least one."""
    entries: list[tuple[int, bytes]] = []
    while data:
        if len(data) < ENTRY_HEADER.size:
            raise ValueError("half a header")
        nbytes, kind, zero, more_zero = ENTRY_HEADER.unpack_from(data)
        body, data = data[ENTRY_HEADER.size :][:nbytes], data[ENTRY_HEADER.size + nbytes :]
        if len(body) != nbytes or zero or more_zero:
            raise ValueError("half a body, or reserved bits")
        entries.append((kind, body))
    if not entries or len(entries) != count:
        raise ValueError("another number of entries")
    return entries


def encode_command(
    key: bytes,
    value: bytes,
    compare: int | None = None,
    lease: int | None = None,
    session: tuple[int, int] | None = None,
    db: int = 0,
    key_type: int = 0,
) -> bytes:
    flags, value = (TYPED, bytes([key_type]) + value) if key_type else (0, value)
    numbers: list[int] = []
    if compare is not None:
        flags |= COMPARE
        numbers.append(compare)
    if lease is not None:
        flags |= WITH_LEASE
        numbers.append(lease)
    if session is not None:
        flags |= WITH_SESSION
        numbers.extend(session)
    return COMMAND_HEADER.pack(len(key), flags, db) + struct.pack(f"<{len(numbers)}Q", *numbers) + key + value


def decode_command(kind: int, body: bytes, value_limit_bytes: int) -> tuple[Status, Command | None]:
    """Return the status and the command. Errors are checked in an order that clients may rely on."""
    if kind not in ARGUMENT or len(body) < COMMAND_HEADER.size:
        return Status.INVALID_REQUEST, None
    key_len, flags, db = COMMAND_HEADER.unpack_from(body)
    if flags & ~(COMPARE | WITH_LEASE | WITH_SESSION | OWN_FLAG.get(kind, 0)):
        return Status.INVALID_REQUEST, None
    count = bool(flags & COMPARE) + bool(flags & WITH_LEASE) + 2 * bool(flags & WITH_SESSION)
    rest = body[COMMAND_HEADER.size :]
    if len(rest) < 8 * count:
        return Status.INVALID_REQUEST, None
    numbers = list(struct.unpack_from(f"<{count}Q", rest))
    rest = rest[8 * count :]
    if flags & WITH_SESSION and numbers[-2] < 2**63 and not 1 <= numbers[-1] <= LAST_SEQUENCE:
        return Status.INVALID_REQUEST, None
    if (key_len == 0) != (kind in KEYLESS):
        return Status.INVALID_KEY, None
    if key_len > MAX_KEY_BYTES:
        return Status.KEY_TOO_LARGE, None
    if len(rest) < key_len:
        return Status.INVALID_REQUEST, None
    key, value, key_type = rest[:key_len], rest[key_len:], 0
    if flags & TYPED:
        if value[:1] in (b"", b"\0"):
            return Status.INVALID_REQUEST, None
        key_type, value = value[0], value[1:]
    is_limited = kind != Kind.ENTRY_TXN and kind not in ON_REVISIONS
    if is_limited and len(value) - (4 if kind == Kind.ENTRY_APPEND else 0) > value_limit_bytes:
        return Status.VALUE_TOO_LARGE, None
    if not ARGUMENT[kind](len(value)):
        return Status.INVALID_REQUEST, None
    keeps = flags & (KEEP_VALUE | KEEP_LEASE)
    if (keeps and key_type) or (keeps & KEEP_VALUE and value) or (keeps & KEEP_LEASE and flags & WITH_LEASE):
        return Status.INVALID_REQUEST, None
    compare = numbers.pop(0) if flags & COMPARE else None
    lease = numbers.pop(0) if flags & WITH_LEASE else None
    session = (numbers[0], numbers[1]) if flags & WITH_SESSION else None
    replaces_type = kind == Kind.ENTRY_PUT and bool(flags & REPLACE_TYPE)
    return Status.OK, Command(kind, key, value, compare, lease, session, db, key_type, keeps, replaces_type)


class User(NamedTuple):
    """The sender of a command in an ENTRY_AS_USER."""

    user_id: int
    writes: list[tuple[bytes, bytes]]

    def may_write(self, db: int, key: bytes) -> bool:
        key = encode_key(db, key)
        return any(start <= key and (not end or key < end) for start, end in self.writes)


def decode_as_user(body: bytes) -> tuple[User, int, bytes]:
    """Return the user, and the kind and body of the command. Raise ValueError if the entry is invalid."""
    user_id, end = int.from_bytes(body[:8], "little"), 12 + int.from_bytes(body[8:12], "little")
    if not user_id or end >= len(body) or body[end] not in ARGUMENT:
        raise ValueError("invalid user or kind")
    ranges, writes = body[12:end], []
    while ranges:
        middle = 4 + int.from_bytes(ranges[:2], "little")
        last = middle + int.from_bytes(ranges[2:4], "little")
        if last > len(ranges):
            raise ValueError("truncated range")
        writes.append((ranges[4:middle], ranges[middle:last]))
        ranges = ranges[last:]
    return User(user_id, writes), body[end], body[end + 1 :]


def is_valid_client_entry(kind: int, body: bytes, value_limit_bytes: int) -> bool:
    """Return whether a client may propose this entry."""
    if kind == Kind.ENTRY_AS_USER:
        try:
            _, kind, body = decode_as_user(body)
        except ValueError:
            return False
    if kind == Kind.ENTRY_SESSION:
        limit, number = int.from_bytes(body[4:8], "little"), int.from_bytes(body[8:], "little")
        numbered = len(body) == 16 and 0 < number < 2**63
        return (len(body) == 8 or numbered) and body[:4] == b"\1\0\0\0" and 1 <= limit <= 65_536
    status, command = decode_command(kind, body, value_limit_bytes)
    return status == Status.OK and command is not None and can_succeed(command)


def can_succeed(command: Command) -> bool:
    """Return whether a client may send a well-formed command with this database, type, revision and lease."""
    kind, _, _, compare, lease, _, db, key_type, *_ = command
    if db == PRIVATE_DB or key_type:
        return False
    if kind in (Kind.ENTRY_DELETE_RANGE, *ON_REVISIONS) and compare is not None:
        return False
    if lease is None:
        return True
    if kind in (Kind.ENTRY_DELETE, Kind.ENTRY_GET_AND_DELETE, Kind.ENTRY_DELETE_RANGE, *ON_REVISIONS):
        return False                    # a deleted key cannot expire
    if lease < TTL_FLAG:
        return lease > 0
    return 0 < lease % ABSOLUTE_FLAG <= (LAST_DEADLINE_MS if lease & ABSOLUTE_FLAG else LONGEST_TTL_MS)
