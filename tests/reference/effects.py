"""Reference decoder of ENTRY_EFFECTS; see `fastkv._core.state.effects` and `fastkv._core.state.patch`."""

import struct
from typing import NamedTuple

HEADER = struct.Struct("<QQI")
EFFECT = struct.Struct("<BBBBII")
SEGMENT = struct.Struct("<III")
OUTCOME = struct.Struct("<QQIII")
REPLY = struct.Struct("<IB")
WRITE, DELETE, EXPIRE = 1, 2, 3
ENDS_REVISION, HAS_LEASE, IS_PATCH = 1, 2, 4
AT_LEAST = 1 << 63
PRIVATE = b"\xff\xff"


class Effect(NamedTuple):
    """A change of one record. `key` is an internal key."""

    kind: int
    flags: int
    key_type: int
    lease: int
    key: bytes
    data: bytes

    def value(self, old: bytes) -> bytes:
        """Return the value that a write leaves."""
        if not self.flags & IS_PATCH:
            return self.data
        new, at = b"", 0
        while at < len(self.data):
            literal, offset, length = SEGMENT.unpack_from(self.data, at)
            at += SEGMENT.size + literal
            new += self.data[at - literal : at] + old[offset : offset + length]
        return new


class Outcome(NamedTuple):
    """The status and payload of a batch's requests from `first` on. Without any, its command has blocked."""

    origin: int
    batch_id: int
    first: int
    replies: list[tuple[int, bytes]]


class EffectsEntry(NamedTuple):
    """A decoded entry."""

    revision: int
    time_ms: int
    effects: list[Effect]
    outcomes: list[Outcome]

    def follows(self, revision: int) -> bool:
        """Return whether it can be applied at a revision. With the top bit, its own is only a lower bound."""
        return self.revision == revision or AT_LEAST <= self.revision <= AT_LEAST + revision


def decode_effects(body: bytes) -> EffectsEntry:
    """Decode a valid entry."""
    revision, time_ms, nbytes = HEADER.unpack_from(body)
    entry, at = EffectsEntry(revision, time_ms, [], []), HEADER.size
    while at < HEADER.size + nbytes:
        kind, flags, key_type, _, key_len, data_len = EFFECT.unpack_from(body, at)
        key_at = at + EFFECT.size + (8 if flags & HAS_LEASE else 0)
        lease = int.from_bytes(body[at + EFFECT.size : key_at], "little")
        at = key_at + key_len + data_len
        key, data = body[key_at : at - data_len], body[at - data_len : at]
        entry.effects.append(Effect(kind, flags, key_type, lease, key, data))
    while at < len(body):
        origin, batch_id, first, count, nbytes = OUTCOME.unpack_from(body, at)
        at += OUTCOME.size + nbytes
        entry.outcomes.append(Outcome(origin, batch_id, first, _decode_replies(body[at - nbytes : at], count)))
    return entry


def _decode_replies(data: bytes, count: int) -> list[tuple[int, bytes]]:
    replies, at = [], 0
    for _ in range(count):
        nbytes, status = REPLY.unpack_from(data, at)
        at += REPLY.size + nbytes
        replies.append((status, data[at - nbytes : at]))
    return replies
