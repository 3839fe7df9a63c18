"""The limits of one user or address on this node: requests per second, and requests in flight.

All connections of a user share one `RateLimiter`, as do all connections from an address. The rate limit is a token
bucket that holds one second of requests. A request within the limits costs a few additions, and no timer runs.

Beyond a limit, a single request is refused, at no cost. A *part* of a transaction, a pipeline or a stream waits in a
`Pacer` instead, because its client could only repeat the whole. Neither kind can starve the other (docs/adr/0122):

* Parts leave half of the bucket to single requests. Below that, they take turns at half of the rate.
* An empty bucket refuses single requests until it is half full again. Otherwise a client that repeats a sequence of
  them would spend each new token on the first.
"""

from asyncio import get_running_loop
from time import monotonic

cimport cython
from libc.stdint cimport int64_t, uint32_t

from fastkv._core.frontend.request_metrics cimport RequestStats, read_clock

cdef int64_t TOKEN = 1_000_000  # one request; the number of microseconds per second, so that refills are exact
cdef double TOKENS_PER_TURN = 2

# A part is refused if no place in flight becomes free for this long. Blocked commands may keep them all for ever.
PLACE_TIMEOUT_S = 5.0

RATE_LIMITED_MESSAGE = (
    b"rate limit exceeded for this user or address (limits.user_*, limits.address_*); nothing was done, retry later")


@cython.final
cdef class RateLimiter:
    """Allows `per_s` requests per second and `in_flight` unanswered requests; 0 means unlimited."""

    def __init__(self, RequestStats stats not None, *, uint32_t per_s, uint32_t in_flight):
        self.stats = stats
        self.per_s = per_s
        self.tokens = self.per_s * TOKEN
        self.reserve = max(TOKEN, self.tokens // 2)
        self.refilled_us = stats.counts.now_us
        self.max_in_flight = in_flight
        self.queue = {}

    cdef bint allows(self, bint is_paid) noexcept:
        """Return whether a request may begin now, and count a refusal."""
        cdef bint allowed = not self.max_in_flight or self.in_flight < self.max_in_flight
        if allowed and self.per_s and not is_paid:
            self.refill()
            self.is_exhausted = self.tokens < (self.reserve if self.is_exhausted else TOKEN)
            allowed = not self.is_exhausted
        self.refused += not allowed
        return allowed

    cdef int end(self) except -1:
        self.in_flight -= 1
        if self.queue and not self.is_scheduled:
            self.is_scheduled = True
            get_running_loop().call_soon(self._serve_queue)
        return 0

    def _serve_queue(self):
        cdef Pacer pacer
        self.is_scheduled = False
        while self.queue and self.in_flight < self.max_in_flight:
            pacer = next(iter(self.queue))
            pacer.cancel()
            pacer.is_first = True
            self.dequeued += 1
            pacer.resume()

    cdef void refill(self) noexcept:
        cdef uint32_t now_us = self.stats.counts.now_us
        cdef uint32_t elapsed_us = now_us - self.refilled_us         # the clock wraps every 71 minutes
        self.tokens = min(self.per_s * TOKEN, self.tokens + elapsed_us * self.per_s)
        self.refilled_us = now_us

    cdef bint has_surplus(self) noexcept:
        """Return whether a part may take a token without a turn."""
        if not self.per_s:
            return True
        read_clock(&self.stats.counts)
        self.refill()
        self.is_exhausted &= self.tokens < self.reserve
        return self.tokens >= self.reserve

    cdef double book_turn(self) except -1:
        """Return the number of seconds until the next free turn."""
        cdef double now_s = monotonic()
        self.refused += 1
        self.last_turn_s = max(self.last_turn_s, now_s) + TOKENS_PER_TURN / self.per_s
        return self.last_turn_s - now_s

    def acquire(self, *, bint is_paid=False):
        """Count a request. Returns False if it must be rejected. Call `release` afterwards in either case."""
        read_clock(&self.stats.counts)
        return begin_in_both(self, None, is_paid)

    def release(self):
        """Record that a request was answered."""
        self.end()

    def refund(self):
        """Return the token of a request that another limiter has refused."""
        self.tokens = min(self.per_s * TOKEN, self.tokens + TOKEN)

    @property
    def is_idle(self):
        """Whether no request is in flight and the bucket is full, so that the limiter can be discarded."""
        if self.per_s:
            read_clock(&self.stats.counts)
            self.refill()
        return not self.in_flight and self.tokens == self.per_s * TOKEN


cdef bint begin_in_both(RateLimiter user, RateLimiter address, bint is_paid) noexcept:
    cdef bint allowed = (user is None or user.allows(is_paid)) and (address is None or address.allows(is_paid))
    if user is not None:
        user.in_flight += 1
    if address is not None:
        address.in_flight += 1
    if allowed and not is_paid:
        take_token(user)
        take_token(address)
    return allowed


cdef inline void take_token(RateLimiter limiter) noexcept:
    if limiter is not None and limiter.per_s:
        limiter.tokens -= TOKEN


@cython.final
cdef class Pacer:
    """Delays the parts of one sender. When a part had to wait, the event loop calls `resume`, which asks again."""

    def __init__(self, resume):
        self.resume = resume
        self.booked = ()

    @property
    def is_waiting(self):
        """Whether `resume` is yet to be called."""
        return self.timer is not None

    cpdef bint pay(self, RateLimiter user, RateLimiter address) except -1:
        cdef RateLimiter limiter
        cdef double delay_s = 0
        if self.is_paid or self.timer is not None:
            return self.is_paid
        for limiter in (user, address):
            if limiter is not None and not limiter.has_surplus():
                delay_s = max(delay_s, limiter.book_turn())
                self.booked += (limiter,)
        if self.booked:
            self.timer = get_running_loop().call_later(delay_s, self._on_turn, user, address)
            return False
        take_token(user)
        take_token(address)
        self.is_paid = True
        return True

    def _on_turn(self, RateLimiter user, RateLimiter address):
        cdef RateLimiter limiter
        for limiter in (user, address):
            if limiter is not None:
                read_clock(&limiter.stats.counts)
                limiter.refill()
                take_token(limiter)
        self.timer = None
        self.booked = ()
        self.is_paid = True
        self.resume()

    cpdef bint find_place(self, RateLimiter user, RateLimiter address, bint has_place=False) except -1:
        """A sender that `has_place` leaves the last one to others. It is not resumed, but asks after its next reply."""
        cdef RateLimiter limiter
        cdef bint is_first = self.is_first
        if self.timer is not None:
            return False
        self.is_first = False
        for limiter in (user, address):
            if limiter is None or not limiter.max_in_flight:
                continue
            if limiter.in_flight + has_place < limiter.max_in_flight and (is_first or not limiter.queue):
                continue
            if not has_place and not self.has_given_up:
                limiter.queue[self] = None
                limiter.refused += 1
                self.awaited = limiter
                self._check_progress(None)
            return self.has_given_up
        self.has_given_up = False
        return True

    def _check_progress(self, dequeued):
        if dequeued != self.awaited.dequeued:
            self.timer = get_running_loop().call_later(PLACE_TIMEOUT_S, self._check_progress, self.awaited.dequeued)
        else:
            self.cancel()
            self.has_given_up = True
            self.resume()

    cpdef bint cancel(self) except -1:
        cdef RateLimiter limiter
        if self.timer is None:
            return False
        self.timer.cancel()
        self.timer = None
        for limiter in self.booked:     # or clients that time out and reconnect would push the turns ever further away
            limiter.last_turn_s -= TOKENS_PER_TURN / limiter.per_s
        self.booked = ()
        if self.awaited is not None:
            del self.awaited.queue[self]
            self.awaited = None
        return True
