"""Decides whether a client has received the elements that were popped for it (docs/adr/0151).

RESP has no acknowledgement. The copy of a pop is released once the kernel has accepted the reply, and then

* the client has begun a new request that pops again, or writes to the same key;
* the connection has ended, unless the client's machine had not acknowledged the reply; or
* a second has passed in which the client's machine had acknowledged everything.

Other commands release nothing, because a worker may need several before it has registered its job.
A release travels in the next batch of commands. `node/redis/pop_recovery.py` sends all that remains.
"""

cimport cython
from libc.stdint cimport uint16_t, uint32_t, uint64_t, uint8_t
from libc.string cimport memmove
from posix.ioctl cimport ioctl

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport Status
from fastkv._core.cursor cimport load_u64, store_u64
from fastkv._core.frontend.replies cimport Outbox, Sink
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.helpers.glob cimport matches
from fastkv._core.redis.encoding.requests cimport (
    Client, CommandBatch, RECORD_COMMAND, TICKETS_PER_GROUP, write_borrowed,
)
from fastkv._core.redis.encoding.slices cimport are_equal, borrow
from fastkv._core.redis.staging.workspace cimport Pages

from fastkv._core.redis.leader import pop_copies

cdef extern from "<linux/sockios.h>":
    int SIOCOUTQ, SIOCOUTQNSD

POLL_S = 0.1
DELIVERED_POLLS = 10

cdef enum:
    SET_BYTES = 16
    MERGED_SETS = 8                 # the latest sets, among which a new one looks for its group
    STALLED_POLLS = 3               # longer than TCP delays an acknowledgement
    LINGERING_POLLS = 10            # stalled ones, after which a client that has closed its side will not answer

cdef Pages UNLIMITED = Pages()
cdef bytes RELEASE_NAME = pop_copies.RELEASE
cdef Py_ssize_t MAX_RELEASE_BYTES = pop_copies.MAX_TICKET_BYTES


cdef inline uint64_t mask_of(uint64_t ticket) noexcept:
    return <uint64_t>1 << ticket % TICKETS_PER_GROUP


@cython.final
cdef class TicketSets(WriteBuffer):
    """Tickets in the form in which `leader/pop_copies.pyx` takes them."""

    cpdef int add_set(self, uint64_t group, uint64_t mask) except -1:
        """Add some tickets of a group."""
        cdef Py_ssize_t at
        for at in range(max(0, self.length - MERGED_SETS * SET_BYTES), self.length, SET_BYTES):
            if load_u64(self.data + at) == group:
                store_u64(self.data + at + 8, load_u64(self.data + at + 8) | mask)
                return 0
        self.put_u64(group)
        return self.put_u64(mask)

    cpdef int add(self, uint64_t ticket) except -1:
        """Add one ticket."""
        return self.add_set(ticket // TICKETS_PER_GROUP, mask_of(ticket))


@cython.final
cdef class PopTickets:
    """Issues the tickets of one process, and collects those whose fate is known. A route has one only to collect."""

    def __cinit__(self):
        self.released, self.returned, self.cancelled = TicketSets(), TicketSets(), TicketSets()
        self.next_ticket = TICKETS_PER_GROUP        # 0 stands for no ticket

    cpdef uint64_t issue(self, bint is_old=False) noexcept:
        """Return a new ticket. It `is_old` while the cluster's protocol version has no RECORD_TICKET."""
        if is_old:
            self.first_new_group = self.next_ticket // TICKETS_PER_GROUP + 1
        else:
            self.next_ticket = max(self.next_ticket, self.first_new_group * TICKETS_PER_GROUP)
        self.next_ticket += 1
        return self.next_ticket - 1

    cpdef void end_group(self) noexcept:
        """Start a new group."""
        self.next_ticket = (self.next_ticket + TICKETS_PER_GROUP - 1) // TICKETS_PER_GROUP * TICKETS_PER_GROUP

    cdef bint is_old(self, uint64_t ticket) noexcept:
        return ticket // TICKETS_PER_GROUP < self.first_new_group


@cython.final
cdef class Releaser(Sink):
    """Lets releases travel with the commands of clients, so that they need no entry of their own."""

    def __init__(self, Outbox outbox not None, PopTickets tickets not None):
        Sink.__init__(self, outbox)
        self.tickets, self.arguments, self.in_flight = tickets, Arguments(), {}

    cdef int add_to(self, CommandBatch batch) except -1:
        cdef TicketSets released = self.tickets.released
        cdef Client client = Client(0, NULL, 0, 0, 2, 0, NULL)
        cdef uint8_t[8] holder
        cdef Py_ssize_t at
        cdef Key sets
        for at in range(0, released.length, SET_BYTES):
            if load_u64(released.data + at) < self.tickets.first_new_group:
                return 0
        store_u64(holder, self.tickets.holder)
        while released.length:
            sets.nbytes = min(released.length, MAX_RELEASE_BYTES)
            released.length -= sets.nbytes
            sets.at = released.data + released.length
            self.last_id += 1
            self.in_flight[self.last_id] = key_bytes(sets)
            self.arguments.clear()
            self.arguments.add(borrow(RELEASE_NAME))
            self.arguments.add(Key(&holder[0], 8))
            self.arguments.add(sets)
            batch.begin(self, self.last_id, None, &client, self.stats.counts.now_us)
            batch.requests.put_u8(RECORD_COMMAND)
            write_borrowed(batch.requests, self.arguments)
        return 0

    cdef int write_reply(
        self, uint64_t request_id, uint8_t opcode, uint16_t status, uint8_t flags, uint32_t received_us,
        const uint8_t* head, Py_ssize_t head_bytes, const uint8_t* body, Py_ssize_t body_bytes,
    ) except -1:
        cdef bytes sets = self.in_flight.pop(request_id)
        if status != Status.OK:
            self.tickets.released.put(sets, len(sets))
            self.has_failed = True
        return 0


cdef inline Delivery* delivery(Deliveries deliveries, Py_ssize_t index) noexcept:
    return <Delivery*>deliveries.pending.data + index


@cython.final
cdef class Deliveries:
    """The replies of one connection whose elements the cluster still keeps. See pop_tickets.pxd for the methods."""

    def __cinit__(self):
        self.pending, self.homes, self.key = WriteBuffer(), [], b""

    cdef int add(self, PopTickets home, uint64_t ticket) except -1:
        if self.count > self.written and delivery(self, self.count - 1).group == ticket // TICKETS_PER_GROUP and (
                self.homes[self.count - 1] is home):
            delivery(self, self.count - 1).mask |= mask_of(ticket)
        else:
            (<Delivery*>self.pending.extend(sizeof(Delivery)))[0] = Delivery(
                ticket // TICKETS_PER_GROUP, mask_of(ticket), 0)
            self.homes.append(home)
            self.count += 1
        return 0

    cdef void note_written(self) noexcept:
        while self.written < self.count:
            delivery(self, self.written).written_at = self.polls
            self.written += 1

    cdef int release(self, Py_ssize_t count) except -1:
        cdef Py_ssize_t i
        for i in range(count):
            (<PopTickets>self.homes[i]).released.add_set(delivery(self, i).group, delivery(self, i).mask)
        del self.homes[:count]
        self.count, self.written = self.count - count, self.written - count
        self.received = max(0, self.received - count)
        self.pending.length = self.count * sizeof(Delivery)
        if count and self.count:
            memmove(delivery(self, 0), delivery(self, count), self.pending.length)
        return 0

    cdef int poll(self, int fd) except -1:
        cdef Py_ssize_t count = 0
        cdef int queued_bytes = 0, unsent_bytes = 0
        for home in self.homes:
            (<PopTickets>home).is_held = True
        if self.written and not self.has_input and ioctl(fd, SIOCOUTQ, &queued_bytes) < 0:
            return 0                # the socket is closed, so `end` follows
        self.has_input = False
        if queued_bytes:
            # A client that merely reads slowly acknowledges all that is sent.
            if ioctl(fd, SIOCOUTQNSD, &unsent_bytes) == 0 and unsent_bytes < queued_bytes == self.queued_bytes:
                self.stalled_polls += 1
            else:
                self.stalled_polls, self.queued_bytes = 0, queued_bytes
            return 0
        self.polls, self.stalled_polls, self.queued_bytes = self.polls + 1, 0, 0
        while count < self.written and self.polls - delivery(self, count).written_at > DELIVERED_POLLS:
            count += 1
        return self.release(count)

    cdef bint must_linger(self, int fd, double timeout_s) except -1:
        cdef int queued_bytes = 0
        self.release(self.received)
        if self.count and self.written == self.count and ioctl(fd, SIOCOUTQ, &queued_bytes) == 0 and not queued_bytes:
            self.release(self.count)
        self.lingering_polls += 1
        return self.count and self.stalled_polls <= LINGERING_POLLS and self.lingering_polls * POLL_S < timeout_s

    cdef int end(self) except -1:
        cdef bint is_doubtful = self.is_lingering or self.stalled_polls >= STALLED_POLLS and not self.has_input
        cdef Py_ssize_t i
        self.release(self.received if is_doubtful else self.written)
        for i in range(self.count):
            (<PopTickets>self.homes[i]).returned.add_set(delivery(self, i).group, delivery(self, i).mask)
        self.homes.clear()
        self.count = self.written = self.received = 0
        self.pending.clear()
        return 0

    cdef int set_key(self, Key key, list semaphores) except -1:
        if are_equal(key, borrow(self.key)):
            return 0
        self.key, self.is_semaphore = key_bytes(key), False
        for pattern in semaphores:
            self.is_semaphore |= matches(UNLIMITED, pattern, borrow(self.key))
        return 0
