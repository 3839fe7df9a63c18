"""The format of a segment of the history: a file with the changes after the revision in its name.

A segment is a sequence of *runs* of whole revisions, each continuing the previous one:

    u64 checksum | "FKH1" | u32 0 | u64 after revision | u64 last revision | u64 size | changes

The checksum is xxh3_64 of the rest of the run. `_core/state/changes/history.pxd` defines the changes.
"""

import struct
from collections.abc import Iterator, Sequence
from pathlib import Path

from xxhash import xxh3_64

from fastkv._core.state.changes.history import History

SUFFIX = ".changes"
MAGIC = b"FKH1"
_CHECKSUM = struct.Struct("<Q")
_FIELDS = struct.Struct("<4s4xQQQ")
HEADER_BYTES = _CHECKSUM.size + _FIELDS.size


def segment_name(after: int) -> str:
    """Return the file name of the segment that begins after this revision."""
    return f"{after:020d}{SUFFIX}"


def list_segments(directory: Path) -> list[int]:
    """Return the revisions after which the segments in a directory begin, in order."""
    return sorted(int(file.stem) for file in directory.glob(f"{'[0-9]' * 20}{SUFFIX}"))


def encode_header(after: int, last: int, parts: Sequence[memoryview]) -> bytes:
    """Return the header of a run whose changes are `parts`."""
    fields = _FIELDS.pack(MAGIC, after, last, sum(map(len, parts)))
    checksum = xxh3_64(fields)
    for part in parts:
        checksum.update(part)
    return _CHECKSUM.pack(checksum.intdigest()) + fields


def read_runs(data: bytes, after: int, until: int) -> Iterator[tuple[int, int, memoryview]]:
    """Yield (after, last, changes) for a segment's runs up to the one with revision `until`.

    Raises ValueError if the segment is corrupt or ends earlier.
    """
    at, view = 0, memoryview(data)
    while after < until:
        if len(data) - at < HEADER_BYTES:
            raise ValueError(f"it ends at revision {after} instead of {until}")
        _, _, last, nbytes = _FIELDS.unpack_from(data, at + _CHECKSUM.size)
        changes = view[at + HEADER_BYTES : at + HEADER_BYTES + nbytes]
        if last <= after or view[at : at + HEADER_BYTES] != encode_header(after, last, [changes]):
            raise ValueError(f"checksum mismatch at offset {at}")
        yield after, last, changes
        at, after = at + HEADER_BYTES + nbytes, last


def decode_segment(data: bytes, after: int, until: int) -> History:
    """Return a segment's changes up to revision `until`, which refer to `data`. Raises ValueError."""
    history = History(after)
    for _, _, changes in read_runs(data, after, until):
        history.load(changes, until)
    return history


def cut_segment(data: bytes, after: int, until: int) -> list[bytes | memoryview]:
    """Return the parts of a segment that ends exactly at revision `until`. Raises ValueError."""
    parts: list[bytes | memoryview] = []
    for begin, last, changes in read_runs(data, after, until):
        kept = changes[: History(begin).load(changes, until)]
        parts += encode_header(begin, min(last, until), [kept]), kept
    return parts
