# When the state hash is noted down. See state_hash.pyx.

from libc.stdint cimport uint64_t


cdef enum:
    LEVELS = 3
    POINTS_PER_LEVEL = 8                    # of each level
    FINEST_STEP = 1 << 6
    STEP_BITS = 6               # each level's step is 2^6 of the one below


cdef struct HashPoint:
    uint64_t index
    uint64_t state_hash


cdef class HashPoints:
    cdef HashPoint[LEVELS][POINTS_PER_LEVEL] points

    # The state's hash after entry `index`, a multiple of FINEST_STEP. Indexes go up by no more than that.
    cdef int record(self, uint64_t index, uint64_t state_hash) noexcept nogil
