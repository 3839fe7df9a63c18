"""Encodes and decodes the frames between nodes.

A frame does not name its sender: each link belongs to one node, which identified itself in HELLO.
"""

import struct
from dataclasses import dataclass
from typing import Final

from xxhash import xxh3_64_intdigest

from fastkv._core.codes import FRAME_HEADER_BYTES, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.log.append_entries import encode_append, parse_append
from fastkv._core.log.entry import EntryBatch
from fastkv._core.log.raft_frames import encode_raft, parse_raft
from fastkv.model.raft_log_types import Segment
from fastkv.raft.messages import APPEND, Message

# mypyc looks up other globals by name.
_encode_append: Final = encode_append
_parse_append: Final = parse_append
_encode_raft: Final = encode_raft
_parse_raft: Final = parse_raft

FORWARD_HEADER: Final = struct.Struct("<IIQ")
RESULTS_HEADER: Final = struct.Struct("<I")
BATCH_MISSING: Final = int(Status.TIMEOUT)
"""The code of a FORWARD_REPLY that asks for a tagged batch, because a later one has arrived first."""
REFERENCE_HEADER: Final = struct.Struct("<QQ")

# The codes of a RELAY frame.
RELAY_TO: Final = 0
"""An APPEND from the leader. It names the other receivers."""
RELAY_FROM: Final = 1
"""An APPEND that was passed on. It names the leader."""
RELAY_REFERENCE: Final = 2
"""An APPEND without its entries, for the feeder to complete. It names the receiver."""
RELAY_SOURCE: Final = 3
"""A SNAPSHOT message. It names the feeder from which to fetch the snapshot."""


def encode_message(message: Message) -> bytes:
    """Encode a Raft message as a frame."""
    term, index, log_term, commit = message.term, message.index, message.log_term, message.commit
    if message.kind == APPEND:
        batches = [(segment.term, segment.batch) for segment in message.segments]
        return _encode_append(term, index, log_term, commit, message.low_water, message.context, batches)
    return _encode_raft(
        message.kind, term, index, log_term, commit, message.reject, message.hint_index, message.hint_term,
        message.context, message.low_water,
    )  # fmt: skip


def decode_append(sender: str, receiver: str, body: bytes) -> Message:
    """Decode an APPEND body. Raises ValueError if it is invalid."""
    term, index, log_term, commit, low_water, context, batches = _parse_append(body)
    segments, last_index = [], index
    for batch_term, batch in batches:
        segments.append(segment := Segment(last_index + 1, batch_term, batch))
        last_index = segment.last_index
    return Message(APPEND, sender, receiver, term, index, log_term, commit, False, 0, 0, context, low_water, segments)


def decode_raft(sender: str, receiver: str, body: bytes) -> Message:
    """Decode a RAFT body. Raises ValueError if it is invalid."""
    kind, term, index, log_term, commit, reject, hint_index, hint_term, context, low_water = _parse_raft(body)
    return Message(
        kind, sender, receiver, term, index, log_term, commit, reject, hint_index, hint_term, context, low_water
    )


def frame_body(frame: bytes) -> bytes:
    """Return the body of an encoded frame."""
    return frame[FRAME_HEADER_BYTES:]


def encode_relay(code: int, node_ids: list[str], body: bytes) -> bytes:
    """Encode a RELAY frame."""
    return encode_frame(Opcode.RELAY, 0, code, 0, b"%b\n%b" % (",".join(node_ids).encode(), body))


def decode_relay(code: int, body: bytes) -> tuple[list[str], bytes]:
    """Return the node IDs and the message in a RELAY body. Raises ValueError if it is invalid."""
    names, _, rest = body.partition(b"\n")
    node_ids = names.decode().split(",")
    if not rest or not all(node_ids) or code > RELAY_SOURCE or (code != RELAY_TO and node_ids[1:]):
        raise ValueError("invalid RELAY frame: expected node IDs, a line break and a message")
    return node_ids, rest


def encode_reference(message: Message) -> bytes:
    """Encode an APPEND as a RELAY frame that has the index and term of the last entry instead of the entries."""
    last_index, last_term = message.index, message.log_term
    if message.segments:
        last_index, last_term = message.segments[-1].last_index, message.segments[-1].term
    empty = _encode_append(message.term, message.index, message.log_term, message.commit, message.low_water, 0, [])
    return encode_relay(RELAY_REFERENCE, [message.to], REFERENCE_HEADER.pack(last_index, last_term) + frame_body(empty))


def decode_reference(sender: str, receiver: str, body: bytes) -> tuple[Message, int, int]:
    """Decode a reference into an empty APPEND, and the last entry's index and term. Raises ValueError if invalid."""
    message = decode_append(sender, receiver, body[REFERENCE_HEADER.size :])
    last_index, last_term = REFERENCE_HEADER.unpack_from(body)
    if message.segments or last_index < message.index:
        raise ValueError(f"invalid reference to the entries after {message.index} up to {last_index}")
    return message, last_index, last_term


def encode_forward(batch_id: int, batch: EntryBatch, stamp: int = 0, tag: bytes = b"") -> bytes:
    """Encode a batch of client commands for the leader. `stamp` identifies the auth rules that permitted it."""
    body = tag + batch.data
    body = FORWARD_HEADER.pack(batch.count + bool(tag), len(body), xxh3_64_intdigest(body)) + body
    return encode_frame(Opcode.FORWARD, 0, stamp, batch_id, body)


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


def encode_forward_reply(batch_id: int, status: int, first: int | None, results: list[bytes]) -> bytes:
    """Encode a refusal, or results. Those of a tagged batch name the position of the `first`; others pass None."""
    body = b"".join(results if first is None else [RESULTS_HEADER.pack(first), *results])
    return encode_frame(Opcode.FORWARD_REPLY, 0, status, batch_id, body)


def decode_forward_reply(body: bytes) -> tuple[int, bytes]:
    """Return the position of a tagged batch's first result, and the results. Raises ValueError if it is truncated."""
    if len(body) < RESULTS_HEADER.size:
        raise ValueError(f"invalid FORWARD_REPLY body of {len(body)} bytes: truncated header")
    return RESULTS_HEADER.unpack_from(body)[0], body[RESULTS_HEADER.size :]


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
