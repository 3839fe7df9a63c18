# The output side of a TCP connection. See base_connection.pyx.

from libc.stdint cimport uint32_t, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.rate_limit cimport Pacer, RateLimiter
from fastkv._core.frontend.replies cimport Sink

cdef enum:
    LONG_REPLY_BYTES = 32 << 10         # to copy a longer reply into `out` costs more than a system call of its own


cdef class BaseConnection(Sink):
    cdef WriteBuffer out
    cdef object transport
    cdef object tcp_transport           # the transport below a TLS transport; None without TLS
    cdef int fd
    cdef bint direct                    # no TLS, so replies can be written directly to the socket
    cdef bint queued                    # the transport holds bytes that the kernel has not accepted
    cdef bint reading
    cdef bint output_full               # the transport holds more than `output_limit_bytes`
    cdef Py_ssize_t output_limit_bytes
    cdef double output_timeout_s
    cdef object timer                   # runs `_check_output` while the transport holds bytes
    cdef uint64_t queued_bytes          # total passed to the transport
    cdef uint64_t drained_bytes         # how many of those bytes were sent at the last check
    cdef int stalled_checks             # consecutive checks without progress
    cdef RateLimiter user_limiter       # None if the user is not limited
    cdef RateLimiter address_limiter    # None if the client's address is not limited
    cdef Pacer pacer                    # None unless a request may wait for the limiters
    cdef bint limited                   # at least one limiter is set
    cdef uint32_t in_flight             # requests counted by the limiters and not yet answered
    cdef readonly uint32_t opened_s     # on the monotonic clock
    cdef readonly uint32_t active_s     # when the last input arrived

    cpdef int set_limiters(self, caller, RateLimiter address) except -1
    # Count a request on a `limited` connection. Returns False if it exceeds a limit; it must be answered either way.
    cdef bint begin_request(self) except -1
    cdef int end_request(self) except -1
    cdef int open(self, transport) except -1
    cdef int forget_transport(self) except -1
    # Return the number of reply bytes that the kernel has not accepted yet. Like the transport's flow control, this
    # leaves out the one write that `tcp_transport` is sending.
    cdef Py_ssize_t unread_bytes(self) except -1
    # Return the number of bytes that `transport` and `tcp_transport` hold.
    cdef Py_ssize_t held_bytes(self) except -1
    # Return whether reads must be rejected, given `extra_bytes` of replies held elsewhere (negative for a higher
    # threshold).
    cdef bint is_congested(self, Py_ssize_t extra_bytes) except -1
    cdef int send(self) except -1
    # Send the buffered replies, and then more bytes from where they are. Only what the kernel leaves is copied.
    cdef int send_with(self, const uint8_t* more, Py_ssize_t more_bytes) except -1
    # Pass bytes to the transport without copying them. `out` must be empty or be cleared by the caller.
    cdef int enqueue(self, bytes data) except -1
    # Called once a second while the client reads nothing. Returns whether that second counts towards the timeout.
    cdef bint on_stall(self) except -1
    cdef int set_reading(self, bint reading) except -1
