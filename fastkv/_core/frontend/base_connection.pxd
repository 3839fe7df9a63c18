# A TCP connection that answers leave by. See backup_stream.pyx.

from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.rate_limit cimport RateLimiter
from fastkv._core.frontend.replies cimport Sink


cdef class BaseConnection(Sink):
    cdef WriteBuffer out
    cdef object transport
    cdef int fd
    cdef bint direct                # the socket takes what is sent as it stands: nothing encrypts it
    cdef bint queued                # the transport holds bytes that the kernel has not taken
    cdef bint reading
    cdef bint output_full                  # the transport holds more than `output_limit_bytes`
    cdef Py_ssize_t output_limit_bytes
    cdef object timer               # of `_check_output`, while the transport holds bytes
    cdef uint64_t queued_bytes      # all that was ever passed to the transport
    cdef uint64_t drained_bytes     # how much of that it had sent at the last check
    cdef int stalled_checks         # consecutive checks at which it had sent nothing more
    cdef RateLimiter user_limiter             # what the caller may ask for; None for all they like
    cdef RateLimiter address_limiter          # likewise for the address that the connection comes from
    cdef bint limited               # whether there is one of them
    cdef uint32_t in_flight         # requests that they count and that are not answered

    cdef int set_limiters(self, caller, RateLimiter address) except -1
    # One more request, where the connection is `limited`. False if it is too much: it has to be answered nevertheless.
    cdef bint begin_request(self) except -1
    cdef int end_request(self) except -1
    cdef int open(self, transport) except -1
    cdef int forget_transport(self) except -1
    # How much is answered that the kernel has not taken yet.
    cdef Py_ssize_t unread_bytes(self) except -1
    # Whether reads must be refused, with `extra_bytes` of replies held elsewhere (negative for a higher threshold).
    cdef bint is_congested(self, Py_ssize_t extra_bytes) except -1
    cdef int send(self) except -1
    # Passes bytes to the transport without copying them. `out` must be empty or be cleared by the caller.
    cdef int enqueue(self, bytes data) except -1
    # Called once a second while the client reads nothing. Returns whether that second counts towards the timeout.
    cdef bint on_stall(self) except -1
    cdef int set_reading(self, bint reading) except -1
