# The entries in flight, as far as the engine can execute on them. See overlay.pyx.

cimport cython
from libc.stdint cimport uint64_t

from fastkv._core.redis.leader.growth cimport GrowthLimiter
from fastkv._core.redis.staging.workspace cimport Workspace


@cython.final
cdef class Overlay:
    cdef Workspace workspace
    cdef GrowthLimiter limiter
    cdef object layers              # (last index, mark, size, growth) of each batch in flight, oldest first
    cdef uint64_t other_index       # of the last entry that the engine has not created
    cdef readonly uint64_t last_index
    cdef readonly Py_ssize_t nbytes
    cdef public bint needs_drain    # no request can run until all entries are applied

    cdef int add_layer(self, uint64_t last_index, Py_ssize_t nbytes, growth) except -1
