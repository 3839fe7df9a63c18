"""Batches the requests for the Redis engine, as `ingress.pyx` does for all others.

Requests that may write wait in batches until the node passes them to the leader (`node/redis/command_path.py`).
Read-only requests join the next read round, and this node then executes them on its own state.
"""

cimport cython
from libc.stdint cimport uint16_t, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport MAX_KEY_BYTES, Status
from fastkv._core.cursor cimport cursor_left
from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.frontend.read_batch cimport ReadBatch
from fastkv._core.frontend.replies cimport Sink, Waiter
from fastkv._core.frontend.write_queue cimport WriteQueue
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.context cimport Command, WRITES
from fastkv._core.redis.declarations.command_table cimport find_command
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.connection.pop_tickets cimport PopTickets
from fastkv._core.redis.engine cimport (
    Engine, MAX_FETCHES, Position, SLICE_BYTES, continues_client, skip_position, start_position,
)
from fastkv._core.redis.encoding.requests cimport CommandBatch, TICKETS_MIN_VERSION, deliver_reply
from fastkv._core.redis.read_ahead cimport ReadAhead
from fastkv._core.redis.staging.workspace cimport HIDE_EXPIRED, OnExpired, SHOW_EXPIRED, WAIT_FOR_EXPIRY
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.memory.memtable cimport PREFETCH_BATCH

from collections import deque
from functools import partial

from fastkv._core.marks import mark
from fastkv._core.redis.declarations.key_specs import ONE_KEY
from fastkv._core.redis.errors import KeyExpired
from fastkv._core.state.store.store_lookup import TooLong, WouldBlock

cdef enum:
    MAX_EXPIRY_WAIT_MS = 5000
    WARM_WRITES = 1024              # in a row, after which keys are no longer checked
    READ_SHARE = 3                  # reads get this fraction of a slice, whatever other work has used


cdef inline Py_ssize_t size_of(CommandBatch batch) noexcept:
    return batch.requests.length + batch.member_bytes


cdef CommandBatch close_writes(CommandIngress owner):
    """Return the open batch for the leader, and open a new one."""
    cdef CommandBatch batch = owner.writes
    if owner.tickets.released.length and batch.members:
        owner.releaser.add_to(batch)
    owner.tickets.end_group()
    batch.close()
    owner.writes = CommandBatch()
    return batch


@cython.final
cdef class CommandIngress:
    """`read_time()` returns the cluster time, and whether the log can delete the keys that have expired by then."""

    def __init__(self, Ingress ingress not None, Engine engine not None, read_time, has_lease):
        self.ingress, self.engine, self.read_time, self.has_lease = ingress, engine, read_time, has_lease
        self.reader, self.read_limit = engine.copy_for(ingress.table), ingress.table.slice_work // READ_SHARE
        self.writes, self.wakes, self.paused, self.read_ahead = CommandBatch(), True, deque(), ReadAhead(self.reader)
        self.arguments, self.replies = Arguments(), Arguments()
        self.queue, self.tickets = WriteQueue(ingress.queue.limit_bytes), PopTickets()

    cpdef int refusal(self, bint writes) noexcept:
        """Return the Status with which a request is refused now, or OK."""
        cdef int status = self.ingress.refuse_writes if writes else self.ingress.refuse_reads
        cdef CommandBatch batch = self.writes if writes else self.reads
        if writes and self.queue.has_room():
            return status
        if not writes and self.is_open(self.lease_reads) and size_of(self.lease_reads) > self.ingress.open_limit_bytes:
            batch = self.lease_reads
        if status == Status.OK and self.is_open(batch) and size_of(batch) > self.ingress.open_limit_bytes:
            return Status.OVERLOADED
        return status

    cdef bint is_open(self, CommandBatch batch) noexcept:
        if batch is self.lease_reads:
            return self.lease_round is self.ingress.lease_reads
        return batch is self.writes or batch is self.reads and self.read_round is self.ingress.reads

    cdef bint can_extend(self, CommandBatch batch, Py_ssize_t nbytes) noexcept:
        """Long pipelines leave half of a batch to other connections, so that one of them cannot fill the queue."""
        return 2 * (size_of(batch) + nbytes) <= self.ingress.open_limit_bytes

    def expect_cold_writes(self, bint expects):
        """Start or stop checking the keys of writes. That costs a lookup, and helps only on the leader."""
        self.key_checks_left = WARM_WRITES if expects else 0

    cdef bytes find_cold_key(self, uint8_t db, Arguments arguments):
        cdef Command command = find_command(arguments.at(0).at, arguments.at(0).nbytes)
        cdef Keyspace table = self.ingress.table
        cdef bint blocking = table.blocking
        cdef Key key, record
        if command is None or command.keys is not ONE_KEY or not command.traits & WRITES or table.is_applying:
            return None
        if arguments.count < 2 or not 0 < arguments.at(1).nbytes <= MAX_KEY_BYTES:
            return None
        key, table.blocking = table.internal(db, arguments.at(1).at, arguments.at(1).nbytes), False
        try:
            table.locate_record(key.at, key.nbytes, &record.at, &record.nbytes)
        except WouldBlock as cold:
            self.key_checks_left = WARM_WRITES
            return cold.args[0]
        finally:
            table.blocking = blocking
        self.key_checks_left -= 1
        return None

    cpdef bint has_tickets(self) noexcept:
        """Return whether the leader can read a RECORD_TICKET."""
        return self.ingress.protocol_version >= TICKETS_MIN_VERSION

    cpdef CommandBatch open_writes(self):
        """Return the open batch for the leader, or None if writes are refused."""
        cdef CommandBatch full
        if self.refusal(True):
            return None
        if size_of(self.writes) > self.ingress.open_limit_bytes:
            full = close_writes(self)
            self.queue.push(full, full.waiters, full.requests.length)
        if self.wakes:
            self.ingress.wake()
        return self.writes

    cpdef CommandBatch open_reads(self):
        """Return the batch of the next read round, or None if reads are refused."""
        if self.refusal(False):
            return None
        if self.read_round is not self.ingress.reads:
            self.reads, self.read_round = join_round(self, self.ingress.reads), self.ingress.reads
        self.ingress.wake()
        return self.reads

    cdef CommandBatch open_for_client(self, bint writes):
        if writes:
            return self.open_writes()
        if self.has_lease is None or self.refusal(False):
            return self.open_reads()
        if self.lease_round is not self.ingress.lease_reads:
            self.lease_reads, self.lease_round = join_round(self, self.ingress.lease_reads), self.ingress.lease_reads
        self.ingress.wake()
        return self.lease_reads

    cdef int serve_by_lease(self, CommandBatch batch) except -1:
        ReadJob(self, batch, False).serve()
        return 0

    cpdef object serve_stale(self, CommandBatch batch):
        """Serve a batch of reads from this node's local state."""
        cdef ReadJob job = ReadJob(self, batch, True)
        if self.ingress.refuse_reads:
            job.fail(self.ingress.refuse_reads)
        else:
            job.serve()
        self.ingress.wake()         # so that the node flushes the replies

    def pending(self):
        """Return the `Pending` work of both ingresses."""
        return find_pending(self)

    def begin_iteration(self):
        """Return `pending()`, and let the next request wake the node again."""
        cdef Ingress ingress = self.ingress
        cdef int pending = find_pending(self)
        if not pending & PENDING_READS:     # the last batches would keep their connections alive
            self.reads = self.lease_reads = self.read_round = self.lease_round = None
        ingress.reset_wake()
        self.read_limit = ingress.table.work + ingress.table.slice_work // READ_SHARE
        return pending

    def resume_reads(self):
        """Give the paused jobs their turns."""
        cdef Keyspace table = self.ingress.table
        self.read_limit = table.work + table.slice_work // READ_SHARE
        if self.ingress.refuse_reads:
            self.fail_paused_reads(self.ingress.refuse_reads)
        if table.is_applying:
            return
        for _ in range(len(self.paused)):
            if table.work < self.read_limit:
                self.paused.popleft().serve()
        if self.paused:
            self.ingress.wake()

    def fail_paused_reads(self, uint16_t status):
        """Fail the jobs that wait for a later slice."""
        while self.paused:
            self.paused.popleft().fail(status)

    @property
    def has_writes(self):
        """Whether a batch for the leader has requests."""
        return self.queue.nbytes > 0 or self.writes.waiters.count > 0 or len(self.writes.members) > 0

    def take_writes(self):
        """Return the oldest batch for the leader. Wake the node again if another batch remains."""
        if not self.queue.nbytes:
            return close_writes(self)
        self.ingress.wake()
        return self.queue.pop()

    def refuse_open_writes(self, uint16_t status):
        """Fail the requests for the leader that the node has not taken yet."""
        self.queue.refuse(status, (close_writes(self).waiters,))


cdef inline bint has_reads(ReadBatch batch) except -1:
    return batch.waiters.count > 0 or len(batch.tasks) > 0


cdef int find_pending(CommandIngress owner) except -1:
    cdef Ingress ingress = owner.ingress
    cdef int pending = 0
    if ingress.has_other_work or (len(owner.paused) and not ingress.table.is_applying):
        pending |= PENDING_BACKGROUND
    if ingress.writes.entries.count or ingress.queue.nbytes or ingress.keep_alives.entries.count:
        pending |= PENDING_WRITES
    if has_reads(ingress.reads) or has_reads(ingress.lease_reads):
        pending |= PENDING_READS
    if owner.writes.waiters.count or owner.writes.members or owner.queue.nbytes:
        pending |= PENDING_COMMANDS
    return pending


cdef CommandBatch join_round(CommandIngress owner, ReadBatch reads):
    """Return a new batch, which is served with these reads."""
    cdef ReadJob job = ReadJob(owner, CommandBatch(), False)
    reads.tasks.append((job.serve, job.fail))
    return job.batch


def _serve_jobs(list jobs):
    for job in jobs:
        job.serve()


def _fail_jobs(list jobs, uint16_t status):
    for job in jobs:
        job.fail(status)


@cython.final
cdef class ReadJob:
    """A closed batch of reads, or the rest of one client's pipeline in it, which has to wait.

    A job with many requests continues in a later iteration, after the others. A later state serves it equally well. A
    single long request starts again on a frozen state.
    """

    cdef CommandIngress owner
    cdef CommandBatch batch
    cdef Position position
    cdef bint stale
    cdef Py_ssize_t stop                # the index after a single pipeline; otherwise 0
    cdef uint64_t waits_until_ms        # for the deletion of an expired key, or 0
    cdef uint64_t long_read_ms          # the time at which a long request evaluates deadlines, or 0

    def __init__(self, CommandIngress owner, CommandBatch batch, bint stale):
        self.owner, self.batch, self.stale = owner, batch, stale

    def serve(self):
        """Execute the remaining requests, and deliver their replies."""
        cdef Engine engine = self.owner.reader
        cdef Keyspace table = engine.workspace.table
        cdef Py_ssize_t nbytes = 0
        cdef ReadJob later
        cdef list cold_jobs = None
        if self.position.cursor.at == NULL:
            self.batch.close()
            start_position(&self.position, self.batch.requests.data, self.batch.requests.length)
        now_ms, can_expire = self.owner.read_time()
        if 0 < self.waits_until_ms < now_ms:
            return self.fail(Status.TIMEOUT)
        # Each attempt uses the time of the first, or a hash whose fields keep expiring could never be read.
        engine.workspace.reset(
            self.waits_until_ms - MAX_EXPIRY_WAIT_MS if self.waits_until_ms else now_ms, self.on_expired(can_expire))
        self.batch.waiters.update_clock()
        try:
            while cursor_left(&self.position.cursor):
                if table.work >= self.owner.read_limit or nbytes >= SLICE_BYTES or table.is_applying:
                    self.owner.paused.append(self)
                    return self.owner.ingress.request_wake()
                if not self.position.index % PREFETCH_BATCH:
                    engine.prefetch(self.position)
                engine.reply.length, table.may_restart = 0, True
                try:
                    engine.execute(&self.position)
                except KeyExpired:
                    self.split_off().wait_for_expiry(now_ms)
                    continue
                except WouldBlock as cold:
                    later, cold_jobs = self.split_off(), cold_jobs or []
                    cold_jobs.append(later)
                    table.fetch_queue.append(cold.args[0])
                    self.owner.read_ahead.queue_reads(&later.position, 1)
                    continue
                except TooLong:
                    later = self.split_off()
                    later.long_read_ms = later.long_read_ms or now_ms
                    table.read_later(later.execute_long, later.finish_long, later.fail)
                    continue
                finally:
                    table.may_restart = False
                    engine.workspace.charge()
                nbytes += engine.reply.length
                if engine.workspace.timed_from_s or not cursor_left(&self.position.cursor):
                    self.batch.waiters.update_clock()       # so that the latency includes the execution
                deliver_reply(self.batch.waiters, self.position.index - 1, engine.reply.data)
        finally:
            engine.reply.clear()
            if cold_jobs is not None:       # only now, so that they share a fetch
                table.defer(None, partial(_serve_jobs, cold_jobs), partial(_fail_jobs, cold_jobs))

    cdef OnExpired on_expired(self, bint can_expire) noexcept:
        return HIDE_EXPIRED if self.stale else WAIT_FOR_EXPIRY if can_expire else SHOW_EXPIRED

    cdef ReadJob split_off(self):
        """Leave the next request to a job of its own, so that it delays no other client.

        The rest of its pipeline goes with it, or those reads could return an older state than this one.
        """
        cdef ReadJob later = ReadJob(self.owner, self.batch, self.stale)
        later.position, later.waits_until_ms, later.long_read_ms = self.position, self.waits_until_ms, self.long_read_ms
        skip_position(&self.position)
        while continues_client(&self.position):
            skip_position(&self.position)
        later.position.cursor.end, later.stop = self.position.cursor.at, self.position.index
        return later

    cdef int wait_for_expiry(self, uint64_t now_ms) except -1:
        mark("read waited for an expiry")
        self.waits_until_ms = self.waits_until_ms or now_ms + MAX_EXPIRY_WAIT_MS
        self.owner.ingress.add_read_task(self.serve, self.fail)
        return 0

    def execute_long(self, Keyspace frozen not None):
        """Execute the next request, and return its reply; None if it has met an expired key.

        Each attempt uses the time of the first, so that the log catches up with it.
        """
        cdef Engine engine = self.owner.engine.copy_for(frozen)
        engine.workspace.reset(self.long_read_ms, self.on_expired(self.owner.read_time()[1]))
        self.position.fetches = MAX_FETCHES
        try:
            engine.execute(&self.position)
        except KeyExpired:
            return None
        return engine.reply

    def finish_long(self, WriteBuffer reply):
        """Deliver the result of `execute_long`, and continue with the pipeline."""
        if reply is None:
            self.wait_for_expiry(self.owner.read_time()[0])
            return
        self.batch.waiters.update_clock()
        deliver_reply(self.batch.waiters, self.position.index - 1, reply.data)
        self.waits_until_ms = self.long_read_ms = 0
        self.serve()

    def fail(self, uint16_t status):
        """Fail the remaining requests."""
        cdef Waiter* waiter
        cdef Py_ssize_t index
        if not self.stop:
            self.batch.close()
            self.batch.waiters.fail(status, self.position.index)
        for index in range(self.position.index, self.stop):
            waiter = &self.batch.waiters.items[index]
            self.owner.ingress.reject(<Sink>waiter.sink, waiter.request_id, waiter.opcode, status)
