"""Refuses the requests that would add data to a database that is *full*: at a quota, or on a full disk.

The leader runs a request first and then measures its changes, so any command or script that adds nothing succeeds.

The workers of a job queue must write in order to drain it: they register, lock jobs, and record results. A full
database therefore has some *credit* for such writes, and each removed element earns more. Credit never pays for a
request that only appends to a list or a stream without an expiry, which is what producers do (docs/adr/0071).
"""

cimport cython
from libc.stdint cimport int64_t, uint64_t, uint8_t
from libc.string cimport memchr, memcpy, memset

from fastkv._core.codes cimport KeyType, RECORD_HEADER_BYTES, Status
from fastkv._core.cursor cimport Cursor, cursor_init, load_u64
from fastkv._core.internal_key cimport ESCAPE_BYTES, Key, db_of, to_user
from fastkv._core.redis.staging.changes cimport Change, DELETED, contents_of, data_of, key_of
from fastkv._core.redis.staging.workspace cimport NO_ENTRIES, Workspace, id_of
from fastkv._core.state.capacity.quotas cimport CLUSTER
from fastkv._core.state.effects cimport Effect, read_effect
from fastkv._core.state.pages cimport PAGE_KEY_BYTES, PRIVATE_PREFIX_BYTES, is_private, load_big_endian

from fastkv._core.redis.errors import Abort
from fastkv._core.state.changes.key_events import KeyEvent

cdef enum:
    STARTING_CREDIT = 64 << 10      # lets a worker register; of strings without a TTL, it pays only for counters
    CREDIT_PER_REMOVAL = 16 << 10
    MAX_CREDIT = 16 << 20
    CREDIT_SHARE = 4                # credit may add this fraction of a quota
    NEAR_SHARE = 8                  # a database earns credit once it is within this fraction of a quota
    STRINGS = 1 << <int>KeyType.TYPE_STRING | 1 << <int>KeyType.TYPE_JSON
    QUEUES = 1 << <int>KeyType.TYPE_LIST | 1 << <int>KeyType.TYPE_STREAM
    MIN_EVICTION_WORK = 48          # about what it takes to find and evict one key
    MAX_EVICTION_WORK = 1024        # ... among many deleted keys; more would delay the other databases too much


cdef uint64_t events_named(str names) except? 0:
    return sum([1 << KeyEvent[f"EVENT_{name}"] for name in names.split()])


cdef uint64_t REMOVALS = events_named(
    "LPOP RPOP LREM SPOP SREM HDEL XDEL ZPOPMIN ZPOPMAX ZREM ZREMRANGEBYSCORE ZREMRANGEBYRANK ZREMRANGEBYLEX")
cdef uint64_t APPENDS = events_named("LPUSH RPUSH LINSERT XADD")
# Sidekiq creates its counters when it registers, which may be before it has taken a job.
cdef uint64_t HEARTBEAT = events_named("INCRBY EXPIRE")
# These may lengthen a record a little, but add no data. Reading, claiming and acknowledging entries have no event.
cdef uint64_t HARMLESS = REMOVALS | events_named(
    "DEL EXPIRE PERSIST LTRIM XTRIM XGROUP_CREATECONSUMER XGROUP_DELCONSUMER XGROUP_DESTROY XGROUP_SETID")


@cython.final
cdef class GrowthLimiter:
    """The leader's view of the space that is left."""

    def __init__(self, Workspace workspace not None):
        cdef int db
        self.workspace, self.quotas = workspace, workspace.table.quotas
        self.eviction_work = MIN_EVICTION_WORK
        for db in range(256):
            self.credit[db] = STARTING_CREDIT

    cdef void begin_entry(self) noexcept:
        if self.workspace.in_flight == NO_ENTRIES:
            memset(self.in_flight, 0, sizeof(self.in_flight))
        memcpy(self.pending, self.in_flight, sizeof(self.pending))

    cdef bytes finish_entry(self):
        cdef int db
        if not self.is_active():
            return None
        for db in range(256):
            self.growth[db], self.in_flight[db] = self.pending[db] - self.in_flight[db], self.pending[db]
        return (<const char*>self.growth)[:sizeof(self.growth)]

    cdef void retire(self, bytes growth) noexcept:
        cdef int db
        for db in range(0 if growth is None else 256):
            self.in_flight[db] -= <int64_t>load_u64(<const uint8_t*>growth + 8 * db)

    cdef void count(self, uint8_t db, int64_t nbytes) noexcept:
        self.pending[db] += nbytes
        self.pending[<int>CLUSTER] += nbytes
        if nbytes > 0 and self.quotas.policies[db] and max(
                self.quotas.excess(db) + self.pending[db],
                self.quotas.excess(CLUSTER) + self.pending[<int>CLUSTER]) > 0:
            self.workspace.work += self.eviction_work + nbytes // 64    # so that eviction keeps pace with the writers

    cdef void pace(self, bint is_behind) noexcept:
        if is_behind:
            self.eviction_work = min(self.eviction_work + self.eviction_work // 4, <Py_ssize_t>MAX_EVICTION_WORK)
        else:
            self.eviction_work = max(self.eviction_work - self.eviction_work // 4, <Py_ssize_t>MIN_EVICTION_WORK)

    cdef int64_t room(self, uint8_t db, int scope) noexcept:
        """Return the room for a write to `db` in its own or the cluster's quota."""
        cdef int64_t pending = self.pending[scope]
        cdef int i
        if scope == CLUSTER:        # what caches add is presumably evictable
            for i in range(self.quotas.evicting_count):
                pending -= self.pending[self.quotas.evicting[i]]
        elif self.quotas.policies[db]:
            pending = 0
        return self.quotas.room(scope) - pending

    cdef bint is_nearly_full(self, uint8_t db) noexcept:
        return (
            self.disk != DISK_FREE or self.room(db, db) <= self.quotas.limits[db] // NEAR_SHARE
            or self.room(db, CLUSTER) <= self.quotas.limits[<int>CLUSTER] // NEAR_SHARE)

    cdef void reset_credit(self, uint8_t db) noexcept:
        self.credit[db] = STARTING_CREDIT
        self.spent[db] = self.spent[<int>CLUSTER] = 0

    cdef bint is_overdrawn(self, uint8_t db, int scope) noexcept:
        """Return whether credit has added too much. An older excess, as under a lowered quota, does not count."""
        return min(self.spent[scope], -self.room(db, scope)) > self.quotas.limits[scope] // CREDIT_SHARE

    cdef int admit_request(self, bint forced) except -1:
        cdef uint8_t[256] databases
        cdef uint8_t db
        self.workspace.finish_command()
        cdef int count = self.measure(databases)
        for db in databases[:count]:
            if not self.is_nearly_full(db):
                self.reset_credit(db)
            elif not forced:
                self.admit(db, self.lasting_types[db])
        for db in databases[:count]:
            self.count(db, self.growth[db])
        return 0

    cdef int measure(self, uint8_t* databases) except -1:
        """List the changed databases, set their `growth` and `lasting_types`, and return their number."""
        cdef Workspace workspace = self.workspace
        cdef uint8_t db, old_type = 0
        cdef dict owners = None
        cdef Change* change
        cdef int count = 0
        cdef Key key, old
        for change in workspace.changes.of_request()[:workspace.changes.request_count()]:
            key = key_of(change)
            if is_private(key.at, key.nbytes):
                continue
            workspace.spend(2)
            db = db_of(key.at, key.nbytes)
            if memchr(databases, db, count) == NULL:
                databases[count], self.growth[db], self.lasting_types[db] = db, 0, 0
                count += 1
            old = workspace.value_before(change, &old_type)
            if old.at != NULL or old.nbytes:
                self.growth[db] -= size_of(workspace, key, old_type, old)
            if change.kind == DELETED:
                continue
            self.growth[db] += size_of(workspace, key, change.key_type, contents_of(change))
            self.lasting_types[db] |= 0 if change.lease else 1 << change.key_type
            if id_of(change.key_type, data_of(change)):
                owners = owners or {}
                owners[id_of(change.key_type, data_of(change))] = db
        if owners:
            self.measure_pages(owners)
        return count

    cdef int measure_pages(self, dict owners) except -1:
        """Add the growth of pages to the databases of their collections. One that has lost its key is counted whole."""
        cdef uint8_t old_type = 0
        cdef Change* change
        cdef Key key
        for change in self.workspace.changes.of_request()[:self.workspace.changes.request_count()]:
            key = key_of(change)
            if key.nbytes == PAGE_KEY_BYTES and is_private(key.at, key.nbytes) and key.at[2] == b"p":
                owner = owners.get(load_big_endian(key.at + PRIVATE_PREFIX_BYTES))
                if owner is not None:
                    self.growth[<uint8_t>owner] += (
                        page_size(data_of(change)) - page_size(self.workspace.value_before(change, &old_type)))
        return 0

    cdef int admit(self, uint8_t db, int lasting_types) except -1:
        """Raise Abort unless the request may change a database that is nearly full, and update its credit."""
        cdef Workspace workspace = self.workspace
        cdef int64_t growth = self.growth[db], credit = min(self.credit[db], <int64_t>MAX_CREDIT)
        cdef int64_t own_room = self.room(db, db), shared_room = self.room(db, CLUSTER)
        cdef uint64_t events = 0
        cdef bint removes
        cdef Cursor cursor
        cdef Effect effect
        cursor_init(&cursor, workspace.events.data, workspace.events.length)
        while read_effect(&cursor, &effect):
            events |= <uint64_t>1 << (effect.event if effect.event < 64 else 0)
        removes = events & REMOVALS or not events
        if events & HEARTBEAT == HEARTBEAT:
            lasting_types &= ~<int>STRINGS
        if removes:
            credit += CREDIT_PER_REMOVAL + max(0, -growth)
        if growth > 0 and events & ~HARMLESS:
            if self.disk != DISK_FREE and workspace.held_bytes - workspace.request_bytes > self.disk_room_bytes:
                raise no_space()
            if self.disk >= DISK_FULL or own_room <= 0 or shared_room <= 0:
                credit -= growth
                if (
                    credit < (STARTING_CREDIT if lasting_types & STRINGS and not removes else 0)
                    or events & APPENDS and lasting_types & QUEUES and not removes
                    or self.disk == DISK_EXHAUSTED
                    or self.is_overdrawn(db, db)
                    or self.is_overdrawn(db, CLUSTER)
                ):
                    raise self.refusal(db)
        self.credit[db] = credit
        self.spent[db] = max(0, self.spent[db] + growth) if own_room <= 0 else 0
        self.spent[<int>CLUSTER] = max(0, self.spent[<int>CLUSTER] + growth) if shared_room <= 0 else 0
        return 0

    cdef object refusal(self, uint8_t db):
        cdef int scope = db if self.room(db, db) <= 0 else <int>CLUSTER
        if self.room(db, scope) > 0:
            return no_space()
        return Abort(
            b"OOM command not allowed when used memory > 'maxmemory'. %b has reached its quota of %d bytes; delete "
            b"keys, or raise it with `fastkv quota set`" % (
                b"The cluster" if scope == CLUSTER else b"Database %d" % db, self.quotas.limits[scope]),
            Status.QUOTA_EXCEEDED)


cdef object no_space():
    return Abort(b"MISCONF the disk is full; nothing was written, reads and deletions still work", Status.NO_SPACE)


cdef inline int64_t size_of(Workspace workspace, Key key, uint8_t key_type, Key value) noexcept:
    """Return the live bytes of a key, with the applied pages of its collection."""
    cdef int64_t record_bytes = to_user(key.at, key.nbytes).nbytes + RECORD_HEADER_BYTES + value.nbytes
    return record_bytes + workspace.table.usage.page_bytes(id_of(key_type, value))


cdef inline int64_t page_size(Key page) noexcept:
    """Return the live bytes of a page. One that is missing or only on disk counts as 0."""
    return PAGE_KEY_BYTES - ESCAPE_BYTES + RECORD_HEADER_BYTES + page.nbytes if page.nbytes else 0
