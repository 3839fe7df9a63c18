# Calls and their handlers, independent of the transport. See call.pyx.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.frontend.rate_limit cimport RateLimiter
from fastkv._core.frontend.replies cimport Outbox, Sink
from fastkv._core.frontend.request_metrics cimport RequestStats, SlowKey


cpdef enum Code:                    # gRPC's status codes
    GRPC_OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    GRPC_PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    GRPC_UNAUTHENTICATED = 16


cdef class Endpoint:
    cdef readonly Ingress ingress
    cdef readonly Outbox outbox
    cdef readonly RequestStats stats    # by handler number and gRPC code
    cdef public dict handlers           # by path, such as b"/etcdserverpb.KV/Range"
    cdef public object error_of         # error_of(status, message) returns the (code, text) for a fastkv status
    cdef public object hold             # unless None, hold(call, message) returns True if it has taken the message
    cdef public uint64_t cluster_id     # the fields of every response header
    cdef public uint64_t member_id
    cdef public uint64_t term
    cdef public bint has_leader
    cdef public uint64_t answered_revision  # the highest in any response; a follower may not have applied it yet
    cdef public Py_ssize_t message_limit_bytes
    cdef public uint64_t received_bytes     # on all HTTP/2 connections
    cdef public uint64_t sent_bytes
    cdef public Py_ssize_t buffered_bytes   # of requests that are not dispatched yet, on all connections


cdef class Handler:
    cdef public uint8_t number          # identifies the method in `Endpoint.stats`; 0 for all unknown methods
    cdef public bint streams_requests
    cdef public bint streams_responses
    cdef public bint is_public          # it can be called without authentication
    cdef public bint is_timed           # the slow log covers it
    cdef public bint has_key            # as the first field of its request

    # Handle a request message, which is valid only until this returns.
    cdef int receive(self, Call call, const uint8_t* message, Py_ssize_t nbytes) except -1
    # Handle the node's reply to a request whose sink was `call`; see `Sink.write_reply`. This may run during an apply.
    cdef int on_reply(
        self, Call call, uint64_t request_id, uint16_t status, uint8_t flags, const uint8_t* head,
        Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1


cdef class Call(Sink):
    cdef readonly Endpoint endpoint
    cdef readonly Handler handler
    cdef public object state            # for the handler
    cdef public object on_close         # called once if the call ends for any reason
    cdef public object on_half_close    # called once the client has sent its last message
    cdef public object on_drained       # called once, when all messages so far have been sent
    cdef public bint requires_leader    # the client sent `hasleader: true`
    cdef public bint has_waited         # for another client, so it is counted but not timed
    cdef readonly bint is_finished
    cdef uint32_t received_us
    cdef SlowKey key
    cdef RateLimiter user_limiter       # each is None unless it counts this call as in flight
    cdef RateLimiter address_limiter

    cdef int start(self, Endpoint endpoint, Handler handler) except -1
    cpdef bint admit(self, caller, RateLimiter address) except -1
    # Pass a message to the handler. An exception from the handler fails the call.
    cdef int dispatch(self, const uint8_t* message, Py_ssize_t nbytes) except -1
    # Like `send` and `finish`, but they do not wake the node, so use them only while it is running.
    cdef int send_message(self, bytes message) except -1
    cdef int finish_with(self, int code, str text) except -1
    cdef int release(self, int code) except -1
    cdef int release_limiters(self) except -1
    # The transport's part of `send_message` and `finish_with`.
    cpdef int write_message(self, bytes message) except -1
    cpdef int write_status(self, int code, str text) except -1
    cpdef Py_ssize_t unsent_bytes(self) except -1
