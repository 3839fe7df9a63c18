"""The point reads of one event-loop iteration, and the other reads that wait for the same ReadIndex round."""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport Status
from fastkv._core.cursor cimport load_u16, load_u64
from fastkv._core.frontend.replies cimport Sink, Waiter, Waiters, refuse_foreign
from fastkv._core.internal_key cimport hash_key, to_user
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.record cimport visible_bytes
from fastkv._core.state.apply cimport Table
from fastkv._core.state.memory.memtable cimport PREFETCH_BATCH
from fastkv._core.state.store.store_lookup cimport ON_DISK
from fastkv._core.unix_time cimport copy_shifted, needs_shift

from fastkv._core.state.store.store_lookup import WouldBlock

cdef enum:
    LEASE_OFFSET = 24                   # of the lease field in a record


cdef class ReadBatch:
    """Reads that one confirmation of leadership serves together."""

    def __cinit__(self):
        self.keys = WriteBuffer()
        self.waiters = Waiters()
        self.tasks = []
        self.served = self.served_bytes = 0
        self.has_cold_reads = False

    def __len__(self):
        return self.waiters.count + len(self.tasks)

    def add_task(self, serve, fail):
        """Add a read other than a point read; see `Ingress.add_read_task`."""
        self.tasks.append((serve, fail))

    cdef int merge(self, ReadBatch other) except -1:
        """Append the reads of another batch."""
        cdef Py_ssize_t i
        cdef Waiter* waiter
        self.keys.put(other.keys.data, other.keys.length)
        for i in range(other.waiters.count):
            waiter = &other.waiters.items[i]
            self.waiters.add(<Sink>waiter.sink, waiter.request_id, waiter.opcode, waiter.received_us)
        self.tasks += other.tasks
        return 0

    def serve(self, Table table not None, uint64_t now_ms=0, postpone=None):
        """Answer every read from the current state.

        Returns False if some reads must wait for a later call, for one of two reasons. A record is on disk, and
        `table.fetch_queue` has its key. Or a key has expired by `now_ms`, and the log has not deleted it yet: such a
        key must neither be returned nor be reported missing before all nodes agree.

        For a large record, `postpone(nbytes)` returns the batch that the read moves to, or None to answer it now.
        """
        cdef const uint8_t* at = self.keys.data + self.served_bytes
        cdef const uint8_t* record = NULL
        cdef Py_ssize_t record_bytes = 0
        cdef Py_ssize_t i, count = self.waiters.count
        cdef uint16_t key_bytes
        cdef ReadBatch later
        cdef bytes shifted
        cdef Waiter* waiter
        cdef int found
        self.waiters.update_clock()
        table.blocking, self.has_cold_reads = self.has_cold_reads, False    # the first may have been evicted again
        try:
            for i in range(self.served, count):
                if not i % PREFETCH_BATCH:
                    prefetch_batch(table, at, min(count - i, PREFETCH_BATCH))
                waiter = &self.waiters.items[i]
                key_bytes = load_u16(at)
                if table.slots is not None and refuse_foreign(
                        table.slots, to_user(at + 2, key_bytes), <Sink>waiter.sink, waiter.request_id,
                        waiter.received_us):
                    pass
                elif (found := look_up_or_queue(table, at + 2, key_bytes, &record, &record_bytes)) == ON_DISK:
                    at, self.has_cold_reads = self.requeue(waiter, at - self.keys.data), True
                elif found:
                    if now_ms and is_expired(record, now_ms):
                        at = self.requeue(waiter, at - self.keys.data)
                    elif record_bytes > LARGE_RECORD_BYTES and postpone and (
                            later := postpone(record_bytes)) is not None:
                        later.keys.put(at, 2 + key_bytes)
                        later.waiters.add(<Sink>waiter.sink, waiter.request_id, waiter.opcode, waiter.received_us)
                    else:
                        record_bytes = visible_bytes(record, record_bytes)
                        if needs_shift(record, table.leases.offset_ms):
                            shifted = copy_shifted(record, record_bytes, table.leases.offset_ms)
                            record = shifted
                        (<Sink>waiter.sink).write_reply(
                            waiter.request_id, waiter.opcode, Status.OK, 0, waiter.received_us, NULL, 0,
                            record, record_bytes)
                else:
                    (<Sink>waiter.sink).write_reply(
                        waiter.request_id, waiter.opcode, Status.KEY_NOT_FOUND, 0, waiter.received_us, NULL, 0, NULL, 0)
                at += 2 + key_bytes
                table.blocking = False
        finally:
            table.blocking = True
        for serve, _ in self.tasks:
            serve()
        self.tasks = []
        self.served, self.served_bytes = count, at - self.keys.data
        return self.waiters.count == count

    cdef const uint8_t* requeue(self, const Waiter* waiter, Py_ssize_t key_at) except NULL:
        """Move a read to the end of the batch. Returns the address of its original key, as `keys` may have moved."""
        cdef Py_ssize_t nbytes = 2 + load_u16(self.keys.data + key_at)
        cdef uint8_t* copy = self.keys.extend(nbytes)
        memcpy(copy, self.keys.data + key_at, nbytes)
        self.waiters.add(<Sink>waiter.sink, waiter.request_id, waiter.opcode, waiter.received_us)
        return self.keys.data + key_at

    def fail(self, uint16_t status):
        """Fail every remaining read with `status`."""
        self.waiters.fail(status, self.served)
        for _, fail in self.tasks:
            fail(status)


cdef inline int look_up_or_queue(
    Table table, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
) except -1:
    """Look up a key, and return a `Search` value."""
    try:
        return table.lookup(key, key_len, record, nbytes)
    except WouldBlock as cold:
        table.fetch_queue.append(cold.args[0])
        return ON_DISK


cdef inline bint is_expired(const uint8_t* record, uint64_t now_ms) noexcept nogil:
    cdef uint64_t lease = load_u64(record + LEASE_OFFSET)
    return lease & TTL_FLAG and (lease & ~TTL_FLAG) <= now_ms


cdef int prefetch_batch(Table table, const uint8_t* at, int count) except -1:
    """Prefetch the index entries of `count` length-prefixed keys that are about to be looked up."""
    cdef uint32_t[PREFETCH_BATCH] hashes
    cdef int i
    if count == 1:
        return 0
    for i in range(count):
        hashes[i] = hash_key(at + 2, load_u16(at))
        at += 2 + load_u16(at)
    table.prefetch_keys(hashes, count)
    return 0
