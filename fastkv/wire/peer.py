"""Encodes and decodes the frames between nodes.

A frame does not name its sender: each link belongs to one node, which identified itself in HELLO.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from xxhash import xxh3_64_intdigest

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.log.append_entries import encode_append, parse_append
from fastkv._core.log.entry import EntryBatch
from fastkv.raft.messages import Message
from fastkv.raft_log_types import Segment

_APPEND: Final = int(Opcode.APPEND)
_RAFT: Final = int(Opcode.RAFT)

RAFT_BODY: Final = struct.Struct("<BBHIQQQQQQQQ")
FORWARD_HEADER = struct.Struct("<IIQ")
REJECT: Final = 0x01

APPEND_KIND: Final = 5
"""The message kind that carries entries, `raft.messages.APPEND`. It has its own opcode."""


def encode_message(message: Message) -> bytes:
    """Encode a Raft message as a frame."""
    if message.kind == APPEND_KIND:
        batches = [(segment.term, segment.batch) for segment in message.segments]
        body = encode_append(
            message.term,
            message.index,
            message.log_term,
            message.commit,
            message.low_water,
            message.context,
            batches,
        )
        return encode_frame(_APPEND, 0, 0, 0, body)
    body = RAFT_BODY.pack(
        message.kind,
        REJECT if message.reject else 0,
        0,
        0,
        message.term,
        message.index,
        message.log_term,
        message.commit,
        message.hint_index,
        message.hint_term,
        message.context,
        message.low_water,
    )
    return encode_frame(_RAFT, 0, 0, 0, body)


def decode_append(sender: str, receiver: str, body: bytes, make: Callable[..., Any]) -> Any:
    """Decode an APPEND body. `make` is the `raft.Message` constructor. Raises ValueError if the body is invalid."""
    term, prev_index, prev_term, commit, low_water, context, batches = parse_append(body)
    segments = []
    index = prev_index + 1
    for batch_term, batch in batches:
        segments.append(Segment(index, batch_term, batch))
        index += batch.count
    return make(
        APPEND_KIND, sender, receiver, term, prev_index, prev_term, commit, False, 0, 0, context, low_water, segments
    )


def decode_raft(sender: str, receiver: str, body: bytes, make: Callable[..., Any]) -> Any:
    """Decode a RAFT body. `make` is the `raft.Message` constructor. Raises ValueError if the body is invalid."""
    if len(body) != RAFT_BODY.size:
        raise ValueError(f"invalid RAFT body: expected {RAFT_BODY.size} bytes, got {len(body)}")
    kind, flags, zero, more_zero, term, index, log_term, commit, hint_index, hint_term, context, low_water = (
        RAFT_BODY.unpack(body)
    )
    if flags & ~REJECT or zero or more_zero:
        raise ValueError("invalid RAFT body: reserved bits are set")
    if kind == APPEND_KIND:
        raise ValueError("invalid RAFT body: entries must be sent in APPEND frames")
    reject = bool(flags & REJECT)
    return make(
        kind, sender, receiver, term, index, log_term, commit, reject, hint_index, hint_term, context, low_water
    )


def encode_forward(forward_id: int, batch: EntryBatch, stamp: int = 0) -> bytes:
    """Encode a batch of client commands for the leader. `stamp` identifies the auth rules that permitted it."""
    body = FORWARD_HEADER.pack(batch.count, batch.nbytes, batch.checksum) + batch.data
    return encode_frame(Opcode.FORWARD, 0, stamp, forward_id, body)


def decode_forward(body: bytes) -> EntryBatch:
    """Decode a FORWARD body. Raises ValueError if it is invalid.

    Every entry must be a valid command: the leader proposes the batch unchanged, and every node must be able to apply
    it.
    """
    if len(body) < FORWARD_HEADER.size:
        raise ValueError("invalid FORWARD body: truncated header")
    count, nbytes, checksum = FORWARD_HEADER.unpack_from(body)
    if nbytes != len(body) - FORWARD_HEADER.size:
        raise ValueError(f"invalid FORWARD body: declares {nbytes} bytes but has {len(body) - FORWARD_HEADER.size}")
    batch = EntryBatch(body[FORWARD_HEADER.size :], count, checksum)
    batch.check_commands(len(body))     # the forwarding node has checked limits.value_bytes
    return batch


# -- snapshots ---------------------------------------------------------------------------------------------------------

SNAPSHOT_ASK_BODY = struct.Struct("<QQQQII")
SNAPSHOT_CHUNK_HEADER = struct.Struct("<QQQQQQHHI")
_CHANNEL = struct.Struct("<I")


@dataclass(frozen=True, slots=True)
class SnapshotRequest:
    """A request for a byte range of the snapshot with this index and checksum; with index 0, of any recent enough."""

    min_index: int
    index: int
    checksum: int
    offset: int
    nbytes: int


@dataclass(frozen=True, slots=True)
class SnapshotChunk:
    """A byte range of a snapshot, with the snapshot's identity."""

    index: int
    term: int
    total_bytes: int
    checksum: int
    kind: str
    offset: int
    data: bytes | memoryview
    """A memoryview on the receiving side, which avoids copying 256 KiB."""


def encode_snapshot_request(request: SnapshotRequest) -> bytes:
    """Encode a SNAPSHOT_ASK frame."""
    body = SNAPSHOT_ASK_BODY.pack(request.min_index, request.index, request.checksum, request.offset, request.nbytes, 0)
    return encode_frame(Opcode.SNAPSHOT_ASK, 0, 0, 0, body)


def decode_snapshot_request(body: bytes) -> SnapshotRequest:
    """Decode a SNAPSHOT_ASK body. Raises ValueError if it is invalid."""
    if len(body) != SNAPSHOT_ASK_BODY.size:
        raise ValueError(f"invalid SNAPSHOT_ASK body: expected {SNAPSHOT_ASK_BODY.size} bytes, got {len(body)}")
    min_index, index, checksum, offset, nbytes, zero = SNAPSHOT_ASK_BODY.unpack(body)
    if zero or not nbytes or (offset and not index):
        raise ValueError("invalid SNAPSHOT_ASK body: reserved bits are set, or the byte range is invalid")
    return SnapshotRequest(min_index, index, checksum, offset, nbytes)


def encode_snapshot_chunk(chunk: SnapshotChunk) -> bytes:
    """Encode a SNAPSHOT_CHUNK frame."""
    kind = chunk.kind.encode()
    header = SNAPSHOT_CHUNK_HEADER.pack(
        chunk.index,
        chunk.term,
        chunk.total_bytes,
        chunk.checksum,
        chunk.offset,
        xxh3_64_intdigest(chunk.data),
        len(kind),
        0,
        len(chunk.data),
    )
    return encode_frame(Opcode.SNAPSHOT_CHUNK, 0, 0, 0, b"".join((header, kind, chunk.data)))


def encode_no_snapshot(status: int) -> bytes:
    """Encode a refusal: KEY_NOT_FOUND if the snapshot is deleted or too old, NO_SPACE if none can be created."""
    return encode_frame(Opcode.SNAPSHOT_CHUNK, 0, status, 0, b"")


def decode_snapshot_chunk(body: bytes) -> SnapshotChunk:
    """Decode a SNAPSHOT_CHUNK body. Raises ValueError if it is invalid or its checksum does not match."""
    if len(body) < SNAPSHOT_CHUNK_HEADER.size:
        raise ValueError("invalid SNAPSHOT_CHUNK body: truncated header")
    index, term, total, checksum, offset, data_checksum, kind_bytes, zero, data_bytes = (
        SNAPSHOT_CHUNK_HEADER.unpack_from(body)
    )
    begin = SNAPSHOT_CHUNK_HEADER.size + kind_bytes
    if zero or len(body) != begin + data_bytes:
        raise ValueError(f"invalid SNAPSHOT_CHUNK body: declares {begin + data_bytes} bytes and has {len(body)}")
    data = memoryview(body)[begin:]
    if offset + data_bytes > total or xxh3_64_intdigest(data) != data_checksum:
        raise ValueError("corrupt SNAPSHOT_CHUNK: checksum mismatch or offset out of range")
    return SnapshotChunk(index, term, total, checksum, body[begin - kind_bytes : begin].decode(), offset, data)


def encode_publish(channel: bytes, message: bytes, after_index: int = 0, *, sharded: bool = False) -> bytes:
    """Encode a PUBLISH frame: a message for another node's subscribers, which follows the entry at `after_index`."""
    body = b"".join((_CHANNEL.pack(len(channel)), channel, message))
    return encode_frame(Opcode.PUBLISH, 0, int(sharded), after_index, body)


def decode_publish(body: bytes) -> tuple[bytes, bytes]:
    """Decode a PUBLISH body into (channel, message). Raises ValueError if it is truncated."""
    end = _CHANNEL.size + int.from_bytes(body[: _CHANNEL.size], "little")
    if len(body) < max(end, _CHANNEL.size):
        raise ValueError(f"invalid PUBLISH body of {len(body)} bytes: truncated channel name")
    return body[_CHANNEL.size : end], body[end:]
