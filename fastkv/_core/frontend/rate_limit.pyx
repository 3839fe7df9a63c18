"""The limits of one user or address on this node: requests per second, and requests in flight.

All connections of a user share one `RateLimiter`, as do all connections from an address. The rate limit is a token
bucket that holds one second of requests. A request costs a few additions, and no timer runs.
"""

from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.frontend.request_metrics cimport RequestStats, read_clock

cdef uint64_t TOKEN = 1_000_000  # one request; the number of microseconds per second, so that refills are exact

RATE_LIMITED_MESSAGE = (
    b"rate limit exceeded for this user or address (limits.user_*, limits.address_*); nothing was done, retry later")


cdef class RateLimiter:
    """Allows `per_s` requests per second and `in_flight` unanswered requests; 0 means unlimited."""

    def __init__(self, RequestStats stats not None, *, uint32_t per_s, uint32_t in_flight):
        self.stats = stats
        self.per_s = per_s
        self.tokens = self.per_s * TOKEN
        self.refilled_us = stats.counts.now_us
        self.max_in_flight = in_flight
        self.in_flight = 0
        self.refused = 0

    cdef bint begin(self) noexcept:
        cdef bint allowed = True
        self.in_flight += 1
        if self.max_in_flight:
            allowed = self.in_flight <= self.max_in_flight
        if self.per_s:
            self.refill()
            allowed = allowed and self.tokens >= TOKEN
            self.tokens -= TOKEN if allowed else 0
        self.refused += not allowed
        return allowed

    cdef void end(self) noexcept:
        self.in_flight -= 1

    cdef void refill(self) noexcept:
        cdef uint32_t now_us = self.stats.counts.now_us
        cdef uint32_t elapsed_us = now_us - self.refilled_us         # the clock wraps every 71 minutes
        self.tokens = min(self.per_s * TOKEN, self.tokens + elapsed_us * self.per_s)
        self.refilled_us = now_us

    def acquire(self):
        """Count a request. Returns False if it must be rejected. Call `release` afterwards in either case."""
        read_clock(&self.stats.counts)
        return self.begin()

    def release(self):
        """Record that a request was answered."""
        self.end()

    @property
    def is_idle(self):
        """Whether no request is in flight and the bucket is full, so that the limiter can be discarded."""
        if self.per_s:
            read_clock(&self.stats.counts)
            self.refill()
        return not self.in_flight and self.tokens == self.per_s * TOKEN
