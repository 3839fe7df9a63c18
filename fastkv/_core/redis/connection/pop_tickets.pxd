# The tickets of a node's pops, from their issue until the elements are delivered or undeliverable. See pop_tickets.pyx.

cimport cython
from libc.stdint cimport uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.frontend.replies cimport Sink
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.encoding.requests cimport CommandBatch


@cython.final
cdef class TicketSets(WriteBuffer):
    cpdef int add_set(self, uint64_t group, uint64_t mask) except -1
    cpdef int add(self, uint64_t ticket) except -1


@cython.final
cdef class PopTickets:
    cdef public uint64_t holder
    cdef uint64_t next_ticket
    cdef readonly uint64_t first_new_group      # the earlier ones are for `kept_pops.pyx`
    cdef readonly TicketSets released           # their clients have the elements
    cdef readonly TicketSets returned           # their replies cannot be delivered
    cdef readonly TicketSets cancelled          # their requests have no known outcome
    cdef public bint is_held                    # a delivery has been pending since this was cleared

    cpdef uint64_t issue(self, bint is_old=*) noexcept
    # Start a group for the next batch, so that the leader writes each record once.
    cpdef void end_group(self) noexcept
    cdef bint is_old(self, uint64_t ticket) noexcept


@cython.final
cdef class Releaser(Sink):
    cdef PopTickets tickets
    cdef Arguments arguments
    cdef uint64_t last_id
    cdef readonly dict in_flight    # the tickets of each request
    cdef public bint has_failed     # tickets are back in `released`, and no batch may follow to take them

    # Add the released tickets to a batch, before the commands of its members, of which one may have released them.
    cdef int add_to(self, CommandBatch batch) except -1


cdef struct Delivery:
    uint64_t group
    uint64_t mask
    uint32_t written_at             # the connection's `polls` when the kernel accepted the replies


@cython.final
cdef class Deliveries:
    cdef WriteBuffer pending        # an array of Delivery, oldest first
    cdef list homes                 # for each, the `PopTickets` of the shard that keeps the copies
    cdef Py_ssize_t count
    cdef Py_ssize_t written         # the first of them, whose replies the kernel has accepted
    cdef Py_ssize_t received        # the first of those, after which the client has begun another request
    cdef uint32_t polls             # at which the client's machine had acknowledged everything
    cdef uint32_t stalled_polls     # the latest ones, between which it has acknowledged nothing
    cdef int queued_bytes           # in the kernel, at the last poll
    cdef bint has_input             # since the last poll
    cdef bint is_polled
    cdef bint is_lingering          # the connection has sent its last reply, and waits for the acknowledgement
    cdef uint32_t lingering_polls
    cdef bytes key                  # the first key of the latest pop
    cdef bint is_semaphore          # whether that key is excluded from recovery

    # Follow the reply that has just been buffered.
    cdef int add(self, PopTickets home, uint64_t ticket) except -1
    cdef void note_written(self) noexcept
    # Release the first `count` deliveries.
    cdef int release(self, Py_ssize_t count) except -1
    # Advance the time, and release what is old enough. `fd` is the connection's socket.
    cdef int poll(self, int fd) except -1
    # Return whether a connection that is closing must stay open. Release everything if the client has acknowledged it.
    cdef bint must_linger(self, int fd, double timeout_s) except -1
    # Release or return everything, because the connection is gone.
    cdef int end(self) except -1
    # Note the first key of a pop. `semaphores` has glob patterns.
    cdef int set_key(self, Key key, list semaphores) except -1
