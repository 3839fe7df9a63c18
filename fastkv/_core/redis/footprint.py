"""What a request has read, for client-side caching (docs/adr/0085).

The engine records a *footprint* for each request of a tracking client, and for each flush. The leader logs it directly
after the request's changes, so the client's node learns the exact order of reads and changes:

    u64 client ID | u8 has changes | u8 has flushed | u8 is incomplete | reads
    read:  u8 database | u8 precedes a write | u16 key length | key
"""

import struct
from collections.abc import Iterator
from itertools import islice

KEY_BYTES = 400
"""The memory for tracking a key, besides its name."""
MEMORY_SHARE = 8
"""A footprint is incomplete beyond this fraction of a request's memory. By default, the table would be full too."""
PART_KEYS = 500
"""The keys that are tracked in one step."""

DbKey = tuple[int, bytes]
_HEADER, _READ = struct.Struct("<Q???"), struct.Struct("<B?H")


class Footprint:
    """The footprint of one request."""

    def __init__(self, client_id: int = 0, tracks_reads: bool = False, request_memory_bytes: int = 0) -> None:
        self.client_id = client_id
        self._tracks_reads = tracks_reads
        self._free_bytes = request_memory_bytes // MEMORY_SHARE
        self.has_changes = self.has_flushed = self.is_incomplete = False
        self.reads: dict[DbKey, None] = {}
        """The keys that it has read, and not written afterwards."""
        self.overwritten: dict[DbKey, None] = {}
        """The keys that it has read, and may then have changed."""
        self.is_part = False
        """Whether it has only some reads of a footprint that follows; see `split`."""
        self.is_split = False
        """Whether such parts have preceded it."""

    @property
    def has_reads(self) -> bool:
        """Whether the client may cache a part of the reply."""
        return bool(self.reads or self.overwritten)

    def add_read(self, db: int, key: bytes) -> None:
        """Record that a read-only command has looked a key up."""
        if not self._tracks_reads or (db, key) in self.reads:
            return
        if KEY_BYTES + len(key) > self._free_bytes:
            self.is_incomplete = True
        else:
            self.reads[db, key] = None
            self._free_bytes -= KEY_BYTES + len(key)

    def add_write(self, db: int, key: bytes) -> None:
        """Record that a command is about to write a key."""
        if (db, key) in self.reads:
            self.overwritten[db, key] = self.reads.pop((db, key))

    def split(self) -> Iterator[Footprint]:
        """Yield its reads in parts if they are many, so that the engine can pause between them. Then yield itself."""
        self.is_split = len(self.reads) > PART_KEYS
        reads = iter(self.reads)
        while self.is_split and (keys := dict.fromkeys(islice(reads, PART_KEYS))):
            part = Footprint(self.client_id)
            part.is_part = True
            part.reads = keys
            yield part
        yield self

    def encode(self) -> bytes:
        """Return its form in the log."""
        parts = [_HEADER.pack(self.client_id, self.has_changes, self.has_flushed, self.is_incomplete)]
        for keys in (self.overwritten, self.reads):
            parts += [_READ.pack(db, keys is self.overwritten, len(key)) + key for db, key in keys]
        return b"".join(parts)

    @classmethod
    def decode(cls, data: bytes) -> Footprint:
        """Parse the result of `encode`."""
        found, at = cls(), _HEADER.size
        found.client_id, found.has_changes, found.has_flushed, found.is_incomplete = _HEADER.unpack_from(data)
        while at < len(data):
            db, is_overwritten, key_bytes = _READ.unpack_from(data, at)
            at += _READ.size + key_bytes
            (found.overwritten if is_overwritten else found.reads)[db, data[at - key_bytes : at]] = None
        return found
