"""A latency histogram with fixed memory, constant-time recording, and every percentile accurate to 0.8 %.

The layout is a minimal HdrHistogram: each value below 128 has its own bucket, and each higher power of two is split
into 128 equal buckets. So a quantile's error is relative: a p99.9 of 80 ms is as accurate as a p50 of 80 µs. Every
value is counted, whereas averages and reservoir samples lose the tail.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memset

cdef extern from *:
    int __builtin_clzll(unsigned long long value) noexcept nogil


cdef inline Py_ssize_t bucket_of(uint64_t value) noexcept nogil:
    cdef int shift
    if value < SUB_BUCKETS:
        return <Py_ssize_t>value
    shift = 63 - __builtin_clzll(value) - SUB_BUCKET_BITS
    # The top eight bits of the value are 128..255: `shift` selects the power of two, and they select the sub-bucket.
    return (shift + 1) * SUB_BUCKETS + <Py_ssize_t>(value >> shift) - SUB_BUCKETS


cdef inline uint64_t bucket_top(Py_ssize_t bucket) noexcept nogil:
    """Return the largest value that falls into the bucket."""
    cdef int shift
    if bucket < SUB_BUCKETS:
        return <uint64_t>bucket
    shift = <int>(bucket // SUB_BUCKETS) - 1
    return ((<uint64_t>(bucket % SUB_BUCKETS) + SUB_BUCKETS) << shift) | ((<uint64_t>1 << shift) - 1)


cdef class Histogram:
    """A histogram of durations in nanoseconds."""

    def __cinit__(self):
        memset(self.counts, 0, sizeof(self.counts))
        self.count = 0
        self.total_ns = 0
        self.max_ns = 0

    cdef void add(self, uint64_t value_ns) noexcept nogil:
        # Not `+=`, which needs the GIL if `nonecheck` is enabled.
        self.counts[bucket_of(value_ns)] = self.counts[bucket_of(value_ns)] + 1
        self.count = self.count + 1
        self.total_ns = self.total_ns + value_ns
        if value_ns > self.max_ns:
            self.max_ns = value_ns

    def record(self, uint64_t value_ns):
        """Record one duration."""
        self.add(value_ns)

    def percentile(self, double percent):
        """Return the given percentile in nanoseconds, rounded up by at most 0.8 %; 0 if the histogram is empty.

        Raises ValueError unless 0 <= percent <= 100.
        """
        cdef uint64_t wanted
        cdef uint64_t seen = 0
        cdef Py_ssize_t bucket
        if not 0 <= percent <= 100:
            raise ValueError(f"percent must be between 0 and 100, got {percent}")
        wanted = <uint64_t>(percent / 100 * self.count + 0.5)
        if wanted < 1:
            wanted = 1
        for bucket in range(BUCKETS):
            seen += self.counts[bucket]
            if seen >= wanted:
                return min(bucket_top(bucket), self.max_ns)
        return 0

    def summary_us(self):
        """Return p50, p90, p99, p999, mean and max, in microseconds."""
        return {
            "p50": self.percentile(50) / 1000,
            "p90": self.percentile(90) / 1000,
            "p99": self.percentile(99) / 1000,
            "p999": self.percentile(99.9) / 1000,
            "mean": self.total_ns / self.count / 1000 if self.count else 0.0,
            "max": self.max_ns / 1000.0,
        }

    def curve_us(self):
        """Return (percentile, µs) pairs as HdrHistogram plots them: 0, 50, 75, 87.5, … and finally 100."""
        cdef double left = 100
        points = [(0.0, self.percentile(0) / 1000)]
        while left / 100 * self.count > 1:
            left /= 2
            points.append((100 - left, self.percentile(100 - left) / 1000))
        return [*points, (100.0, self.max_ns / 1000.0)]

    def merge(self, Histogram other not None):
        """Add the counts of another histogram."""
        cdef Py_ssize_t bucket
        for bucket in range(BUCKETS):
            self.counts[bucket] += other.counts[bucket]
        self.count += other.count
        self.total_ns += other.total_ns
        self.max_ns = max(self.max_ns, other.max_ns)

    def __len__(self):
        return self.count
