# The rate and concurrency limit of one user or address. See rate_limit.pyx.

from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.frontend.request_metrics cimport RequestStats


cdef class RateLimiter:
    cdef RequestStats stats         # supplies the clock
    cdef uint64_t per_s             # 0: unlimited
    cdef uint64_t tokens            # in millionths of a request
    cdef uint32_t refilled_us       # time of the last refill
    cdef uint32_t max_in_flight     # 0: unlimited
    cdef readonly uint32_t in_flight
    cdef readonly uint64_t refused

    # Count a request and return whether it is within the limits. Call `end` afterwards in either case.
    cdef bint begin(self) noexcept
    # Record that a request was answered.
    cdef void end(self) noexcept
    cdef void refill(self) noexcept
