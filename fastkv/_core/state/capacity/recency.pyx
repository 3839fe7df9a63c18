"""Remembers roughly when keys were last read, for LRU eviction. It is not part of the replicated state.

The clock is the revision, so a record itself says when it was last written. A read stores the revision in two cells
that its key's hash selects, and the older of the two is the estimate. This needs no keys, and no write for a read.
Followers send the hashes of the keys that they have served to the leader, which evicts.
"""

cimport cython
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memset

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport load_u32
from fastkv._core.internal_key cimport db_of
from fastkv._core.state.capacity.quotas cimport ALLKEYS_LRU, Quotas, VOLATILE_LRU
from fastkv._core.state.digest cimport OF_KEY, digest_bytes

cdef enum:
    MIN_CELLS = 1 << 16
    MAX_CELLS = 1 << 28             # the top bits of a hash select its second cell
    CELLS_PER_KEY = 8
    MAX_REPORT_BYTES = 1 << 18


cdef inline uint32_t second_cell(uint32_t hashed, uint32_t mask) noexcept:
    """Return another cell in the cache line of the first."""
    return (hashed & mask) ^ (1 + (hashed >> 29))


cdef inline void stamp(Recency recency, uint32_t hashed, uint64_t revision) noexcept:
    recency.stamps[hashed & recency.mask] = recency.stamps[second_cell(hashed, recency.mask)] = <uint32_t>revision


@cython.final
cdef class Recency:
    """The reads of one node and, on the leader, of its followers."""

    def __cinit__(self):
        self.report = WriteBuffer()

    def __dealloc__(self):
        free(self.stamps)

    cdef int follow(self, Quotas quotas) except -1:
        cdef int i
        memset(self.is_tracked, 0, sizeof(self.is_tracked))
        self.is_used = False
        for i in range(quotas.evicting_count):
            if quotas.policies[quotas.evicting[i]] in (ALLKEYS_LRU, VOLATILE_LRU):
                self.is_tracked[quotas.evicting[i]] = self.is_used = True
        self.is_recording = self.is_used
        if not self.is_used:
            free(self.stamps)
            self.stamps = NULL
        elif self.stamps == NULL:
            self.resize(MIN_CELLS)
        return 0

    cdef int touch(self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision) except -1:
        cdef uint32_t hashed
        if self.is_tracked[db_of(key, key_len)]:
            hashed = <uint32_t>digest_bytes(key, key_len, OF_KEY)
            stamp(self, hashed, revision)
            if self.reports and self.report.length < MAX_REPORT_BYTES:
                self.report.put_u32(hashed)
        return 0

    cdef uint64_t last_read(self, const uint8_t* key, Py_ssize_t key_len, uint64_t revision) noexcept:
        cdef uint32_t hashed = <uint32_t>digest_bytes(key, key_len, OF_KEY), now = <uint32_t>revision, age
        if self.stamps == NULL:
            return 0
        age = max(now - self.stamps[hashed & self.mask], now - self.stamps[second_cell(hashed, self.mask)])
        return revision - min(<uint64_t>age, revision)

    cdef int resize(self, size_t count) except -1:
        """Allocate more cells. Each starts with the stamp of the cell that had its hashes before."""
        cdef uint32_t* grown = <uint32_t*>calloc(count, sizeof(uint32_t))
        cdef size_t at = 0
        if grown == NULL:
            raise MemoryError(f"out of memory allocating {count} read times for LRU eviction")
        while self.stamps != NULL and at < count:
            memcpy(grown + at, self.stamps, (self.mask + 1) * sizeof(uint32_t))
            at += self.mask + 1
        free(self.stamps)
        self.stamps, self.mask = grown, <uint32_t>(count - 1)
        return 0

    def fit(self, size_t keys, size_t limit_bytes):
        """Grow for this many keys, up to `limit_bytes`. With fewer cells, more keys appear to be in use."""
        cdef size_t count = <size_t>self.mask + 1, most = min(limit_bytes // sizeof(uint32_t), <size_t>MAX_CELLS)
        while count < CELLS_PER_KEY * keys and 2 * count <= most:
            count *= 2
        if self.stamps != NULL and count > <size_t>self.mask + 1:
            self.resize(count)

    def take_report(self):
        """Return the hashes of the keys that were read since the last call, each a u32."""
        return self.report.take()

    def add_report(self, bytes report not None, uint64_t revision):
        """Record the reads of another node."""
        cdef const uint8_t* hashes = report
        cdef Py_ssize_t i
        for i in range(len(report) // 4 if self.stamps != NULL else 0):
            stamp(self, load_u32(hashes + 4 * i), revision)
