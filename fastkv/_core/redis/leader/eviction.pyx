"""Evicts keys on the leader, at the end of the entry that exceeds a quota. Followers apply ordinary deletions.

A policy gives each evictable key a *score*, and the lowest scores should go first. The store cannot return a random
key, so a *sweep* walks through the database in laps. Each lap samples the scores of the keys that it keeps, and the
next one evicts keys of the lowest quarter. Finding a key thus takes about four visits, and the walk reads the disk in
order. A new leader starts with a lap that only samples.
"""

cimport cython
from libc.stdint cimport int64_t, uint64_t, uint8_t

from fastkv._core.codes cimport RECORD_HEADER_BYTES
from fastkv._core.internal_key cimport to_user
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.record cimport record_lease, record_mod_revision, record_type
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.leader.growth cimport GrowthLimiter
from fastkv._core.redis.encoding.slices cimport borrow, nothing
from fastkv._core.redis.staging.workspace cimport Value, id_of
from fastkv._core.state.capacity.quotas cimport ALLKEYS_LRU, CLUSTER, Quotas, VOLATILE_LRU, VOLATILE_TTL
from fastkv._core.state.changes.key_events cimport EVENT_EVICTED
from fastkv._core.state.digest cimport digest_bytes
from fastkv._core.state.pages cimport HEAD_BYTES, collection_id
from fastkv._core.state.views.read_view cimport Merge, TableView

from fastkv._core.internal_key import internal_range
from fastkv._core.state.keyspace import scan_span

cdef enum:
    KEYS_PER_SCAN = 256
    BYTES_PER_SCAN = 1 << 20        # of keys
    WORK_PER_KEY = 5
    WORK_PER_SCAN = 150
    EVICTED_SHARE = 4               # a lap evicts this fraction of the keys
    NOT_EVICTABLE = 0               # in place of a score


@cython.final
cdef class Sweep:
    """A sweep that has not started."""

    def __init__(self, uint8_t db, uint8_t policy):
        self.db, self.policy, self.candidates = db, policy, []
        self.position, self.end = internal_range(db, b"", b"")


@cython.final
cdef class Evictor:
    """The eviction of one leader."""

    def __init__(self, Context context not None, GrowthLimiter limiter not None):
        self.context, self.workspace, self.table = context, context.workspace, context.workspace.table
        self.limiter, self.sweeps = limiter, {}

    cdef int evict(self, Py_ssize_t work, Py_ssize_t nbytes) except -1:
        cdef Quotas quotas = self.table.quotas
        cdef uint8_t db, largest = quotas.evicting[0]
        cdef int i
        if not (quotas.any_limit and quotas.evicting_count):
            return 0
        self.work_limit, self.bytes_limit = self.workspace.work + work, self.workspace.held_bytes + nbytes
        self.table.recency.is_recording = False
        try:
            for i in range(quotas.evicting_count):      # the revision varies the order, so that all get their turn
                db = quotas.evicting[(i + self.table.revision) % quotas.evicting_count]
                self.evict_from(db, db)
                if quotas.evictable(db) > quotas.evictable(largest):
                    largest = db
            self.evict_from(largest, CLUSTER)
            self.limiter.pace(self.workspace.work >= self.work_limit)
        finally:
            self.table.recency.is_recording = self.table.recency.is_used
        return 0

    cdef int evict_from(self, uint8_t db, int scope) except -1:
        """Evict keys of a database while its own or the cluster's quota is exceeded."""
        cdef Quotas quotas = self.table.quotas
        cdef Sweep sweep = self.sweeps.get(db)
        cdef int fruitless_laps = 0
        if sweep is None or sweep.policy != quotas.policies[db]:
            sweep = self.sweeps[db] = Sweep(db, quotas.policies[db])
        while (
            quotas.excess(scope) + self.limiter.pending[scope] > 0 and quotas.evictable(db) and fruitless_laps < 3
            and self.workspace.work < self.work_limit and self.workspace.held_bytes < self.bytes_limit
        ):
            if sweep.candidates:
                nbytes, fruitless_laps = sweep.candidates.pop(), 0
                self.evict_key(sweep, sweep.candidates.pop(), nbytes)
            elif self.scan(sweep) and not sweep.candidates:
                fruitless_laps += 1
        return 0

    cdef int evict_key(self, Sweep sweep, bytes key, int64_t nbytes) except -1:
        """Evict a candidate as a request of its own, unless it has been used or changed since the scan."""
        cdef Value value
        cdef uint64_t score
        if self.workspace.changes.find(borrow(key)) != NULL:
            return 0
        self.workspace.begin_request()
        value = self.workspace.find(borrow(key))
        if value is None:
            return 0
        score = self.score(sweep, key, value.revision, value.lease)
        if NOT_EVICTABLE < score <= sweep.threshold:
            if id_of(value.key_type, value.stored):
                self.workspace.drop_pages(value.stored)
            self.workspace.set(borrow(key), 0, nothing(), 0, False)
            self.workspace.notify(borrow(key), EVENT_EVICTED)
            self.workspace.finish_request(0)
            self.limiter.count(sweep.db, -nbytes)
        return 0

    cdef bint scan(self, Sweep sweep) except -1:
        """Visit the next keys, and collect the candidates among them. Return whether the lap has ended."""
        cdef TableView view
        cdef Merge keys
        cdef const uint8_t* record
        cdef uint64_t score
        cdef int64_t nbytes, visited_bytes = 0
        cdef int _
        cdef bint blocking = self.table.blocking
        self.table.blocking, sweep.waited = sweep.waited, True      # a fetched range is read even if it appears cold
        try:
            self.table.require_span(scan_span(sweep.position, sweep.end, KEYS_PER_SCAN, BYTES_PER_SCAN, False, True))
        finally:
            self.table.blocking = blocking
        sweep.waited = False
        view = self.table.open_now()
        try:
            keys = Merge(view, view.revision, sweep.position, sweep.end, False, RECORD_HEADER_BYTES + HEAD_BYTES)
            for _ in range(KEYS_PER_SCAN):
                if visited_bytes >= BYTES_PER_SCAN:
                    break
                if not keys.advance():
                    end_lap(sweep)
                    return True
                visited_bytes += len(keys.key)
                record, nbytes = keys.record.at, keys.record.nbytes
                score = self.score(sweep, keys.key, record_mod_revision(record), record_lease(record))
                if score == NOT_EVICTABLE or self.workspace.changes.find(borrow(keys.key)) != NULL:
                    continue
                if score > sweep.threshold:
                    self.keep(sweep, score)
                    continue
                if record_type(record):
                    nbytes += self.table.usage.page_bytes(
                        collection_id(record + RECORD_HEADER_BYTES, nbytes - RECORD_HEADER_BYTES))
                sweep.candidates += keys.key, nbytes + to_user(keys.key, len(keys.key)).nbytes
            sweep.position = keys.key + b"\0"
            return False
        finally:
            self.workspace.work += WORK_PER_SCAN + WORK_PER_KEY * view.examined_keys
            self.table.close_now(view)

    cdef uint64_t score(self, Sweep sweep, bytes key, uint64_t revision, uint64_t lease) noexcept:
        """Return the score of a key whose record has this revision and lease field."""
        cdef uint8_t policy = sweep.policy
        if not lease & TTL_FLAG and (lease or policy < ALLKEYS_LRU):
            return NOT_EVICTABLE
        if policy == VOLATILE_TTL:
            return lease
        if policy == ALLKEYS_LRU or policy == VOLATILE_LRU:
            return max(revision, self.table.recency.last_read(key, len(key), self.table.revision))
        return digest_bytes(key, len(key), sweep.laps) | 1

    cdef void keep(self, Sweep sweep, uint64_t score) noexcept:
        """Add a score to the lap's uniform sample."""
        cdef uint64_t at = sweep.kept if sweep.kept < SAMPLES else self.context.random() % (sweep.kept + 1)
        sweep.kept += 1
        if at < SAMPLES:
            sweep.samples[at] = score


cdef int end_lap(Sweep sweep) except -1:
    cdef int i
    cdef list scores = sorted([sweep.samples[i] for i in range(min(sweep.kept, <uint64_t>SAMPLES))])
    if scores:
        sweep.threshold = scores[len(scores) // EVICTED_SHARE]
    sweep.laps += 1
    sweep.kept, sweep.position = 0, internal_range(sweep.db, b"", b"")[0]
    return 0
