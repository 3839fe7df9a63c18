"""Batches the requests for the Redis engine, as `ingress.pyx` does for all others.

Requests that may write wait in one batch until the node passes it to the leader (`node/command_path.py`). Read-only
requests join the next read round, and this node then executes them on its own state.
"""

cimport cython
from libc.stdint cimport uint16_t, uint64_t

from fastkv._core.codes cimport Status
from fastkv._core.cursor cimport cursor_left
from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.frontend.replies cimport Sink, Waiter
from fastkv._core.redis.engine cimport Engine, Position, SLICE_BYTES, SLICE_WORK, skip_position, start_position
from fastkv._core.redis.requests cimport CommandBatch, RECORD_CLIENT, deliver_reply
from fastkv._core.redis.workspace cimport HIDE_EXPIRED, OnExpired, SHOW_EXPIRED, WAIT_FOR_EXPIRY
from fastkv._core.state.memtable cimport PREFETCH_BATCH

from collections import deque

from fastkv._core.redis.errors import KeyExpired
from fastkv._core.state.store_lookup import WouldBlock

cdef enum:
    MAX_EXPIRY_WAIT_MS = 5000
    MAX_OWED_SLICES = 5


@cython.final
cdef class CommandIngress:
    """`read_time()` returns the cluster time, and whether the log can delete the keys that have expired by then."""

    def __init__(self, Ingress ingress not None, Engine engine not None, read_time):
        self.ingress, self.engine, self.read_time = ingress, engine, read_time
        self.writes, self.wakes, self.paused = CommandBatch(), True, deque()

    cpdef int refusal(self, bint writes) noexcept:
        """Return the Status with which a request is refused now, or OK."""
        cdef int status = self.ingress.refuse_writes if writes else self.ingress.refuse_reads
        cdef CommandBatch batch = self.writes if writes else self.reads
        if status == Status.OK and self.is_open(batch) and batch.requests.length > self.ingress.open_limit_bytes:
            return Status.OVERLOADED
        return status

    cdef bint is_open(self, CommandBatch batch) noexcept:
        return batch is self.writes or batch is self.reads and self.read_round is self.ingress.reads

    cpdef CommandBatch open_writes(self):
        """Return the open batch for the leader, or None if writes are refused."""
        if self.refusal(True):
            return None
        if self.wakes:
            self.ingress.wake()
        else:
            self.ingress.clock_read = False     # the node will not run and reset this
        return self.writes

    cpdef CommandBatch open_reads(self):
        """Return the batch of the next read round, or None if reads are refused."""
        cdef ReadJob job
        if self.refusal(False):
            return None
        if self.read_round is not self.ingress.reads:
            self.reads, self.read_round = CommandBatch(), self.ingress.reads
            job = ReadJob(self, self.reads, False)
            self.ingress.reads.tasks.append((job.serve, job.fail))
        self.ingress.wake()
        return self.reads

    cpdef object serve_stale(self, CommandBatch batch):
        """Serve a batch of reads from this node's local state."""
        cdef ReadJob job = ReadJob(self, batch, True)
        if self.ingress.refuse_reads:
            job.fail(self.ingress.refuse_reads)
        else:
            job.serve()
        self.ingress.wake()         # so that the node flushes the replies

    def resume_reads(self):
        """Start the slice that all reads share until the next pump, and give the paused jobs their turns."""
        # A long request also uses up the next slices, so that timers run and heartbeats go out before another one.
        self.read_work = max(0, min(self.read_work, MAX_OWED_SLICES * SLICE_WORK) - SLICE_WORK)
        if self.ingress.refuse_reads:
            self.fail_paused_reads(self.ingress.refuse_reads)
        for _ in range(len(self.paused)):
            if self.read_work < SLICE_WORK:
                self.paused.popleft().serve()
        if self.paused:
            self.ingress.wake()

    @property
    def has_served_long_read(self):
        """Whether a long read has just run, so that heartbeats are due before the leader executes anything."""
        return self.read_work >= 2 * SLICE_WORK

    def pause_reads(self):
        """Use up the slice of this pump, after a long write."""
        self.read_work = max(self.read_work, SLICE_WORK)

    def fail_paused_reads(self, uint16_t status):
        """Fail the jobs that wait for a later slice."""
        while self.paused:
            self.paused.popleft().fail(status)

    @property
    def has_writes(self):
        """Whether the batch for the leader has requests."""
        return self.writes.waiters.count > 0

    def take_writes(self):
        """Return the batch for the leader, and open a new one."""
        taken, self.writes = self.writes, CommandBatch()
        return taken


@cython.final
cdef class ReadJob:
    """A closed batch of reads, or the rest of one client's pipeline in it, which waits for an expired key's deletion.

    A job that takes long continues in a later pump, after the others. A later state serves it equally well.
    """

    cdef CommandIngress owner
    cdef CommandBatch batch
    cdef Position position
    cdef bint stale
    cdef uint64_t waits_until_ms        # for a postponed pipeline; otherwise 0
    cdef Py_ssize_t stop                # the index after that pipeline

    def __init__(self, CommandIngress owner, CommandBatch batch, bint stale):
        self.owner, self.batch, self.stale = owner, batch, stale

    def serve(self):
        """Execute the remaining requests, and deliver their replies."""
        cdef Engine engine = self.owner.engine
        cdef Ingress ingress = self.owner.ingress
        cdef OnExpired on_expired = HIDE_EXPIRED
        cdef Py_ssize_t nbytes = 0
        if self.position.cursor.at == NULL:
            start_position(&self.position, self.batch.requests.data, self.batch.requests.length)
        now_ms, can_expire = self.owner.read_time()
        if 0 < self.waits_until_ms < now_ms:
            return self.fail(Status.TIMEOUT)
        if not self.stale:
            on_expired = WAIT_FOR_EXPIRY if can_expire else SHOW_EXPIRED
        engine.workspace.reset(now_ms, on_expired)
        self.batch.waiters.update_clock()
        try:
            while cursor_left(&self.position.cursor):
                if self.owner.read_work + engine.workspace.work >= SLICE_WORK or nbytes >= SLICE_BYTES:
                    self.owner.paused.append(self)
                    return ingress.request_wake()
                if not self.position.index % PREFETCH_BATCH:
                    engine.read_ahead(self.position, PREFETCH_BATCH, False)
                engine.reply.length = 0
                try:
                    engine.execute(&self.position)
                except KeyExpired:
                    self.postpone_next(now_ms)
                    continue
                nbytes += engine.reply.length
                deliver_reply(self.batch.waiters, self.position.index - 1, engine.reply.data)
        except WouldBlock as cold:
            ingress.table.defer(cold.args[0], self.serve, self.fail)
        finally:
            self.owner.read_work += engine.workspace.work
            engine.reply.clear()

    cdef int postpone_next(self, uint64_t now_ms) except -1:
        """Leave the next request to a job of its own in the next round, so that it delays no other client.

        The rest of its pipeline goes with it, or those reads could return an older state than this one.
        """
        cdef ReadJob later = ReadJob(self.owner, self.batch, False)
        later.position, later.waits_until_ms = self.position, self.waits_until_ms or now_ms + MAX_EXPIRY_WAIT_MS
        skip_position(&self.position)
        while cursor_left(&self.position.cursor) and self.position.cursor.at[0] != RECORD_CLIENT:
            skip_position(&self.position)
        later.position.cursor.end, later.stop = self.position.cursor.at, self.position.index
        self.owner.ingress.add_read_task(later.serve, later.fail)
        return 0

    def fail(self, uint16_t status):
        """Fail the remaining requests."""
        cdef Waiter* waiter
        cdef Py_ssize_t index
        if not self.waits_until_ms:
            self.batch.waiters.fail(status, self.position.index)
        for index in range(self.position.index, self.stop):
            waiter = &self.batch.waiters.items[index]
            self.owner.ingress.reject(<Sink>waiter.sink, waiter.request_id, waiter.opcode, status)
