"""How much one user, or one address, may ask of this node: so many requests in a second, and so many at a time.

All connections of a user share one `RateLimiter`, and so do those of an address. Credit for requests grows with the time,
up to that of a second, and each request takes one. So a request costs a few additions, and no timer runs.
"""

from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.frontend.request_metrics cimport RequestStats, read_clock

cdef uint64_t TOKEN = 1_000_000           # request: what a microsecond is of a second, so that nothing is rounded

RATE_LIMITED_MESSAGE = (
    b"rate limit exceeded for this user or address (limits.user_*, limits.address_*); nothing was done, retry later")


cdef class RateLimiter:
    """`per_s` requests in a second, and `in_flight` that have no answer yet; 0 stands for no limit."""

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
        cdef uint32_t elapsed_us = now_us - self.refilled_us         # the clock goes round in an hour
        self.tokens = min(self.per_s * TOKEN, self.tokens + elapsed_us * self.per_s)
        self.refilled_us = now_us

    def acquire(self):
        """One more request, from Python. False if it has to be refused. Either way, `release` has to follow."""
        read_clock(&self.stats.counts)
        return self.begin()

    def release(self):
        """A request has its answer."""
        self.end()

    @property
    def is_idle(self):
        """Whether nothing of what was asked matters any more."""
        if self.per_s:
            read_clock(&self.stats.counts)
            self.refill()
        return not self.in_flight and self.tokens == self.per_s * TOKEN
