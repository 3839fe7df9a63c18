# How much one user, or one address, may ask of this node. See rate_limit.pyx.

from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.frontend.request_metrics cimport RequestStats


cdef class RateLimiter:
    cdef RequestStats stats                    # whose clock counts
    cdef uint64_t per_s                 # 0: as many as they like
    cdef uint64_t tokens                # what may be asked now, in millionths of a request
    cdef uint32_t refilled_us           # up to when it has grown, by the tally's clock
    cdef uint32_t max_in_flight        # 0: as many as they like
    cdef readonly uint32_t in_flight
    cdef readonly uint64_t refused

    # One more request. Answers whether it is within what may be asked; if not, it has to be refused, and then `end`ed.
    cdef bint begin(self) noexcept
    # A request has its answer.
    cdef void end(self) noexcept
    cdef void refill(self) noexcept
