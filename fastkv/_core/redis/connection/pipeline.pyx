"""The requests of one connection that have no reply yet.

Batches are not ordered among each other, but the requests in one are. So a pipeline is part of one batch at a time. It
is copied there when the batch closes, which keeps it in one piece however its commands have arrived.

The engine *stops* a pipeline at a command that would block or whose slot has moved, and once its replies are large. The
rest then joins a later batch. A connection therefore need not predict these cases. The pipeline stays stopped while a
command blocks.
"""

cimport cython
from libc.stdint cimport uint16_t, uint32_t, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.cursor cimport Cursor, cursor_init
from fastkv._core.frontend.replies cimport Sink
from fastkv._core.internal_key cimport Key
from fastkv._core.invariant cimport invariant
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.encoding.requests cimport (
    Client, CommandBatch, MAY_BLOCK, Member, RECORD_TICKET, SPANS_SHARDS, TICKET_BYTES, borrow_arguments,
)
from fastkv._core.redis.encoding.slices cimport skip

cdef enum:
    KEEP_ARGUMENTS = 3              # before a pop with an old ticket; see `kept_pops.pyx`

cdef int[5] NEXT_STAGES = [
    1 << <int>JOINED | 1 << <int>STOPPED, 1 << <int>SENT, 1 << <int>STOPPING, 1 << <int>STOPPED, 1 << <int>JOINED]


@cython.final
cdef class Pipeline(Member):
    """An empty pipeline. See pipeline.pxd for the methods."""

    def __cinit__(self):
        self.requests, self.records, self.trailers, self.messages = WriteBuffer(), WriteBuffer(), WriteBuffer(), {}

    cdef int move(self, Stage stage) except -1:
        if self.head != self.end if stage == EMPTY else not NEXT_STAGES[<int>self.stage] & 1 << <int>stage:
            raise AssertionError(f"a pipeline cannot go from {Stage(self.stage).name} to {Stage(stage).name}")
        self.stage, self.batch, self.sink = stage, None, None
        return 0

    cdef int join(self, CommandBatch batch, Sink sink, Client client, bint writes) except -1:
        self.move(JOINED)
        self.batch, self.sink, self.client, self.writes, self.ticks = batch, sink, client, writes, 0
        batch.members.append(self)
        if self.head != self.end:
            batch.member_bytes += self.records.length - self.request(self.head).start
        return 0

    cdef Request* add(self, RequestKind kind, uint16_t metric, uint8_t db, int slot, uint32_t received_us) except NULL:
        invariant(self.stage == JOINED or self.head == self.end, "a request was added to a pipeline in flight")
        cdef Request* request = <Request*>self.requests.extend(sizeof(Request))
        request[0] = Request(self.records.length, self.trailers.length, 0, 0, received_us, slot, metric, kind, db)
        self.end += 1
        return request

    cdef int add_to(self, CommandBatch batch) except -1:
        cdef Request* request
        cdef uint64_t number
        cdef Key record
        if self.batch is not batch:     # it has timed out
            return 0
        for number in range(self.head, self.end):
            request, record = self.request(number), self.record(number)
            self.client.db = request.db
            batch.begin(self.sink, number, self.label, &self.client, request.received_us)
            batch.requests.put(record.at, record.nbytes)
        if self.scripts:
            batch.scripts |= self.scripts
        if self.head + 1 == self.end and self.request(self.head).kind != MIGHT_BLOCK and (
                not self.client.flags & SPANS_SHARDS):
            self.records.clear()        # it cannot be stopped, and may be very large
        return self.move(SENT)

    cdef Key record(self, uint64_t number) noexcept:
        cdef Py_ssize_t start = self.request(number).start
        cdef Py_ssize_t end = self.records.length if number + 1 == self.end else self.request(number + 1).start
        return Key(self.records.data + start, end - start)

    cdef int skipped(self, uint64_t number) except -1:
        if self.stage == SENT:
            self.move(STOPPING)
        return self.move(STOPPED) if number + 1 == self.end else 0

    cdef Arguments oldest_command(self):
        cdef Key record = self.record(self.head)
        cdef bint has_ticket_record = record.at[0] == RECORD_TICKET
        cdef Arguments arguments = Arguments()
        cdef Cursor cursor
        record = skip(record, 2 + TICKET_BYTES if has_ticket_record else 1)
        cursor_init(&cursor, record.at, record.nbytes)
        borrow_arguments(&cursor, arguments)
        if self.request(self.head).ticket and not has_ticket_record:
            return Arguments(arguments[KEEP_ARGUMENTS:])
        return arguments

    cdef CommandBatch blocking_batch(self, Sink sink):
        cdef CommandBatch batch = CommandBatch()
        cdef Client client = self.client
        cdef Key record = self.record(self.head)
        client.db, client.flags = self.request(self.head).db, client.flags | MAY_BLOCK
        batch.begin(sink, self.head, self.label, &client, self.request(self.head).received_us)
        batch.requests.put(record.at, record.nbytes)
        return batch

    cdef int finish_oldest(self, WriteBuffer out) except -1:
        cdef Py_ssize_t start = self.request(self.head).trailer_start
        self.head, self.pauses = self.head + 1, 0
        cdef Py_ssize_t end = self.trailers.length if self.head == self.end else self.request(self.head).trailer_start
        if end > start:
            out.put(self.trailers.data + start, end - start)
        if self.head != self.end:
            return 0
        self.first, self.requests.length, self.trailers.length, self.scripts = self.end, 0, 0, None
        self.records.clear()
        return self.move(EMPTY)
