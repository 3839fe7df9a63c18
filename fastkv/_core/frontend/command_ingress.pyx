"""Batches the requests for the Redis engine, as `ingress.pyx` does for all others.

Requests that may write wait in one batch until the node passes it to the leader (`node/command_path.py`). Read-only
requests join the next read round, and this node then executes them on its own state.
"""

cimport cython

from fastkv._core.codes cimport Status
from fastkv._core.cursor cimport cursor_left
from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.redis.engine cimport Engine, Position, SLICE_BYTES, SLICE_WORK, start_position
from fastkv._core.redis.requests cimport CommandBatch, deliver_reply
from fastkv._core.redis.workspace cimport HIDE_EXPIRED, OnExpired, SHOW_EXPIRED, WAIT_FOR_EXPIRY
from fastkv._core.state.memtable cimport PREFETCH_BATCH

from fastkv._core.redis.errors import KeyExpired
from fastkv._core.state.store_lookup import WouldBlock


@cython.final
cdef class CommandIngress:
    """`read_time()` returns the cluster time, and whether the log can delete the keys that have expired by then."""

    def __init__(self, Ingress ingress not None, Engine engine not None, read_time):
        self.ingress, self.engine, self.read_time = ingress, engine, read_time
        self.writes, self.wakes = CommandBatch(), True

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
    """A closed batch of reads. It continues in a later round if it takes long, or finds an expired key."""

    cdef CommandIngress owner
    cdef CommandBatch batch
    cdef Position position
    cdef bint stale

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
        if not self.stale:
            on_expired = WAIT_FOR_EXPIRY if can_expire else SHOW_EXPIRED
        engine.workspace.reset(now_ms, on_expired)
        self.batch.waiters.update_clock()
        try:
            while cursor_left(&self.position.cursor):
                if not self.stale and (engine.workspace.work >= SLICE_WORK or nbytes >= SLICE_BYTES):
                    return ingress.add_read_task(self.serve, self.fail)
                if not self.position.index % PREFETCH_BATCH:
                    engine.read_ahead(self.position, PREFETCH_BATCH, False)
                engine.reply.length = 0
                engine.execute(&self.position)
                nbytes += engine.reply.length
                deliver_reply(self.batch.waiters, self.position.index - 1, engine.reply.data)
        except WouldBlock as cold:
            ingress.table.defer(cold.args[0], self.serve, self.fail)
        except KeyExpired:
            ingress.add_read_task(self.serve, self.fail)
        finally:
            engine.reply.clear()

    def fail(self, status):
        """Fail the remaining requests."""
        self.batch.waiters.fail(status, self.position.index)
