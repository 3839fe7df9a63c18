"""The number of keys in each database except 0, whose count follows from the total.

The system record is `u8 database | u64 keys` for each such database that has keys, in ascending order. There is no
record while all of them are empty, so a cluster that uses only database 0 keeps the state of earlier releases.
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t

from fastkv._core.state.digest cimport OF_KEY_COUNT, digest_numbers

import struct

KEY = b"K"
_COUNT = struct.Struct("<BQ")


cdef class KeyCounts:
    """The key counts, initially all 0."""

    cdef void add(self, uint8_t db, int64_t delta) noexcept nogil:
        if self.counts[db]:
            self.digest -= digest_numbers(db, self.counts[db], 0, 0, OF_KEY_COUNT)
        self.counts[db] = <uint64_t>(<int64_t>self.counts[db] + delta)
        self.total = <uint64_t>(<int64_t>self.total + delta)
        if self.counts[db]:
            self.digest += digest_numbers(db, self.counts[db], 0, 0, OF_KEY_COUNT)
        self.changed = True

    def to_dict(self):
        """Return the count of each database that has keys."""
        return {db: self.counts[db] for db in range(1, 256) if self.counts[db]} if self.total else {}

    def records(self):
        """Return a list with the (key, record) pair, or an empty list if there are no keys to count."""
        return [(KEY, b"".join([_COUNT.pack(*pair) for pair in self.to_dict().items()]))] if self.total else []

    def take_changes(self):
        """Return the changes since the last call as (key, record), with None for a removed record."""
        changed, self.changed = self.changed, False
        return (self.records() or [(KEY, None)]) if changed else []

    def load(self, pairs):
        """Load the counts from (key, record) pairs. Raises ValueError if they are invalid."""
        for key, record in pairs:
            if key != KEY or not record or len(record) % _COUNT.size or self.total:
                raise ValueError(f"invalid key-count record under key {key!r}")
            for db, count in _COUNT.iter_unpack(record):
                if not db or self.counts[db] or not 0 < count < 1 << 48:
                    raise ValueError(f"invalid key-count record: {count} keys in database {db}")
                self.add(db, count)
        self.changed = False
