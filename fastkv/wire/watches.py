"""Request and response bodies of WATCH and LEASES."""

import struct
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from fastkv.codec import Cause
from fastkv.wire.client import Record, decode_record

FROM_REVISION, ONE_KEY, WITH_PREV, CANCEL, IN_PARTS = 1, 2, 4, 8, 16
"""Flags of WATCH."""
MORE_PARTS = 0x10
"""The frame flag of a WATCH response whose body continues in the next response."""
PART_BYTES = 1 << 20
ALL_CAUSES = 1 << Cause.CHANGED | 1 << Cause.DELETED | 1 << Cause.EXPIRED

_WATCH = struct.Struct("<BBHHHQ")
_EVENT = struct.Struct("<BBHIIIQ")
_LEASES = struct.Struct("<QII")
_LEASE = struct.Struct("<QQQII")


class WatchRequest(NamedTuple):
    """A watch on the key `start` or, with `end`, on [start, end). An empty `end` means no upper bound."""

    start: bytes
    end: bytes | None = None
    after: int | None = None
    """Deliver the changes after this revision; None starts at the current revision."""
    with_prev: bool = False
    causes: int = ALL_CAUSES


def encode_watch(request: WatchRequest, *, in_parts: bool = False) -> bytes:
    """Encode a WATCH body. With `in_parts`, the node splits large responses.

    `u8 flags | u8 causes | u16 start length | u16 end length | u16 0 | u64 after | start | end`
    """
    flags = FROM_REVISION if request.after is not None else 0
    flags |= ONE_KEY if request.end is None else 0
    flags |= WITH_PREV if request.with_prev else 0
    flags |= IN_PARTS if in_parts else 0
    end = request.end or b""
    return _WATCH.pack(flags, request.causes, len(request.start), len(end), 0, request.after or 0) + request.start + end


def encode_cancel(request_id: int) -> bytes:
    """Encode a WATCH body that cancels the watch `request_id`. No event of that watch follows the response."""
    return _WATCH.pack(CANCEL, 0, 0, 0, 0, request_id)


def decode_watch(body: bytes) -> WatchRequest | int:
    """Decode a WATCH body into a request, or the ID of the watch to cancel. Raises ValueError if it is invalid."""
    if len(body) < _WATCH.size:
        raise ValueError(f"truncated WATCH body: expected at least {_WATCH.size} bytes, got {len(body)}")
    flags, causes, start_len, end_len, reserved, after = _WATCH.unpack_from(body)
    start, end = body[_WATCH.size :][:start_len], body[_WATCH.size + start_len :]
    if len(start) != start_len or len(end) != end_len or reserved or flags > 31:
        raise ValueError("invalid WATCH body: wrong lengths, or reserved bits are set")
    if flags & CANCEL:
        return int(after)
    if not causes or causes & ~ALL_CAUSES or (flags & ONE_KEY and (end or not start)):
        raise ValueError("invalid WATCH body: expected a key or a range, and at least one known cause")
    return WatchRequest(
        start,
        None if flags & ONE_KEY else end,
        after if flags & FROM_REVISION else None,
        bool(flags & WITH_PREV),
        causes,
    )


def accepts_parts(body: bytes) -> bool:
    """Return whether a valid WATCH body allows responses to be split."""
    return bool(body[0] & IN_PARTS)


class Event(NamedTuple):
    """A change to a key. `prev` is set only if it was requested and the key existed."""

    cause: Cause
    revision: int
    key: bytes
    record: Record | None
    prev: Record | None


def decode_events(events: bytes) -> Iterator[Event]:
    """Decode the events that follow the revision in a WATCH response. Raises ValueError if they are invalid."""
    at = 0
    while at < len(events):
        if at + _EVENT.size > len(events):
            raise ValueError(f"truncated event in {len(events)} bytes of events")
        cause, _, key_len, record_len, prev_len, _, revision = _EVENT.unpack_from(events, at)
        at += _EVENT.size
        key, prev_at, record_at = events[at : at + key_len], at + key_len, at + key_len + prev_len
        at = record_at + record_len
        if at > len(events):
            raise ValueError(f"truncated event in {len(events)} bytes of events")
        yield Event(
            Cause(cause),
            revision,
            key,
            decode_record(events[record_at:at]) if record_len else None,
            decode_record(events[prev_at:record_at]) if prev_len else None,
        )


class Lease(NamedTuple):
    """The current state of a lease."""

    lease_id: int
    ttl_ms: int
    left_ms: int
    key_count: int


class Leases(NamedTuple):
    """A LEASES response: the cluster time, and either all leases or one lease with its keys."""

    time_ms: int
    leases: list[Lease]
    keys: list[bytes]


def encode_lease_keys(keys: list[bytes]) -> bytes:
    """Encode keys for a LEASES response, each with a u16 length prefix."""
    return b"".join([len(key).to_bytes(2, "little") + key for key in keys])


def encode_leases_header(time_ms: int, lease_count: int, key_count: int) -> bytes:
    """Encode the header of a LEASES response: `u64 time | u32 leases | u32 keys`. The leases and the keys follow."""
    return _LEASES.pack(time_ms, lease_count, key_count)


def encode_lease_list(leases: list[Lease]) -> bytes:
    """Encode consecutive leases of a LEASES response."""
    return b"".join([_LEASE.pack(*lease, 0) for lease in leases])


def lease_count_of(body: bytes) -> int:
    """Return the number of leases in a LEASES response."""
    count: int = _LEASES.unpack_from(body)[1]
    return count


def decode_leases_at(body: bytes, numbers: Sequence[int]) -> list[Lease]:
    """Decode only the leases at the given positions of a LEASES response, which may contain a million."""
    return [Lease(*_LEASE.unpack_from(body, _LEASES.size + number * _LEASE.size)[:4]) for number in numbers]


def decode_leases(body: bytes) -> Leases:
    """Decode a LEASES response. Raises ValueError if it is invalid."""
    if len(body) < _LEASES.size:
        raise ValueError(f"truncated LEASES response: expected at least {_LEASES.size} bytes, got {len(body)}")
    time_ms, lease_count, key_count = _LEASES.unpack_from(body)
    at = _LEASES.size
    if lease_count * _LEASE.size + key_count * 2 > len(body) - at:
        raise ValueError(f"truncated LEASES response: {len(body)} bytes for {lease_count} leases and {key_count} keys")
    leases, keys = [], []
    for _ in range(lease_count):
        leases.append(Lease(*_LEASE.unpack_from(body, at)[:4]))
        at += _LEASE.size
    for _ in range(key_count):
        end = at + 2 + int.from_bytes(body[at : at + 2], "little")
        keys.append(body[at + 2 : end])
        at = end
    if at != len(body):
        raise ValueError(f"invalid LEASES response: expected {at} bytes, got {len(body)}")
    return Leases(time_ms, leases, keys)
