"""Sampling of the state hash, and computing it from a complete state.

Nodes compare hashes to detect divergence. They are rarely at the same entry at the same time, so each keeps samples at
indexes that all nodes agree on.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memset

from fastkv._core.state.digest cimport digest_record

from fastkv._core.state.system_records import load_system_state


cdef class HashPoints:
    """The state hash at multiples of 2^6, 2^12 and 2^18 entries: the newest eight samples of each.

    A node up to half a million entries behind another still shares a sample with it, and nodes that are close share a
    recent one.
    """

    def __cinit__(self):
        memset(self.points, 0, sizeof(self.points))

    cdef int record(self, uint64_t index, uint64_t state_hash) noexcept nogil:
        cdef uint64_t number = index // FINEST_STEP
        cdef int level
        for level in range(LEVELS):
            self.points[level][number % POINTS_PER_LEVEL] = HashPoint(index, state_hash)
            if number % (1 << STEP_BITS):
                break
            number >>= STEP_BITS
        return 0

    def to_list(self):
        """Return all (index, hash) samples, sorted by index."""
        cdef int level, i
        cdef dict found = {}
        for level in range(LEVELS):
            for i in range(POINTS_PER_LEVEL):
                if self.points[level][i].index:
                    found[self.points[level][i].index] = self.points[level][i].state_hash
        return sorted(found.items())


def hash_of(items, system_records=()):
    """Compute the state hash from all (key, record) pairs and system records, in any order.

    Raises ValueError if `system_records` is invalid.
    """
    cdef uint64_t total = 0
    cdef bytes key, record
    for key, record in items:
        total += digest_record(
            <const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key),
            <const uint8_t*>PyBytes_AS_STRING(record), PyBytes_GET_SIZE(record))
    for part in load_system_state(system_records):
        total += <uint64_t>part.digest
    return total
