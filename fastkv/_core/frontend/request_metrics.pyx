"""Request counters and latency histograms, updated on the hot path without Python objects.

A connection counts each reply as it writes it, in arrays indexed by opcode, status and bucket, which takes a few
nanoseconds. Latency is measured from the socket read that completed the request until the reply is in the output
buffer. A metrics scrape reads the arrays.
"""

cimport cython
from libc.stdint cimport INT64_MAX, uint64_t
from libc.string cimport memcmp, memset

BOUNDS_S = tuple([LIMITS_US[i] / 1e6 for i in range(BOUNDS)])
cdef uint64_t[STATUSES] NO_REPLIES


@cython.final
cdef class SlowFilter:
    """Selects one API's requests for the slow log. Initially it admits none."""

    def __cinit__(self):
        self.threshold_us = INT64_MAX

    cpdef bint admits(self, int64_t took_us, uint32_t now_us) noexcept:
        """Return whether to log a request that ends now.

        One stall delays thousands of requests. So one that overlaps the last is logged only if it took twice as long.
        """
        cdef uint32_t since_us = now_us - self.ended_us
        if took_us < self.threshold_us or since_us < took_us < 2 * self.took_us:
            return False
        self.ended_us, self.took_us = now_us, took_us
        return True


cdef class RequestStats:
    """Reply counts and latencies of a node's compiled connections."""

    def __cinit__(self):
        memset(&self.counts, 0, sizeof(Counts))
        self.slow = SlowFilter()

    @property
    def now_us(self):
        """The cached clock, which is the arrival time of the current iteration's requests."""
        return self.counts.now_us

    def update_clock(self):
        """Refresh the cached clock."""
        read_clock(&self.counts)

    def count(self, uint8_t opcode, uint16_t status, uint32_t received_us):
        """Count the reply to a request that arrived when `now_us` was `received_us`."""
        record_reply(&self.counts, opcode, status, received_us)

    def totals(self):
        """Return the reply counts by (opcode, status). Out-of-range values appear as 0 and STATUSES - 1."""
        cdef int opcode, status
        return {
            (opcode, status): self.counts.replies[opcode][status]
            for opcode in range(OPCODES)
            if memcmp(self.counts.replies[opcode], NO_REPLIES, sizeof(NO_REPLIES))
            for status in range(STATUSES)
            if self.counts.replies[opcode][status]
        }

    def latencies(self, int opcode):
        """Return an opcode's latency histogram: the counts for BOUNDS_S plus overflow, and the sum in seconds.

        Raises ValueError if the opcode is out of range.
        """
        if not 0 <= opcode < OPCODES:
            raise ValueError(f"opcode {opcode:#x} is out of range: it has no histogram")
        buckets = [self.counts.latency_buckets[opcode][i] for i in range(BUCKETS)]
        return buckets, self.counts.latency_sum_us[opcode] / 1e6
