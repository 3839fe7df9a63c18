# Request counters and latency histograms in plain C. See request_metrics.pyx.

cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memmove
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec

cdef extern from *:
    """
    static const uint32_t FASTKV_TALLY_BOUNDS_US[16] = {
        100, 250, 500, 1000, 2500, 5000, 10000, 25000,
        50000, 100000, 250000, 500000, 1000000, 2500000, 5000000, 10000000
    };
    """
    const uint32_t* LIMITS_US "FASTKV_TALLY_BOUNDS_US"

cdef enum:
    BOUNDS = 16             # number of finite histogram bounds
    BUCKETS = 17            # including the overflow bucket
    OPCODES = 320           # client opcodes are below 64; the higher numbers stand for Redis commands
    STATUSES = 64           # statuses are below this; others are counted as the last one


# The clock is cached in `now_us`: it is read once per socket read and once per batch of replies, never per
# operation. It has 32 bits, to fit in a `Waiter`, and so wraps every 71 minutes.
cdef struct Counts:
    uint64_t[320][64] replies           # by opcode and status
    uint64_t[320][17] latency_buckets   # by opcode and bucket
    uint64_t[320] latency_sum_us        # by opcode
    uint32_t now_us
    uint32_t now_s                      # the same clock, for long intervals
    uint32_t last_us                    # the last latency and its bucket: those of a batch are often equal
    uint32_t last_bucket


cdef inline void read_clock(Counts* counts) noexcept nogil:
    """Refresh the cached clock."""
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    counts.now_us = <uint32_t>(<uint64_t>now.tv_sec * 1000000 + <uint64_t>now.tv_nsec // 1000)
    counts.now_s = <uint32_t>now.tv_sec


cdef inline uint32_t record_reply(
    Counts* counts, uint16_t opcode, uint16_t status, uint32_t received_us,
) noexcept nogil:
    """Count the reply to a request that arrived at `received_us`, and return its latency."""
    cdef uint32_t took_us = counts.now_us - received_us
    cdef uint32_t bucket = 0
    if <int32_t>took_us < 0:
        took_us = 0                     # the request is newer than the cached clock
    if status >= STATUSES:
        status = STATUSES - 1
    if took_us == counts.last_us:
        bucket = counts.last_bucket
    else:
        while bucket < BOUNDS and took_us > LIMITS_US[bucket]:
            bucket += 1
        counts.last_us = took_us
        counts.last_bucket = bucket
    counts.replies[opcode][status] += 1
    counts.latency_buckets[opcode][bucket] += 1
    counts.latency_sum_us[opcode] += took_us
    return took_us


@cython.final
cdef class SlowFilter:
    cdef public int64_t threshold_us
    cdef public object on_slow          # for the requests that it admits; the API defines the arguments
    cdef uint32_t ended_us              # the last admitted request
    cdef int64_t took_us

    cpdef bint admits(self, int64_t took_us, uint32_t now_us) noexcept


cdef enum:
    SLOW_KEY_BYTES = 128


# The start of a request's key, which is kept until the reply in case that is slow.
cdef struct SlowKey:
    Py_ssize_t nbytes
    char[SLOW_KEY_BYTES] data


cdef inline void keep_key(SlowKey* kept, const uint8_t* key, Py_ssize_t nbytes) noexcept nogil:
    kept.nbytes = min(nbytes, <Py_ssize_t>SLOW_KEY_BYTES)
    memmove(kept.data, key, kept.nbytes)        # GCC would turn memcpy into a slow string instruction


cdef class RequestStats:
    cdef Counts counts
    cdef readonly SlowFilter slow
