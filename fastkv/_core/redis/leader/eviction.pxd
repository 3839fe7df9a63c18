# The leader's choice of keys to evict. See eviction.pyx.

cimport cython
from libc.stdint cimport int64_t, uint8_t, uint64_t

from fastkv._core.redis.context cimport Context
from fastkv._core.redis.leader.growth cimport GrowthLimiter
from fastkv._core.redis.staging.workspace cimport Workspace
from fastkv._core.state.keyspace cimport Keyspace


cdef enum:
    SAMPLES = 256


# The progress of eviction in one database.
@cython.final
cdef class Sweep:
    cdef uint8_t db
    cdef uint8_t policy
    cdef bytes position             # the internal key at which the current lap continues
    cdef bytes end
    cdef uint64_t threshold         # keys with a higher score are kept; 0 in the first lap
    cdef list candidates            # flat pairs of internal key and live bytes
    cdef uint64_t[SAMPLES] samples  # of the scores of the keys that this lap has kept
    cdef uint64_t kept              # the number of those keys
    cdef uint64_t laps
    cdef bint waited                # the last scan raised WouldBlock


@cython.final
cdef class Evictor:
    cdef Context context
    cdef Workspace workspace
    cdef Keyspace table
    cdef GrowthLimiter limiter
    cdef dict sweeps                # by database
    cdef Py_ssize_t work_limit
    cdef Py_ssize_t bytes_limit

    # Evict keys in the workspace until it meets the quotas, or until `work` or `nbytes` is used. May raise WouldBlock.
    cdef int evict(self, Py_ssize_t work, Py_ssize_t nbytes) except -1
    cdef int evict_from(self, uint8_t db, int scope) except -1
    cdef int evict_key(self, Sweep sweep, bytes key, int64_t nbytes) except -1
    cdef bint scan(self, Sweep sweep) except -1
    cdef uint64_t score(self, Sweep sweep, bytes key, uint64_t revision, uint64_t lease) noexcept
    cdef void keep(self, Sweep sweep, uint64_t score) noexcept
