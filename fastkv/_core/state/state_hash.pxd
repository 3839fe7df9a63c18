# Samples of the state hash. See state_hash.pyx.

from libc.stdint cimport uint64_t


cdef enum:
    LEVELS = 3
    POINTS_PER_LEVEL = 8
    FINEST_STEP = 1 << 6
    STEP_BITS = 6               # each level's step is 2^6 times that of the level below


cdef struct HashPoint:
    uint64_t index
    uint64_t state_hash


cdef class HashPoints:
    cdef HashPoint[LEVELS][POINTS_PER_LEVEL] points

    # Record the state hash after entry `index`. Call this for every multiple of FINEST_STEP.
    cdef int record(self, uint64_t index, uint64_t state_hash) noexcept nogil
