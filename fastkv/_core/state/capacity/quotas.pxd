# Limits on live bytes, and eviction policies. See quotas.pyx.

cimport cython
from libc.stdint cimport int64_t, uint8_t, uint64_t

from fastkv._core.state.capacity.usage cimport Usage


# The log stores these numbers. A policy's name is that of Redis: in lower case, with a hyphen.
cpdef enum Policy:
    NOEVICTION = 0
    VOLATILE_TTL = 1
    VOLATILE_LRU = 2
    VOLATILE_RANDOM = 3
    ALLKEYS_LRU = 4
    ALLKEYS_RANDOM = 5


cpdef enum:
    CLUSTER = 255                   # in place of a database: all databases together


cdef bytes QUOTAS_KEY


@cython.final
cdef class Quotas:
    cdef Usage usage
    cdef int64_t[256] limits        # by database; 0 if there is none
    cdef uint8_t[256] policies
    cdef readonly bint any_limit
    cdef uint8_t[256] evicting      # the databases that have a policy
    cdef int evicting_count
    cdef uint64_t[256] evicted      # keys by database, since this node started

    # Return the live bytes of a database, or of the CLUSTER, that may be evicted.
    cdef int64_t evictable(self, int scope) noexcept
    # Return by how much the bytes that may not be evicted can grow before they reach the quota.
    cdef int64_t room(self, int scope) noexcept
    # Return by how much the live bytes exceed the quota. It is negative if they do not.
    cdef int64_t excess(self, int scope) noexcept
    # Return whether an entry that is being applied must not add data to a database.
    cdef bint refuses_growth(self, uint8_t db) noexcept
