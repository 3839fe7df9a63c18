"""The compaction revision, below which the etcd API refuses reads and watches. It trims only the history's files.

The system record is a u64. There is none before the first compaction, so a cluster without etcd clients keeps the state
of earlier releases.
"""

from libc.stdint cimport uint64_t

from fastkv._core.state.digest cimport OF_COMPACTION, digest_numbers

KEY = b"C"


cdef class Compaction:
    """The compaction revision, initially 0."""

    cdef void raise_to(self, uint64_t revision) noexcept nogil:
        self.revision, self.changed = revision, True
        self.digest = digest_numbers(revision, 0, 0, 0, OF_COMPACTION)

    def records(self):
        """Return a list with the (key, record) pair, or an empty list before the first compaction."""
        return [(KEY, self.revision.to_bytes(8, "little"))] if self.revision else []

    def take_changes(self):
        """Return the changes since the last call as (key, record)."""
        changed, self.changed = self.changed, False
        return self.records() if changed else []

    def load(self, pairs):
        """Load the revision from (key, record) pairs. Raises ValueError if they are invalid."""
        for key, record in pairs:
            if key != KEY or len(record) != 8 or not any(record) or self.revision:
                raise ValueError(f"invalid compaction record under key {key[:32]!r}")
            self.raise_to(int.from_bytes(record, "little"))
        self.changed = False
