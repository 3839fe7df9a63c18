"""Deletes the expired fields of hashes on the leader, some in each entry. See `_core/state/field_timers.pxd`."""

cimport cython
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.stdint cimport UINT64_MAX, uint64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key, db_of, to_user
from fastkv._core.redis.collections.collection cimport Collection, open_collection
from fastkv._core.redis.collections.hash_fields cimport SCHEDULE, count_expired, delete_field
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.leader.garbage cimport GarbageCollector
from fastkv._core.redis.staging.workspace cimport Value, Workspace
from fastkv._core.state.changes.key_events cimport EVENT_HEXPIRED
from fastkv._core.state.field_timers cimport DEADLINE_BYTES, timer_deadline, timers_from
from fastkv._core.state.shards.slots cimport UNCHECKED

import logging

from fastkv._core.redis.errors import Abort
from fastkv._core.state.store.store_lookup import WouldBlock

log = logging.getLogger(__name__)

cdef enum:
    TIMERS_PER_ENTRY = 256
    FIELDS_PER_REQUEST = 256        # halved with each wait for the disk, after which the request starts again
    BYTES_PER_REQUEST = 256 << 10
    RETRY_MS = 1000


@cython.final
cdef class FieldExpiry:
    """The progress of expiry on a leader."""

    def __init__(self, Context context not None, GarbageCollector collector not None):
        self.context, self.collector = context, collector

    cdef uint64_t due_ms(self) noexcept:
        cdef bytes first = self.context.workspace.table.first_timer
        return 0 if first is None else max(timer_deadline(first), self.retry_at_ms, 1)

    cdef int expire(self, Py_ssize_t work) except -1:
        cdef Workspace workspace = self.context.workspace
        cdef bytes timer, failure = None
        cdef bint has_progressed = False
        if not 0 < self.due_ms() <= workspace.now_ms:
            return 0
        work += workspace.work
        timers = self.collector.scan(workspace.table.first_timer, timers_from(UINT64_MAX), TIMERS_PER_ENTRY)
        workspace.table.first_timer = timers[0] if timers else None
        for timer in timers:
            if timer_deadline(timer) > workspace.now_ms or workspace.work >= work:
                break
            workspace.begin_request()
            workspace.next_check, workspace.uses_time = PY_SSIZE_T_MAX, True    # its work is bounded
            try:
                delete_expired(self.context, workspace.read(timer), max(1, FIELDS_PER_REQUEST >> min(self.fetches, 8)))
                workspace.finish_request(0)
                has_progressed, self.fetches = True, 0
            except Abort as abort:      # one hash must not hold back the others
                workspace.rollback_request()
                failure = abort.text
            except BaseException as cause:
                workspace.rollback_request()
                self.fetches += isinstance(cause, WouldBlock)
                raise
        if failure is not None and not has_progressed:
            log.error("cannot delete the expired fields of a hash; retrying: %s", failure.decode(errors="replace"))
            self.retry_at_ms = workspace.now_ms + RETRY_MS
        return 0


cdef int delete_expired(Context c, bytes internal, Py_ssize_t limit) except -1:
    """Delete the first expired fields of a key. An entry in flight may have changed it since its timer was set."""
    cdef Key key = to_user(internal, len(internal))
    c.db, c.grants, c.read_only, c.counts_reads = db_of(internal, len(internal)), None, False, False
    c.slot = UNCHECKED
    cdef Value value = c.inspect(key)
    if value is None or value.key_type != KeyType.TYPE_HASH:
        return 0
    cdef Collection fields = open_collection(c, key, KeyType.TYPE_HASH)
    cdef Py_ssize_t _, count = min(limit, count_expired(fields))
    for _ in range(count):
        delete_field(fields, fields.tree(SCHEDULE).key_at(0)[DEADLINE_BYTES:])
        if c.workspace.held_bytes - c.workspace.request_bytes > BYTES_PER_REQUEST:
            break
    if count:
        c.notify(key, EVENT_HEXPIRED)
    return fields.save()
