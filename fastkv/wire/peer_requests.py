"""Encodes and decodes PEER_REQUEST and PEER_REPLY: requests about another node's clients, or for what only it has."""

import json
import struct
from collections.abc import Iterable, Iterator
from enum import IntEnum
from typing import Any, NamedTuple

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import encode_frame

_UPDATE = 1
_SYNC = 2
_DELIVER = 3
_COMMAND = 4
_HISTORY = 5
_DIAGNOSE = 6
_FLUSH_SCRIPTS = 7
_FETCH_SCRIPT = 8
_READ_PAGE = 9
_HAS_ENTRY = 10
_MERGE_USERS = 11
_NOTE_CLAIM = 12
SHA_BYTES = 40
"""The length of a script's name, which is its SHA-1 in hexadecimal."""
_MAX_DIAGNOSE_BYTES = 800
_FLUSH_REQUEST = struct.Struct("<QQ")
_HISTORY_REQUEST = struct.Struct("<QQ")
_ENTRY = struct.Struct("<QQ")
_DATABASE = struct.Struct("<H")
_HISTORY_PART = struct.Struct("<QQQ")
_ITEM = struct.Struct("<IIB")
"""The length of the name that follows, a count and a `SubscriptionKind`."""


class SubscriptionKind(IntEnum):
    """What a Redis client subscribes to. Shard channels have their own names, which no pattern matches."""

    CHANNEL = 0
    PATTERN = 1
    SHARD_CHANNEL = 2


class SubscriberCount(NamedTuple):
    """The number of subscribers of a channel or a pattern on one node."""

    name: bytes
    subscribers: int
    kind: SubscriptionKind


class UpdateCounts(NamedTuple):
    """Store these counts of the sender's subscribers. With `replace`, discard the sender's other counts."""

    replace: bool
    counts: list[SubscriberCount]


class SyncCounts(NamedTuple):
    """Reply once the sender has the receiver's current counts. With `resend`, the sender has none."""

    resend: bool


class DeliverMessages(NamedTuple):
    """Reply once the earlier PUBLISH frames of this link have been passed to their subscribers."""


class ClientCommand(NamedTuple):
    """Execute a subcommand of CLIENT on the connections of `user`, or on all if that is empty."""

    user: bytes
    arguments: list[bytes]


class ReadHistory(NamedTuple):
    """Reply with the bytes from `offset` on of the history's segment that has `revision`."""

    revision: int
    offset: int


class Diagnose(NamedTuple):
    """Reply with the JSON object that one of `Diagnostics.sources` returns."""

    source: str
    arguments: dict[str, Any]


class FlushScripts(NamedTuple):
    """The latest SCRIPT FLUSH that the sender knows. Reply once both nodes know the same one."""

    number: int
    age_ms: int


class FetchScript(NamedTuple):
    """Reply with the source of a cached script, or with KEY_NOT_FOUND."""

    name: bytes


class ReadPage(NamedTuple):
    """Reply as to a SCAN with this body, whose cursor names the receiver. The sender has checked the permissions."""

    db: int
    body: bytes


class HasEntry(NamedTuple):
    """Reply with OK if this committed entry is durable on the receiver, or else with KEY_NOT_FOUND."""

    entry_index: int
    timeline: int


class MergeUsers(NamedTuple):
    """The users and roles of a superseded node. Reply once the receiver, which leads, has committed their merge."""

    document: bytes


class NoteClaim(NamedTuple):
    """The claim of a shard that was split off the sender's, as `wire.shards.encode_claim` returns it."""

    claim: bytes


PeerRequest = (
    UpdateCounts
    | SyncCounts
    | DeliverMessages
    | ClientCommand
    | ReadHistory
    | Diagnose
    | FlushScripts
    | FetchScript
    | ReadPage
    | HasEntry
    | MergeUsers
    | NoteClaim
)


class PeerReply(NamedTuple):
    """The status and the body of a PEER_REPLY."""

    status: int = Status.OK
    body: bytes = b""


def encode_request(request_id: int, request: PeerRequest) -> bytes:
    """Encode a PEER_REQUEST frame."""
    if isinstance(request, ReadHistory):
        return encode_frame(Opcode.PEER_REQUEST, 0, _HISTORY, request_id, _HISTORY_REQUEST.pack(*request))
    if isinstance(request, FlushScripts):
        return encode_frame(Opcode.PEER_REQUEST, 0, _FLUSH_SCRIPTS, request_id, _FLUSH_REQUEST.pack(*request))
    if isinstance(request, FetchScript):
        return encode_frame(Opcode.PEER_REQUEST, 0, _FETCH_SCRIPT, request_id, request.name)
    if isinstance(request, ReadPage):
        return encode_frame(Opcode.PEER_REQUEST, 0, _READ_PAGE, request_id, _DATABASE.pack(request.db) + request.body)
    if isinstance(request, HasEntry):
        return encode_frame(Opcode.PEER_REQUEST, 0, _HAS_ENTRY, request_id, _ENTRY.pack(*request))
    if isinstance(request, MergeUsers):
        return encode_frame(Opcode.PEER_REQUEST, 0, _MERGE_USERS, request_id, request.document)
    if isinstance(request, NoteClaim):
        return encode_frame(Opcode.PEER_REQUEST, 0, _NOTE_CLAIM, request_id, request.claim)
    if isinstance(request, Diagnose):
        return encode_frame(Opcode.PEER_REQUEST, 0, _DIAGNOSE, request_id, json.dumps(request).encode())
    items: Iterable[tuple[bytes, int, int]] = ()
    if isinstance(request, UpdateCounts):
        kind, flag, items = _UPDATE, request.replace, request.counts
    elif isinstance(request, SyncCounts):
        kind, flag = _SYNC, request.resend
    elif isinstance(request, ClientCommand):
        kind, flag, items = _COMMAND, False, ((word, 0, 0) for word in (request.user, *request.arguments))
    else:
        kind, flag = _DELIVER, False
    parts = (_ITEM.pack(len(name), *numbers) + name for name, *numbers in items)
    return encode_frame(Opcode.PEER_REQUEST, 0, kind, request_id, b"".join([bytes([flag]), *parts]))


def decode_request(kind: int, body: bytes) -> PeerRequest:
    """Decode the `code` and the body of a PEER_REQUEST frame. Raise ValueError if they are invalid."""
    if kind == _HISTORY and len(body) == _HISTORY_REQUEST.size:
        return ReadHistory(*_HISTORY_REQUEST.unpack(body))
    if kind == _FLUSH_SCRIPTS and len(body) == _FLUSH_REQUEST.size:
        return FlushScripts(*_FLUSH_REQUEST.unpack(body))
    if kind == _FETCH_SCRIPT and len(body) == SHA_BYTES:
        return FetchScript(body)
    if kind == _READ_PAGE and len(body) >= _DATABASE.size:
        (db,) = _DATABASE.unpack_from(body)
        return ReadPage(db, body[_DATABASE.size :])
    if kind == _HAS_ENTRY and len(body) == _ENTRY.size:
        return HasEntry(*_ENTRY.unpack(body))
    if kind == _MERGE_USERS:
        return MergeUsers(body)
    if kind == _NOTE_CLAIM:
        return NoteClaim(body)
    if kind == _DIAGNOSE:
        match json.loads(body) if len(body) <= _MAX_DIAGNOSE_BYTES else None:
            case [str(source), dict(arguments)]:
                return Diagnose(source, arguments)
        raise ValueError(f"invalid PEER_REQUEST body of {len(body)} bytes: expected a source and its arguments")
    if body[:1] not in (b"\0", b"\1"):
        raise ValueError("invalid PEER_REQUEST body: the first byte must be 0 or 1")
    flag, items = bool(body[0]), list(_decode_items(body))
    if kind == _UPDATE:
        return UpdateCounts(flag, items)
    if kind == _SYNC and not items:
        return SyncCounts(flag)
    if kind == _DELIVER and not items:
        return DeliverMessages()
    if kind == _COMMAND and len(items) > 1:
        return ClientCommand(items[0].name, [item.name for item in items[1:]])
    raise ValueError(f"invalid PEER_REQUEST frame: kind {kind} with {len(items)} items")


def _decode_items(body: bytes) -> Iterator[SubscriberCount]:
    at = 1
    while at < len(body):
        if at + _ITEM.size > len(body):
            raise ValueError(f"invalid PEER_REQUEST body of {len(body)} bytes: truncated item")
        nbytes, count, kind = _ITEM.unpack_from(body, at)
        at += _ITEM.size + nbytes
        if at > len(body):
            raise ValueError(f"invalid PEER_REQUEST body of {len(body)} bytes: truncated name")
        yield SubscriberCount(body[at - nbytes : at], count, SubscriptionKind(kind))


def encode_reply(request_id: int, reply: PeerReply) -> bytes:
    """Encode a PEER_REPLY frame."""
    return encode_frame(Opcode.PEER_REPLY, 0, reply.status, request_id, reply.body)


def encode_history_part(after: int, total_bytes: int, age_s: int, data: bytes) -> bytes:
    """Encode the reply to `ReadHistory`: the revision before the segment, its size, its age and the bytes."""
    return _HISTORY_PART.pack(after, total_bytes, age_s) + data


def decode_history_part(body: bytes) -> tuple[int, int, int, bytes]:
    """Return the arguments of `encode_history_part`. Raise ValueError if the body is invalid."""
    if len(body) <= _HISTORY_PART.size:
        raise ValueError(f"invalid PEER_REPLY body of {len(body)} bytes: a part of the history cannot be empty")
    after, total_bytes, age_s = _HISTORY_PART.unpack_from(body)
    return after, total_bytes, age_s, body[_HISTORY_PART.size :]
