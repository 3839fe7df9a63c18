"""Encodes and parses segment headers and records. README.md is the specification.

A *log position* is one number, with the segment ID in the upper 32 bits and the byte offset in the lower 32. Positions
order all records of a log. Each record contains its own position, so a misplaced record is never valid.

A record is *self-valid* if its header checksum, position and payload checksum are correct. The header checksum is
seeded with the log's salt, a random number that clients never see, so a client cannot forge a record inside a value. It
also covers the previous record's checksum (the *chain*), so each record validates the sequence before it.
"""

import os
import struct
from pathlib import Path
from typing import Final, NamedTuple

from xxhash import xxh3_64_intdigest

from fastkv._core.log import wal_record
from fastkv.model.raft_log_types import HardState

Buffer = bytes | bytearray | memoryview

MAGIC: Final = b"fkvwal1\0"
VERSION: Final = 1

ENTRIES: Final = wal_record.ENTRIES
"""A record whose payload is an `EntryBatch`. It truncates the log after `first_index - 1`, then appends."""
STATE: Final = wal_record.STATE
"""A record with the term, the vote, the commit index and the log's last entry."""

RESTART: Final = wal_record.RESTART
"""A STATE record that drops all entries. Its last entry is that of the snapshot that replaces them."""

SEGMENT_HEADER_BYTES: Final = 64
WAL_RECORD_HEADER_BYTES: Final = wal_record.WAL_RECORD_HEADER_BYTES
ALIGNMENT: Final = 8

MAX_PAYLOAD_BYTES: Final = wal_record.MAX_PAYLOAD_BYTES
"""The limit for one record: far above any batch, but low enough to bound the allocation for a corrupt length."""
MAX_SEGMENT_BYTES: Final = 1 << 32
"""An offset has 32 bits."""
MIN_SEGMENT_BYTES: Final = 4096
MAX_VOTE_BYTES: Final = 0xFFFF

_SEGMENT_HEADER: Final = struct.Struct("<8sIIQQQQQQ")
_SEGMENT_CHECKED: Final = SEGMENT_HEADER_BYTES - 8
encode_record_header: Final = wal_record.encode_record_header
_STATE: Final = struct.Struct("<QQQQH")
_CHECKSUM: Final = struct.Struct("<Q")


def log_position(segment_id: int, offset: int) -> int:
    """Return the log position of a byte offset in a segment."""
    return segment_id << 32 | offset


def padding_of(nbytes: int) -> int:
    """Return the number of zero bytes that follow a payload of `nbytes`."""
    return -nbytes % ALIGNMENT


def record_bytes(payload_bytes: int) -> int:
    """Return the size of a record on disk."""
    return WAL_RECORD_HEADER_BYTES + payload_bytes + padding_of(payload_bytes)


def log_identity(cluster: str, node_id: str) -> int:
    """Return the hash that binds a segment to its node. Cluster names and node IDs never contain a zero byte."""
    return xxh3_64_intdigest(f"{cluster}\0{node_id}".encode())


class SegmentHeader(NamedTuple):
    """The first 64 bytes of a segment."""

    version: int
    segment_id: int
    previous_chain: int
    """The chain checksum of the previous segment's last record; 0 in a log's first segment."""
    identity: int
    salt: int
    """The seed of the record checksums, the same in all segments of a log."""
    capacity: int
    """The file size, which distinguishes a truncated file from a torn write; 0 if an older release wrote it."""


def encode_segment_header(segment_id: int, previous_chain: int, identity: int, salt: int, capacity: int) -> bytes:
    """Encode the header of a new segment whose file has `capacity` bytes."""
    fields = (MAGIC, VERSION, 0, segment_id, previous_chain, identity, salt, capacity, 0)
    body = _SEGMENT_HEADER.pack(*fields)[:_SEGMENT_CHECKED]
    return body + _CHECKSUM.pack(xxh3_64_intdigest(body))


def parse_segment_header(data: Buffer) -> SegmentHeader | None:
    """Parse the header at the start of `data`; return None if it is invalid.

    All format versions keep the magic, version and checksum at the same offsets, so an unknown version can be
    distinguished from corruption.
    """
    if len(data) < SEGMENT_HEADER_BYTES:
        return None
    magic, version, _, segment_id, chain, identity, salt, capacity, checksum = _SEGMENT_HEADER.unpack_from(data)
    if magic != MAGIC or checksum != xxh3_64_intdigest(memoryview(data)[:_SEGMENT_CHECKED]):
        return None
    return SegmentHeader(version, segment_id, chain, identity, salt, capacity)


def newer_segment_format(path: Path) -> int:
    """Return the format of a segment from a newer release; 0 for any other segment, including a corrupt one."""
    with path.open("rb") as file:
        header = parse_segment_header(file.read(SEGMENT_HEADER_BYTES))
    return header.version if header is not None and header.version > VERSION else 0


class RecordHeader(NamedTuple):
    """A record's header, as parsed by `_core.log.wal_record`."""

    length: int
    kind: int
    position: int
    """The record's own log position."""
    first_index: int
    """The index of the first entry; in a STATE record, the index of the next entry."""
    entry_count: int
    """Entries in the payload; 0 for STATE."""
    term: int
    durable_position: int
    """Everything before this position was known to be durable when the record was encoded."""
    commit: int
    payload_checksum: int
    previous_chain: int
    chain: int

    @property
    def end(self) -> int:
        """The log position after the record."""
        return self.position + record_bytes(self.length)

    @property
    def end_offset(self) -> int:
        """The offset in the segment after the record."""
        return self.end & 0xFFFF_FFFF

    @property
    def last_index(self) -> int:
        """The log's last index once the record has been written."""
        return self.first_index + self.entry_count - 1


def parse_record(data: Buffer, offset: int, position: int, salt: int) -> RecordHeader | None:
    """Parse the record at `data[offset:]`; return None unless it is self-valid at `position`."""
    fields = wal_record.parse_record(data, offset, position, salt)
    return None if fields is None else RecordHeader._make(fields)


class StateRecord(NamedTuple):
    """The payload of a STATE record."""

    hard_state: HardState
    end_index: int
    """The log's last index. Any later entries are truncated."""
    end_term: int
    """The term of that entry; 0 if the index is 0."""


def encode_state(hard_state: HardState, end_index: int, end_term: int) -> bytes:
    """Encode the payload of a STATE record. Raises ValueError if the vote has more than 65535 bytes."""
    vote = hard_state.vote.encode()
    if len(vote) > MAX_VOTE_BYTES:
        raise ValueError(f"a node ID must have at most {MAX_VOTE_BYTES} bytes, got {len(vote)}")
    return _STATE.pack(hard_state.term, hard_state.commit, end_index, end_term, len(vote)) + vote


def parse_state(payload: Buffer) -> StateRecord:
    """Parse the payload of a STATE record. Raises ValueError if it is invalid."""
    if len(payload) < _STATE.size:
        raise ValueError(f"truncated state record of {len(payload)} bytes")
    term, commit, end_index, end_term, vote_bytes = _STATE.unpack_from(payload)
    vote = bytes(payload[_STATE.size :])
    if len(vote) != vote_bytes:
        raise ValueError(f"invalid state record: the vote has {len(vote)} bytes, expected {vote_bytes}")
    return StateRecord(HardState(term, vote.decode(), commit), end_index, end_term)


def encode_initial_segment(segment_id: int, identity: int, capacity: int) -> bytes:
    """Encode the start of a new log, with a new random salt: a segment header and an empty STATE record."""
    salt = int.from_bytes(os.urandom(8), "little")
    payload = encode_state(HardState(), 0, 0)
    header, _ = encode_record_header(
        STATE,
        len(payload),
        xxh3_64_intdigest(payload),
        position=log_position(segment_id, SEGMENT_HEADER_BYTES),
        first_index=1,
        entry_count=0,
        term=0,
        durable_position=log_position(segment_id, 0),
        commit=0,
        previous_chain=0,
        salt=salt,
    )
    return encode_segment_header(segment_id, 0, identity, salt, capacity) + header + payload


def is_zero(data: memoryview) -> bool:
    """Return whether all bytes are zero. Compares in chunks, so an early mismatch returns quickly."""
    step = len(_ZEROS)
    # Comparing bytes is a memcmp; a memoryview would be compared element by element.
    return all(bytes(data[at : at + step]) == _ZEROS[: len(data) - at] for at in range(0, len(data), step))


_ZEROS: Final = bytes(1 << 16)
