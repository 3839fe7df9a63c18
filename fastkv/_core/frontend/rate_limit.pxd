# The rate and concurrency limit of one user or address. See rate_limit.pyx.

cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t

from fastkv._core.frontend.request_metrics cimport RequestStats


@cython.final
cdef class RateLimiter:
    cdef RequestStats stats         # supplies the clock
    cdef int64_t per_s              # 0: unlimited
    cdef int64_t tokens             # in millionths of a request; turns can make it negative
    cdef int64_t reserve            # the tokens that parts leave to single requests
    cdef bint is_exhausted          # a single request has found no token, and the reserve is not refilled yet
    cdef uint32_t refilled_us       # time of the last refill
    cdef double last_turn_s         # of the latest part that waits for a token, on the monotonic clock
    cdef uint32_t max_in_flight     # 0: unlimited
    cdef dict queue                 # its keys are the pacers that wait for a place in flight, oldest first
    cdef uint64_t dequeued          # how many have got one
    cdef bint is_scheduled          # `_serve_queue` is
    cdef readonly uint32_t in_flight
    cdef readonly uint64_t refused  # including the parts that had to wait

    # Record that a request was answered.
    cdef int end(self) except -1
    cdef void refill(self) noexcept
    cdef bint allows(self, bint is_paid) noexcept
    cdef bint has_surplus(self) noexcept
    cdef double book_turn(self) except -1


@cython.final
cdef class Pacer:
    cdef object resume
    cdef object timer               # None unless it waits
    cdef tuple booked               # the limiters in which it has a turn
    cdef RateLimiter awaited        # the limiter in whose queue it is, or None
    cdef bint is_first              # it has just left a queue
    cdef bint has_given_up          # on a place in flight
    cdef public bint is_paid        # the next part has its tokens. Clear it when that starts

    # Take the tokens for the next part. Return False if it has to wait.
    cpdef bint pay(self, RateLimiter user, RateLimiter address) except -1
    # Return whether to begin the next part, as far as the limits on requests in flight go.
    cpdef bint find_place(self, RateLimiter user, RateLimiter address, bint has_place=*) except -1
    # Stop waiting without a call of `resume`. Return whether it was waiting.
    cpdef bint cancel(self) except -1


# Count a request against two limiters, which may be None, and return whether it is within both. Call their `end`
# afterwards in either case.
cdef bint begin_in_both(RateLimiter user, RateLimiter address, bint is_paid) noexcept
