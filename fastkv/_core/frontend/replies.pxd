# Reply delivery: sinks, the waiters of a batch, and the outbox of sinks with pending output. See replies.pyx.

from cpython.object cimport PyObject
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.frontend.acl cimport Grants
from fastkv._core.frontend.request_metrics cimport RequestStats
from fastkv._core.internal_key cimport Key
from fastkv._core.state.shards.slots cimport Slots


cdef class Outbox:
    cdef list dirty
    cdef readonly RequestStats stats           # for the compiled connections; HTTP keeps its own counts

    cdef int mark(self, Sink sink) except -1


cdef class Sink:
    cdef Outbox outbox
    cdef RequestStats stats         # shared with the outbox
    cdef bint marked
    cdef readonly object caller     # the principal, as defined by the service layer
    cdef Grants grants              # the principal's key permissions; None if unrestricted

    # Accept the reply to a request that arrived at `received_us`. The payload is `head` followed by `body`; either may
    # be empty (NULL, 0).
    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1
    # Send the replies written since the last flush.
    cdef int flush(self) except -1
    cdef int mark_dirty(self) except -1
    cdef int set_principal(self, caller) except -1


cdef class CallbackSink(Sink):
    cdef dict callbacks
    cdef list replies
    cdef uint64_t last_id
    cdef object on_error


# A request that awaits its reply. `received_us` is on the clock of `RequestStats`. `sink` is an owned reference.
cdef struct Waiter:
    PyObject* sink
    uint64_t request_id
    uint32_t received_us
    uint8_t opcode


cdef class Waiters:
    cdef Waiter* items
    cdef Py_ssize_t count
    cdef Py_ssize_t capacity
    cdef object entries             # the EntryBatch of these writes once it is closed, otherwise None

    cdef int add(self, Sink sink, uint64_t request_id, uint8_t opcode, uint32_t received_us) except -1
    # Return the message for the error that waiter `index` got when its command was applied.
    cdef bytes error_message(self, Py_ssize_t index, uint16_t status)
    # Read the clock before a batch of replies is written.
    cdef void update_clock(self) noexcept


# Return the message for the payload of a failed command; empty unless it names an exceeded limit.
cdef bytes describe_refusal(const uint8_t* payload, Py_ssize_t nbytes)
# Reply to a GET and return True, unless the shard serves this user key.
cdef bint refuse_foreign(Slots slots, Key key, Sink sink, uint64_t request_id, uint32_t received_us) except -1
