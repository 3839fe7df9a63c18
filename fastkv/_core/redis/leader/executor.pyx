"""The leader's queue of batches. Each `run` executes what fits into one log entry, and returns that entry.

Blocked commands wait here, in arrival order for each key. After each request, the commands that it has woken run
before the next one, as in Redis. They exist only in the leader's memory; after an election, their nodes resend them.
A command's `Job` is its record, and `Workspace.awaited` indexes the jobs by key.
"""

cimport cython
from libc.stdint cimport uint32_t, uint64_t, uint8_t
from libc.string cimport memcpy

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport KeyType, Kind
from fastkv._core.cursor cimport Cursor, cursor_init, cursor_left, store_u32, store_u64
from fastkv._core.log.entry cimport BatchBuilder
from fastkv._core.redis.engine cimport Engine, Position, SLICE_BYTES, skip_position, start_position
from fastkv._core.redis.leader.eviction cimport Evictor
from fastkv._core.redis.leader.field_expiry cimport FieldExpiry
from fastkv._core.redis.leader.garbage cimport GarbageCollector
from fastkv._core.redis.leader.overlay cimport Overlay
from fastkv._core.redis.read_ahead cimport MAX_COMMANDS, ReadAhead
from fastkv._core.redis.encoding.requests cimport Client, OUTCOME_HEADER_BYTES, read_kind, write_arguments
from fastkv._core.redis.encoding.slices cimport borrow
from fastkv._core.redis.staging.workspace cimport DELETE_EXPIRED, NO_ENTRIES, Value, Workspace
from fastkv._core.state.effects cimport EFFECTS_HEADER_BYTES
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.memory.memtable cimport PREFETCH_BATCH

from collections import deque
from itertools import islice

from fastkv._core.internal_key import split_key
from fastkv._core.redis.errors import NeedsDrain
from fastkv._core.state.changes.changed_keys import DeletedKeys
from fastkv._core.state.store.store_lookup import TooLong, WouldBlock

cdef enum:
    ENTRY_WORK = 40_000             # about 4 ms; no further request joins an entry after this much
    EDITED_MEMORY_SHARE = 8         # nor once the strings that it edits have this fraction of a request's memory
    FEW_KEYS = 100                  # the keys of a job that has waited for more leave the index in slices
    KEY_WORK = 6                    # to add a key to the index, or to remove it


@cython.final
@cython.no_gc
cdef class Job:
    """A batch of requests from a node. The first `skip` of them were executed by an earlier leader."""

    cdef readonly uint64_t origin
    cdef readonly uint64_t batch_id
    cdef public int stamp           # of the permissions that it carries; see `node/requests/auth_guard.py`
    cdef public bint cancelled      # it must not wait: the executor drops it if it blocks
    cdef public Py_ssize_t heard_at     # the tick at which its node last sent it
    cdef readonly bint finished
    cdef readonly bint has_blocked
    cdef bytes data
    cdef Position position
    cdef readonly list keys         # for which it is blocked, or None
    cdef readonly uint8_t key_type  # for which it waits, or 0 for any change

    def __init__(self, uint64_t origin, uint64_t batch_id, bytes data not None, Py_ssize_t skip=0, int stamp=0):
        self.origin, self.batch_id, self.data, self.stamp = origin, batch_id, data, stamp
        start_position(&self.position, data, len(data))
        while self.position.index < skip:
            skip_position(&self.position)

    @property
    def is_blocked(self):
        """Whether its command waits for a key."""
        return self.keys is not None

    @property
    def executed(self):
        """The number of requests that have a reply."""
        return self.position.index


@cython.final
cdef class Executor:
    """Executes jobs in order, for one term. Each entry must be added to `overlay`, or be applied before the next `run`.
    """

    cdef readonly Overlay overlay
    cdef Engine engine
    cdef Workspace workspace
    cdef GarbageCollector collector
    cdef Evictor evictor
    cdef FieldExpiry field_expiry
    cdef ReadAhead read_ahead
    cdef object queue
    cdef dict blocked               # the jobs that wait, in order
    cdef list ended                 # (job, its keys that are still in the index)
    cdef object woken               # blocked jobs to retry, in order
    cdef readonly Py_ssize_t group_readers      # the blocked jobs that wait for any change of their keys
    cdef object deleted_streams     # follows the history while there are any
    cdef bint has_answered_woken    # in the current entry
    cdef bint may_restart           # the current run has no fiber
    cdef Py_ssize_t slice_bytes
    cdef uint64_t pauses            # of the table, when the entry began
    cdef readonly Py_ssize_t queued_bytes
    cdef readonly Py_ssize_t request_count      # of the last run
    cdef readonly Job running       # the job whose request has paused, or None; it must not be ended
    cdef readonly list dropped      # cancelled jobs that would have blocked; the owner empties it
    cdef public bint skips_log      # whether outcomes without effects go to `unlogged` instead of an entry
    cdef readonly bytes unlogged    # those of the last run, or None

    def __init__(self, Engine engine not None, Py_ssize_t slice_bytes=SLICE_BYTES):
        self.engine, self.workspace, self.collector = engine, engine.workspace, GarbageCollector(engine.workspace)
        self.queue, self.woken, self.dropped, self.blocked, self.ended = deque(), deque(), [], {}, []
        self.slice_bytes, self.evictor = slice_bytes, Evictor(engine.context, engine.limiter)
        self.overlay = Overlay(engine.workspace, engine.limiter)
        self.field_expiry = FieldExpiry(engine.context, self.collector)
        self.read_ahead = ReadAhead(engine)
        self.workspace.ready, self.workspace.awaited = [], {}
        engine.copies.reset()

    @property
    def blocked_count(self):
        """The number of jobs that wait for a key."""
        return len(self.blocked)

    @property
    def has_jobs(self):
        """Whether `run` has work to do for any job."""
        return bool(self.queue or self.woken or self.workspace.ready or self.ended)

    def is_idle(self):
        """Return whether `run` has nothing to do: no job, garbage or deletion, and no field that will expire."""
        cdef Keyspace table = self.workspace.table
        if len(self.queue) or len(self.woken) or self.workspace.ready or self.ended:
            return False
        if table.has_garbage or table.first_timer is not None or self.engine.copies.has_deletions():
            return False
        return not table.quotas.evicting_count or not table.quotas.needs_eviction

    @property
    def has_obsolete_copies(self):
        """Whether another API has deleted a key that has copies of popped elements."""
        return self.engine.copies.has_deletions()

    @property
    def field_deadline_ms(self):
        """The cluster time from which `run` may find expired fields of hashes, or 0."""
        return self.field_expiry.due_ms()

    def submit(self, Job job not None):
        """Queue a job."""
        self.queue.append(job)
        self.queued_bytes += len(job.data)

    def remove(self, predicate):
        """Remove and return the queued and blocked jobs for which `predicate` is true."""
        cdef Job job
        removed = [job for job in (*self.blocked, *self.queue) if job is not self.running and predicate(job)]
        for job in removed:
            if job.keys is None:
                self.queued_bytes -= len(job.data)
            self.unblock(job)
        self.queue = deque([job for job in self.queue if not job.finished])
        return removed

    cpdef unblock(self, Job job):
        """End a job, and stop waiting for its keys."""
        if job.keys is not None:
            del self.blocked[job]
            self.group_readers -= not job.key_type
            if len(job.keys) > FEW_KEYS:
                self.ended.append((job, job.keys))
            else:
                for key in job.keys:
                    self.unindex(job, key)
        job.keys, job.finished = None, True

    cdef int unindex(self, Job job, bytes key) except -1:
        cdef dict jobs = self.workspace.awaited[key]
        del jobs[job]
        if not jobs:
            del self.workspace.awaited[key]
        return 0

    cdef int unindex_ended(self) except -1:
        """Continue with the keys of `ended`. No request starts before all are removed, which bounds the index."""
        while self.ended and not self.is_full():
            job, keys = self.ended[0]
            self.unindex(job, keys.pop())
            self.workspace.work += KEY_WORK
            if not keys:
                del self.ended[0]
        return 0

    def wake_for_deleted_streams(self):
        """Retry the group readers whose stream was deleted by FLUSHALL, an expiry or another API."""
        cdef Job job
        if not self.group_readers:
            return
        for key in self.deleted_streams.take(self.workspace.table.revision, self.workspace.awaited):
            self.woken.extend([job for job in self.workspace.awaited[key] if not job.key_type])

    def wake_moved(self):
        """Retry the commands that wait for keys of another shard, which redirects them."""
        cdef Job job
        if (slots := self.workspace.table.slots) is not None:
            self.woken.extend([job for job in self.blocked if not slots.serves(split_key(job.keys[0])[1])])

    def run(self, uint64_t now_ms, bint may_restart=False):
        """Execute jobs for a few milliseconds, and then do background work. Return a batch with the entry, or None.

        With `may_restart` or an entry in flight, a long request is rolled back and sets `overlay.needs_drain`.
        Otherwise call it in a fiber, so that such a request can pause. If a record is only on disk, the table's
        `fetch_queue` is not empty afterwards. Fetch it before the next call.
        """
        cdef Keyspace table = self.workspace.table
        cdef bint blocking = table.blocking
        self.pauses, self.unlogged, self.request_count, self.has_answered_woken = table.pauses, None, 0, False
        self.workspace.reset(now_ms, DELETE_EXPIRED)
        self.workspace.begin_request()
        self.engine.limiter.begin_entry()
        self.engine.reply.clear()
        self.may_restart = may_restart or self.workspace.in_flight != NO_ENTRIES
        table.blocking = blocking and not self.may_restart
        try:
            self.fill_entry()
            self.engine.copies.finish_entry()
            return self.take_entry()
        finally:
            table.blocking = blocking
            self.workspace.effects.clear()
            self.engine.context.scratch.clear()

    cdef int fill_entry(self) except -1:
        cdef bint is_behind = self.collector.is_behind()
        cdef Job job
        self.unindex_ended()
        try:
            try:
                self.engine.copies.follow_deletions()
                if not is_behind:   # otherwise the writers wait for the garbage collector
                    self.serve_woken()
                while self.queue and not is_behind and not self.is_full():
                    job = self.queue[0]
                    self.advance(job)
                    if job.finished or job.keys is not None:
                        self.queued_bytes -= len((<Job>self.queue.popleft()).data)
                    if self.engine.copies.deleted:
                        self.engine.copies.follow_deletions()
                    self.serve_woken()
                self.evictor.evict(ENTRY_WORK, self.slice_bytes // 2)
            finally:
                self.collector.note_writes()
            self.collector.collect(self.slice_bytes // 2)
            self.field_expiry.expire(ENTRY_WORK)
        except WouldBlock as cold:
            self.workspace.table.fetch_queue.append(cold.args[0])
            self.queue_reads()
        except (NeedsDrain, TooLong):
            self.overlay.needs_drain = True
        return 0

    cdef int queue_reads(self) except -1:
        """Let the queued jobs share the fetch. With one each, every job would also get its own entry and sync."""
        cdef WriteBuffer positions = WriteBuffer()
        cdef Py_ssize_t count = min(len(self.queue), <Py_ssize_t>MAX_COMMANDS)
        cdef Job job
        for job in islice(self.queue, count):
            positions.put(<const uint8_t*>&job.position, sizeof(Position))
        return self.read_ahead.queue_reads(<const Position*>positions.data, count) if count else 0

    cdef object take_entry(self):
        cdef WriteBuffer effects = self.workspace.finish_entry(), outcomes = self.engine.reply
        cdef BatchBuilder builder
        if effects.length == EFFECTS_HEADER_BYTES and (not outcomes.length or self.may_skip_log()):
            self.unlogged = outcomes.take() or None
            return None
        if self.workspace.held_bytes > 2 * self.slice_bytes:        # before the next copy, which takes much memory
            self.workspace.changes.rollback_entry()
            self.overlay.needs_drain = True
        builder = BatchBuilder()
        cdef uint8_t* at = builder.reserve_entry(Kind.ENTRY_EFFECTS, effects.length + outcomes.length)
        memcpy(at, effects.data, effects.length)
        if outcomes.length:
            memcpy(at + effects.length, outcomes.data, outcomes.length)
        effects.clear()
        outcomes.clear()
        return builder.take()

    cdef bint may_skip_log(self) except -1:
        """Return whether outcomes without effects could be computed again if they were lost.

        That is not so for a command that has waited, or for a part of a batch whose later requests may have effects.
        """
        if self.workspace.uses_time or self.has_answered_woken or self.queue and self.queue[0].executed:
            return False
        return self.skips_log

    cdef inline bint is_full(self) noexcept:
        """Return whether the entry must end. After a pause, its time is too old for a request that has just arrived."""
        cdef Py_ssize_t nbytes = self.workspace.held_bytes + self.workspace.effects.length + self.engine.reply.length
        return (
            self.workspace.work >= ENTRY_WORK or nbytes >= self.slice_bytes
            or self.workspace.strings.entry_bytes >= self.workspace.limits.memory_bytes // EDITED_MEMORY_SHARE
            or self.workspace.table.pauses != self.pauses)

    cdef int advance(self, Job job) except -1:
        """Execute a job's requests until one leaves other work or the entry is full, and write their outcome."""
        cdef WriteBuffer out = self.engine.reply
        cdef Py_ssize_t start = out.length, first = job.position.index
        cdef bint blocked = False
        out.extend(OUTCOME_HEADER_BYTES)
        self.running = job
        try:
            while not job.finished:
                if not (job.position.index - first) % PREFETCH_BATCH:
                    self.engine.prefetch(job.position)
                self.workspace.table.may_restart = self.may_restart
                if not self.engine.execute(&job.position):
                    blocked = job.position.index == first and self.block(job)
                    break
                if not cursor_left(&job.position.cursor):
                    self.unblock(job)
                elif self.engine.has_stopped(&job.position):
                    continue        # the next leader would not know that the client has stopped
                elif self.workspace.ready or self.engine.copies.deleted or self.is_full():
                    break
        finally:
            self.running, self.workspace.table.may_restart = None, False
            self.request_count += job.position.index - first
            if blocked or job.position.index > first:
                store_u64(out.data + start, job.origin)
                store_u64(out.data + start + 8, job.batch_id)
                store_u32(out.data + start + 16, <uint32_t>first)
                store_u32(out.data + start + 20, <uint32_t>(job.position.index - first))
                store_u32(out.data + start + 24, <uint32_t>(out.length - start - OUTCOME_HEADER_BYTES))
            else:
                out.length = start
        return 0

    cdef bint block(self, Job job) except -1:
        """Let a job wait, and write the payload of its outcome. Return False if it needs no outcome."""
        cdef WriteBuffer out = self.engine.reply
        cdef Py_ssize_t start
        cdef Cursor cursor
        cdef Client client = job.position.client
        cdef bint new_client = False
        keys, key_type, timeout_ms, arguments = self.engine.context.blocked
        self.engine.context.blocked = None
        if job.keys is not None:
            return False            # it keeps its place
        if job.cancelled:
            job.finished = True
            self.dropped.append(job)
            return False
        self.workspace.table.may_restart = False        # the request is finished, so it can only pause
        for key in keys:
            self.workspace.awaited.setdefault(key, {})[job] = None
            self.workspace.work += KEY_WORK
            self.workspace.charge()
            self.workspace.table.spend(0)
        out.put_u64(timeout_ms)
        start = out.length
        cursor_init(&cursor, job.data, len(job.data))
        read_kind(&cursor, &client, &new_client)
        out.put(job.data, len(job.data) - cursor_left(&cursor))
        write_arguments(out, arguments)
        self.queued_bytes += out.length - start - len(job.data)
        job.data, job.keys, job.key_type = (<const char*>out.data)[start:out.length], keys, key_type
        start_position(&job.position, job.data, len(job.data))
        self.blocked[job] = None
        job.has_blocked = True
        if not job.key_type:
            if not self.group_readers:
                self.deleted_streams = DeletedKeys(self.workspace.table.history, KeyType.TYPE_STREAM)
            self.group_readers += 1
        return True

    cdef int serve_woken(self) except -1:
        """Retry the commands whose keys have changed, including those that these commands wake in turn."""
        cdef list ready = self.workspace.ready
        cdef Job job
        while (self.woken or ready) and not self.is_full():
            if not self.woken:
                self.wake(ready[0])
                continue
            job = self.woken[0]
            if job.keys is not None:
                self.advance(job)
                self.has_answered_woken |= job.finished
            self.woken.popleft()
        return 0

    cdef int wake(self, bytes key) except -1:
        """Queue the jobs that the first key in `ready` may satisfy, and remove it from there.

        Of those that pop, only the first is queued, which keeps a push O(1). The key is then considered again.
        """
        cdef Job job
        self.workspace.begin_request()
        cdef Value value = self.workspace.locate(borrow(key))
        del self.workspace.ready[0]     # only now, because the key may have been on disk
        for job in self.workspace.awaited.get(key, ()):
            self.workspace.work += 1
            if job.finished:
                continue
            if not job.key_type or value is not None and value.key_type == job.key_type:
                self.woken.append(job)
                if job.key_type and job.key_type != KeyType.TYPE_STREAM:
                    self.workspace.ready.insert(0, key)
                    break
            elif value is None and job.key_type != KeyType.TYPE_STREAM:
                break
        return 0
