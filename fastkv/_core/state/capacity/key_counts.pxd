# The number of keys in each database except 0. See key_counts.pyx.

from libc.stdint cimport int64_t, uint8_t, uint64_t


cdef class KeyCounts:
    cdef uint64_t[256] counts
    cdef readonly uint64_t total        # the sum of `counts`
    cdef readonly uint64_t digest       # contribution to the state hash
    cdef bint changed                   # changed since the last checkpoint

    cdef void add(self, uint8_t db, int64_t delta) noexcept nogil
