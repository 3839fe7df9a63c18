"""The output side of a TCP connection: replies accumulate in `out` and are sent with one `send` per flush.

They are written directly to the socket while the transport has nothing queued, and through the transport if the
kernel's buffer is full or the connection uses TLS.

A client that reads nothing for `output_timeout_s` is disconnected if its unread replies exceed the output limit, or if
the connection is closing. The transport would otherwise wait for it forever.
"""

import gc
import logging
from asyncio import get_running_loop
from time import monotonic

from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport int64_t, uint64_t, uint8_t
from libc.string cimport memset
from posix.uio cimport iovec

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.rate_limit cimport RateLimiter, begin_in_both
from fastkv._core.frontend.replies cimport Outbox, Sink

cdef extern from "<sys/socket.h>" nogil:
    struct msghdr:
        iovec* msg_iov
        size_t msg_iovlen
    ssize_t c_send "send"(int fd, const void* data, size_t nbytes, int flags)
    ssize_t sendmsg(int fd, const msghdr* message, int flags)
    int MSG_DONTWAIT
    int MSG_NOSIGNAL

log = logging.getLogger(__name__)

STALL_CHECK_S = 1.0

# Short requests can have long replies, so one socket read can request gigabytes. Reads are rejected once this multiple
# of `output_limit_bytes` is unread.
cdef Py_ssize_t UNREAD_FACTOR = 4


cdef class BaseConnection(Sink):
    """Base class of binary and Redis connections. A subclass parses requests and writes its replies to `out`."""

    def __init__(self, Outbox outbox not None, Py_ssize_t output_limit_bytes, double output_timeout_s):
        Sink.__init__(self, outbox)
        self.out = WriteBuffer()
        self.transport = None
        self.fd = -1
        self.direct = True
        self.queued = self.output_full = False
        self.reading = True
        self.output_limit_bytes = output_limit_bytes
        self.output_timeout_s = output_timeout_s
        self.limited = False
        self.in_flight = 0

    cdef int open(self, transport) except -1:
        """Attach the transport."""
        self.transport = transport
        self.opened_s = self.active_s = int(monotonic())
        self.fd = transport.get_extra_info("socket").fileno()
        self.direct = transport.get_extra_info("ssl_object") is None
        self.tcp_transport = None if self.direct else find_tcp_transport(transport)
        transport.set_write_buffer_limits(high=self.output_limit_bytes, low=self.output_limit_bytes // 4)
        return 0

    cdef int forget_transport(self) except -1:
        """Drop the transport after it was closed or passed to another protocol."""
        self.transport = self.tcp_transport = None
        self.fd = -1
        self.out.clear()
        self.out.trim()
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None
        while self.in_flight:
            self.end_request()
        return 0

    cpdef int set_limiters(self, caller, RateLimiter address) except -1:
        """Count subsequent requests against the limits of the caller and the address."""
        while self.in_flight:
            self.end_request()
        self.user_limiter, self.address_limiter = None if caller is None else caller.rate_limiter, address
        self.limited = self.user_limiter is not None or address is not None
        return 0

    cdef bint begin_request(self) except -1:
        cdef bint is_paid = self.pacer is not None and self.pacer.is_paid
        if is_paid:
            self.pacer.is_paid = False
        self.in_flight += 1
        return begin_in_both(self.user_limiter, self.address_limiter, is_paid)

    cdef int end_request(self) except -1:
        if self.in_flight:
            self.in_flight -= 1
            if self.user_limiter is not None:
                self.user_limiter.end()
            if self.address_limiter is not None:
                self.address_limiter.end()
        return 0

    @property
    def ssl_object(self):
        """The connection's `ssl.SSLObject`, or None without TLS."""
        return self.get_extra_info("ssl_object")

    def get_extra_info(self, name):
        """Return the transport's `get_extra_info(name)`, or None once the connection is closed."""
        return None if self.transport is None else self.transport.get_extra_info(name)

    @property
    def unread(self):
        """The number of reply bytes that the kernel has not accepted yet."""
        return self.unread_bytes()

    @property
    def buffered_bytes(self):
        """The memory for unsent replies and for input that has not been handled."""
        if self.transport is None or self.transport.is_closing() and not self.held_bytes():
            return 0
        return self.out.length + self.held_bytes() + self._input_bytes()

    def _input_bytes(self):
        return 0

    @property
    def memory_bytes(self):
        """`buffered_bytes`, and the rest of the connection's buffers, including their unused parts."""
        return self.buffered_bytes + self.out.capacity - self.out.length + self._other_bytes()

    def _other_bytes(self):
        return 0

    def trim_buffers(self):
        """Free the buffers that are kept only for later requests."""
        self.out.trim()

    @property
    def congested(self):
        """Whether reads must be rejected because too many replies are unread."""
        return self.is_congested(0)

    cdef bint is_congested(self, Py_ssize_t extra_bytes) except -1:
        return self.transport is not None and (
            self.unread_bytes() + extra_bytes > UNREAD_FACTOR * self.output_limit_bytes)

    cdef Py_ssize_t unread_bytes(self) except -1:
        cdef Py_ssize_t nbytes = self.out.length
        if self.queued:
            nbytes += <Py_ssize_t>self.transport.get_write_buffer_size()
        return nbytes

    cdef Py_ssize_t held_bytes(self) except -1:
        cdef Py_ssize_t nbytes = self.transport.get_write_buffer_size()
        if self.tcp_transport is not None:
            nbytes += <Py_ssize_t>self.tcp_transport.get_write_buffer_size()
        return nbytes

    cdef int flush(self) except -1:
        return self.send()

    cdef int send(self) except -1:
        """Send the buffered replies."""
        return self.send_with(NULL, 0)

    cdef int send_with(self, const uint8_t* more, Py_ssize_t more_bytes) except -1:
        cdef ssize_t sent = 0
        if self.transport is None or not (self.out.length or more_bytes):
            return 0
        if self.queued and self.transport.get_write_buffer_size() == 0:
            self.queued = False
        if self.direct and not self.queued:
            sent = send_both(self.fd, self.out, more, more_bytes)
            if sent < 0:
                if errno != EAGAIN and errno != EINTR:
                    self.out.clear()
                    self.transport.abort()      # connection_lost follows
                    return 0
                sent = 0
        if sent < self.out.length:
            self.enqueue((<char*>self.out.data)[sent:self.out.length])
        sent = max(0, sent - self.out.length)
        self.out.clear()
        if sent < more_bytes:
            self.enqueue((<const char*>more)[sent:more_bytes])
        return 0

    cdef int enqueue(self, bytes data) except -1:
        if self.transport.is_closing():
            return 0
        self.queued = True
        self.queued_bytes += len(data)
        self.transport.write(data)
        # A TLS transport has usually passed everything on already. Check now, to avoid querying it for each reply.
        self.queued = self.direct or self.transport.get_write_buffer_size() != 0
        if self.timer is None and (self.queued or self.held_bytes()):
            self.timer = get_running_loop().call_later(STALL_CHECK_S, self._check_output)
        return 0

    def _check_output(self):
        """Disconnect a client that has stopped reading."""
        cdef Py_ssize_t held_bytes = self.held_bytes()
        cdef uint64_t drained_bytes = self.queued_bytes - held_bytes
        cdef bint progress = <int64_t>(drained_bytes - self.drained_bytes) > 0      # TLS overhead can make it negative
        cdef bint closing = self.transport.is_closing() or (self.tcp_transport or self.transport).is_closing()
        self.drained_bytes = drained_bytes
        self.timer = get_running_loop().call_later(STALL_CHECK_S, self._check_output) if held_bytes else None
        if progress or not (self.output_full or held_bytes > self.output_limit_bytes or closing):
            self.stalled_checks = 0
        elif self.on_stall():
            self.stalled_checks += 1
            if self.stalled_checks * STALL_CHECK_S >= self.output_timeout_s:
                log.warning(
                    "disconnecting the client at %s: it has read none of %d bytes for %g s",
                    self.get_extra_info("peername"), held_bytes, self.output_timeout_s)
                self.abort()

    cdef bint on_stall(self) except -1:
        return True

    def abort(self):
        """Close immediately and discard unsent replies."""
        if self.transport is not None:
            self.transport.abort()

    cdef int set_reading(self, bint reading) except -1:
        if self.transport is None or reading == self.reading:
            return 0
        self.reading = reading
        if reading:
            self.transport.resume_reading()
        else:
            self.transport.pause_reading()
        return 0


cdef inline ssize_t send_both(int fd, WriteBuffer out, const uint8_t* more, Py_ssize_t more_bytes) noexcept:
    cdef iovec[2] parts
    cdef msghdr message
    if not more_bytes:
        return c_send(fd, out.data, out.length, MSG_DONTWAIT | MSG_NOSIGNAL)
    parts[0], parts[1] = iovec(out.data, out.length), iovec(<void*>more, more_bytes)
    memset(&message, 0, sizeof(message))
    message.msg_iov, message.msg_iovlen = parts, 2
    return sendmsg(fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL)


def send_directly(transport, int fd, bytes data not None):
    """Write to the socket of a plaintext transport that has nothing queued, and pass only the rest to the transport.

    The transport would not write before the end of the event loop's iteration. It also reports any error. Returns
    whether it still has nothing queued.
    """
    if transport.is_closing():      # the descriptor may belong to another socket by now
        return False
    cdef ssize_t sent = max(0, c_send(fd, <const char*>data, len(data), MSG_DONTWAIT | MSG_NOSIGNAL))
    if sent < len(data):
        transport.write(data[sent:])
    return sent == len(data)


cdef object find_tcp_transport(transport):
    """Return the TCP transport below one of uvloop's TLS transports, or None for another event loop.

    The TLS transport passes on a whole write, however long, and then no longer counts it. uvloop has no accessor for
    the TCP transport, so it is looked up among the objects that the TLS protocol refers to.
    """
    for each in gc.get_referents(transport.get_extra_info("uvloop.sslproto")):
        if each is not transport and hasattr(each, "get_write_buffer_size"):
            return each
    return None
