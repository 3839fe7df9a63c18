# Where answers go: sinks, the waiters of a batch, and the outbox of sinks with something to send. See replies.pyx.

from cpython.object cimport PyObject
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.frontend.acl cimport Grants
from fastkv._core.frontend.request_metrics cimport RequestStats


cdef class Outbox:
    cdef list dirty
    cdef readonly RequestStats stats           # of what the raw port answers; HTTP counts by itself

    cdef int mark(self, Sink sink) except -1


cdef class Sink:
    cdef Outbox outbox
    cdef RequestStats stats                    # the outbox's
    cdef bint marked
    cdef readonly object caller         # who asks, as the service names callers
    cdef Grants grants                  # the keys that they may touch; None where everybody may touch all

    # Takes one answer, to what was asked at `received_us`: the body is head followed by body, either of which may be empty
    # (NULL, 0).
    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1
    # Sends what has been answered since the last flush.
    cdef int flush(self) except -1
    cdef int mark_dirty(self) except -1
    cdef int set_principal(self, caller) except -1


cdef class CallbackSink(Sink):
    cdef dict callbacks
    cdef list replies
    cdef uint64_t last_id
    cdef object on_error


# One request that waits: who asked, under which id, and when by the tally's clock. The sink is owned (a counted
# reference).
cdef struct Waiter:
    PyObject* sink
    uint64_t request_id
    uint32_t received_us
    uint8_t opcode


cdef class Waiters:
    cdef Waiter* items
    cdef Py_ssize_t count
    cdef Py_ssize_t capacity

    cdef int add(self, Sink sink, uint64_t request_id, uint8_t opcode, uint32_t received_us) except -1
    # The clock is looked at: whoever is answered next is answered now.
    cdef void update_clock(self) noexcept
