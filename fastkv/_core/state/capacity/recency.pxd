# When keys were last read, for LRU eviction. See recency.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.state.capacity.quotas cimport Quotas


@cython.final
cdef class Recency:
    cdef bint is_recording          # whether to call `touch`; cleared while the node reads keys for its own purposes
    cdef uint8_t[256] is_tracked    # by database
    cdef uint32_t* stamps           # NULL while no database is tracked
    cdef uint32_t mask
    cdef readonly bint is_used      # whether any database is tracked
    cdef public bint reports        # whether to collect the hashes of the touched keys for `take_report`
    cdef WriteBuffer report

    # Track the databases that have an LRU policy.
    cdef int follow(self, Quotas quotas) except -1
    # Record that an internal key was read at a revision.
    cdef int touch(self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision) except -1
    # Return the revision at which an internal key was last read, or 0. The result is too high after a collision.
    cdef uint64_t last_read(self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision) noexcept
    cdef int resize(self, size_t count) except -1
