# The compaction revision of the etcd API. See compaction.pyx.

from libc.stdint cimport uint64_t


cdef class Compaction:
    cdef readonly uint64_t revision     # 0 before the first compaction
    cdef readonly uint64_t digest       # contribution to the state hash
    cdef bint changed                   # changed since the last checkpoint

    cdef void raise_to(self, uint64_t revision) noexcept nogil
