"""Remote procedure calls and their handlers, independent of the transport.

A `Handler` implements one method, and exchanges encoded protobuf messages with a `Call`. gRPC and the JSON gateway each
subclass `Call`, so every method has one implementation. A call is also a `Sink`: a compiled handler submits requests
directly to the ingress, where they join the same batches as all other requests.
"""

import logging

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.codes cimport Status
from fastkv._core.cursor cimport Cursor, cursor_init
from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.frontend.rate_limit cimport RateLimiter, begin_in_both
from fastkv._core.frontend.replies cimport Outbox, Sink
from fastkv._core.frontend.request_metrics cimport RequestStats, STATUSES, keep_key, read_clock, record_reply
from fastkv._core.grpc.protobuf cimport Field, is_bytes, read_field

log = logging.getLogger(__name__)


cdef class Endpoint:
    """What all calls of one node share."""

    def __init__(self, Ingress ingress not None, Outbox outbox not None, error_of, *, Py_ssize_t message_limit_bytes):
        self.ingress, self.outbox, self.error_of = ingress, outbox, error_of
        self.message_limit_bytes = message_limit_bytes
        self.stats = RequestStats()
        self.handlers = {}

    def wake(self):
        """Make the node run, for work that neither a request nor a response has announced."""
        self.ingress.wake()


cdef class Handler:
    """One method. A Python subclass implements `on_message(call, message)`, and a compiled one `receive`."""

    cdef int receive(self, Call call, const uint8_t* message, Py_ssize_t nbytes) except -1:
        self.on_message(call, (<const char*>message)[:nbytes])
        return 0

    cdef int on_reply(
        self, Call call, uint64_t request_id, uint16_t status, uint8_t flags, const uint8_t* head,
        Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        raise NotImplementedError(type(self).__name__)


cdef class Call(Sink):
    """One call. Sending on a call that has finished, or that its client has cancelled, does nothing."""

    def __init__(self, Endpoint endpoint not None, Handler handler not None):
        self.start(endpoint, handler)

    cdef int start(self, Endpoint endpoint, Handler handler) except -1:
        self.endpoint, self.handler = endpoint, handler
        self.outbox, self.stats = endpoint.outbox, endpoint.stats
        read_clock(&self.stats.counts)
        self.received_us = self.stats.counts.now_us
        return 0

    cpdef bint admit(self, caller, RateLimiter address) except -1:
        """Set the caller and count the call against the rate limits. Fail it and return False if it exceeds one."""
        self.set_principal(caller)
        if self.is_finished:
            return False
        if address is None and caller.rate_limiter is None:
            return True
        read_clock(&self.outbox.stats.counts)       # the limiters' clock
        self.user_limiter, self.address_limiter = caller.rate_limiter, address
        cdef bint allowed = begin_in_both(self.user_limiter, address, False)
        if not allowed:
            self.fail(Status.OVERLOADED)
        elif self.handler.streams_responses:        # a stream stays open, so it does not count as in flight
            self.release_limiters()
        return allowed

    def receive(self, bytes message not None):
        """Pass a request message to the handler. The call must have been admitted."""
        self.dispatch(<const uint8_t*><char*>message, len(message))

    cdef int dispatch(self, const uint8_t* message, Py_ssize_t nbytes) except -1:
        cdef Cursor cursor
        cdef Field field
        if self.caller is None:
            raise AssertionError("the call has not been admitted")
        cursor_init(&cursor, message, nbytes)
        if self.handler.has_key and read_field(&cursor, &field) > 0 and is_bytes(&field, 1):
            keep_key(&self.key, field.at, field.nbytes)
        # A stream outlasts a brief election; its handler ends it if there is no leader for longer.
        if self.requires_leader and not self.endpoint.has_leader and not self.handler.streams_responses:
            self.fail(Status.NO_LEADER)
        if self.is_finished:
            return 0
        if self.endpoint.hold is not None and self.endpoint.hold(self, (<const char*>message)[:nbytes]):
            return 0
        try:
            self.handler.receive(self, message, nbytes)
        except Exception:
            log.exception("an etcd request failed unexpectedly")
            self.finish(Code.INTERNAL, "fastkv: internal error; the node's log has the details")
        return 0

    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        if self.is_finished:
            return 0
        return self.handler.on_reply(self, request_id, status, flags, head, head_bytes, body, body_bytes)

    # -- responses -----------------------------------------------------------------------------------------------------

    cdef int send_message(self, bytes message) except -1:
        return 0 if self.is_finished else self.write_message(message)

    cdef int finish_with(self, int code, str text) except -1:
        if self.is_finished:
            return 0
        self.write_status(code, text)
        return self.release(code)

    cdef int release(self, int code) except -1:
        """Mark the call as finished, and drop the callbacks, which usually refer to it."""
        on_close = self.on_close
        self.is_finished = True
        self.state = self.on_close = self.on_half_close = self.on_drained = None
        self.release_limiters()
        record_call(self, <uint16_t>code)
        if on_close is not None:
            on_close()
        return 0

    cdef int release_limiters(self) except -1:
        if self.user_limiter is not None:
            self.user_limiter.end()
        if self.address_limiter is not None:
            self.address_limiter.end()
        self.user_limiter = self.address_limiter = None
        return 0

    def send(self, bytes message not None):
        """Send one response message."""
        self.send_message(message)
        self.endpoint.ingress.wake()        # the node flushes all responses together

    def finish(self, int code=Code.GRPC_OK, str text not None=""):
        """End the call with a status."""
        self.finish_with(code, text)
        self.endpoint.ingress.wake()

    def respond(self, bytes message not None):
        """Send the only response message, and end the call."""
        self.send_message(message)
        self.finish()

    @property
    def sends_parts(self):
        """Whether a message can be sent in parts."""
        return False

    def begin_message(self, uint32_t nbytes):
        """Announce a message of this size. `send_part` must then send exactly that much, unless the call fails."""
        raise NotImplementedError(type(self).__name__)

    def send_part(self, bytes part not None):
        """Send the next bytes of the message that has begun."""
        raise NotImplementedError(type(self).__name__)

    def fail(self, int status, bytes message not None=b""):
        """End the call with the etcd error for a fastkv status and its message."""
        self.finish(*self.endpoint.error_of(status, message))

    def abandon(self):
        """End the call without a response, because the client has cancelled it or disconnected."""
        if not self.is_finished:
            self.release(Code.CANCELLED)

    @property
    def congested(self):
        """Whether reads must be rejected because the client has too many unread responses."""
        return False

    @property
    def overflowing(self):
        """Whether the client has so many unread responses that even the large results of writes must be dropped."""
        return False

    # -- the transport's part ------------------------------------------------------------------------------------------

    cpdef int write_message(self, bytes message) except -1:
        """Queue a message for the client."""
        raise NotImplementedError(type(self).__name__)

    cpdef int write_status(self, int code, str text) except -1:
        """Queue the end of the call."""
        raise NotImplementedError(type(self).__name__)

    cpdef Py_ssize_t unsent_bytes(self) except -1:
        """Return the size of the queued messages."""
        raise NotImplementedError(type(self).__name__)


cdef int record_call(Call call, uint16_t code) except -1:
    """Pass a call that has ended to the metrics and the slow log."""
    cdef RequestStats stats = call.stats
    if call.has_waited:
        stats.counts.replies[call.handler.number][min(code, STATUSES - 1)] += 1
        return 0
    read_clock(&stats.counts)
    cdef uint32_t took_us = record_reply(&stats.counts, call.handler.number, code, call.received_us)
    if call.handler.is_timed and stats.slow.admits(took_us, stats.counts.now_us):
        stats.slow.on_slow(call, call.key.data[:call.key.nbytes], took_us)
    return 0
