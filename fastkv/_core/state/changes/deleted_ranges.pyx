"""The ranges of internal keys that recent entries have deleted, including the keys that did not exist.

The history lacks those. But a list that pops have emptied does not exist either, and its popped elements must not
return after it was deleted (`_core/redis/leader/pop_copies.pyx`). Followers keep them too, because they may lead next.
"""

cimport cython
from libc.stdint cimport uint64_t

from collections import deque
from itertools import islice

cdef enum:
    LIMIT_BYTES = 1 << 20
    RANGE_BYTES = 200               # of the objects for one range, without the keys


@cython.final
cdef class DeletedRanges:
    """No ranges. See deleted_ranges.pxd for the methods."""

    def __cinit__(self):
        self.pending, self.recent = [], deque()

    cdef int commit(self, uint64_t revision) except -1:
        for start, end in self.pending:
            self.recent.appendleft((start, end, revision))
            self.recent_bytes += RANGE_BYTES + len(start) + len(end)
        self.count += len(self.pending)
        self.pending.clear()
        while self.recent_bytes > LIMIT_BYTES:
            start, end, _ = self.recent.pop()
            self.recent_bytes -= RANGE_BYTES + len(start) + len(end)
        return 0

    cdef list since(self, uint64_t count):
        return list(islice(self.recent, self.count - count))
