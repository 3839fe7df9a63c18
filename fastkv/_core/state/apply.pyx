"""The apply loop. It uses no clock or randomness, and allocates no Python object per operation.

A command changes one key (`keyspace.pyx`) or a range, executes a transaction (`transaction.pyx`), or grants, renews or
revokes a lease (`leases.pyx`). Redis commands are logged as their effects (`effects.pyx`). `result.pxd`
defines the encoding of results.

A command with a session or an idempotency key is applied once, even if it appears in the log several times.
`sessions.pyx` and `idempotency.pyx` save the results.

The *state hash* is the sum, modulo 2^64, of the digests of all keys with their records and of all system records. A sum
is independent of order, so it can be updated incrementally, and checkpoints, snapshots and replays do not change it.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport UINT64_MAX, int64_t, uint32_t, uint64_t, uint8_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport (
    CommandFlag, ENTRY_HEADER_BYTES, KEY_RETENTION_MIN_VERSION, Kind, LeaseOp, MANY_LEASES_MIN_VERSION,
    MAX_BYTES_PER_ENTRY, OLD_LEASES, PRIVATE_DB, RECORD_HEADER_BYTES, RESULT_BYTES, SITES_MIN_VERSION, Status,
)
from fastkv._core.cursor cimport load_u32, load_u64
from fastkv._core.fiber cimport sort_in_steps
from fastkv._core.internal_key cimport Key, hash_key
from fastkv._core.limits cimport KEY_WORK, Limit, REFUSAL_BYTES, allowed
from fastkv._core.log.as_user cimport User, unwrap
from fastkv._core.log.command cimport has_client_key, is_idempotency_key, parse_command, parse_session, peek_key
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.operations cimport Argument, Command, Operation, has_key, operation_by_kind
from fastkv._core.record cimport record_mod_revision
from fastkv._core.state.capacity.quotas cimport QUOTAS_KEY, Quotas
from fastkv._core.state.capacity.recency cimport Recency
from fastkv._core.state.capacity.usage cimport Usage
from fastkv._core.state.changes.deleted_ranges cimport DeletedRanges
from fastkv._core.state.changes.history cimport Cause, History
from fastkv._core.state.effects cimport EffectsReader, has_few_effects, queue_effect_reads
from fastkv._core.state.field_timers cimport timer_deadline, timers_from
from fastkv._core.state.idempotency cimport IdempotencyKeys, KEY_REUSED, KEY_SEEN, KeyLookup
from fastkv._core.state.keyspace cimport KeyState, Keyspace, LOGINS_KEY
from fastkv._core.state.lease_access cimport LeaseAccess
from fastkv._core.state.leases cimport (
    ExpiringKey, Expiry, LARGE_LEASE_KEYS, Lease, MAX_EXPIRED_PER_ENTRY, entry_key, expiry_weight,
)
from fastkv._core.state.memory.memtable cimport Memtable, PREFETCH_BATCH
from fastkv._core.state.memory.record_cache cimport RecordCache
from fastkv._core.state.result cimport Result, write_result
from fastkv._core.state.sessions cimport NEW, SequenceState, Session, TOO_OLD
from fastkv._core.state.shards.command_slots cimport is_served
from fastkv._core.state.shards.shard_state cimport COPY_HEADER_BYTES
from fastkv._core.state.state_hash cimport FINEST_STEP, HashPoints
from fastkv._core.state.store.store_lookup cimport StoreLookup
from fastkv._core.state.string_editor cimport StringEditor
from fastkv._core.state.transaction cimport TxnUsage, apply_txn, delete_range, new_usage, queue_txn_reads
from fastkv._core.state.views.read_view cimport TableView

from contextlib import closing

from fastkv._core.limits import RequestLimits
from fastkv._core.state.changes.history import visible_part
from fastkv._core.state.store.store_lookup import WouldBlock
from fastkv._core.state.keyspace import EmptyView
from fastkv._core.state.system_records import load_system_state
from fastkv._core.state.views.read_view import decode_items
from fastkv.model.revision_jumps import PROMOTION_STEP
from fastkv.model.sites import REVISION_BLOCK, TIMED_PROMOTIONS_MIN_VERSION

cdef Py_ssize_t NO_LIMIT = <Py_ssize_t>1 << 62
# A grant whose log index is taken by a chosen ID adds multiples of this, so its ID is not that of any other grant.
cdef uint64_t LEASE_ID_STRIDE = <uint64_t>1 << 42
cdef uint64_t LEASE_ID_BLOCK = REVISION_BLOCK
cdef uint64_t SHORTEST_JUMP = PROMOTION_STEP
cdef uint64_t TIMED_PROMOTIONS_VERSION = TIMED_PROMOTIONS_MIN_VERSION
cdef size_t NO_VALUE_LIMIT = 1 << 32      # limits are enforced on admission; committed entries are always applied
cdef size_t CACHE_SHARE = 10              # the cache of a large store is this fraction of the live bytes
cdef tuple LOGIN_GROUPS = (b"", *[bytes([group]) for group in range(256)])

SLICE_WORK = 16 << 20
"""The default of `Table.slice_work`. It takes about 10 ms."""


class CorruptEntry(AssertionError):
    """A committed entry cannot be decoded. The node must stop."""


cdef inline bint is_valid_copy(const uint8_t* body, Py_ssize_t nbytes) noexcept nogil:
    nbytes -= <int>COPY_HEADER_BYTES + <int>ENTRY_HEADER_BYTES
    return nbytes >= 0 and load_u32(body + COPY_HEADER_BYTES) == nbytes


cdef inline bint has_many_leases(Keyspace keys) noexcept:
    return keys.limits.version >= MANY_LEASES_MIN_VERSION


cdef bint refuse_grant(Keyspace keys, Result* result) noexcept:
    """Set the result and return True if the cluster has as many leases as it may have."""
    if keys.leases.count < OLD_LEASES:
        return False
    if keys.limits.is_agreed and has_many_leases(keys):
        if not keys.exceeds(Limit.LEASE_COUNT, keys.leases.count + 1):
            return False
        result.payload = <const uint8_t*>keys.refusal
        result.payload_len = REFUSAL_BYTES
    result.status = Status.TOO_MANY_LEASES
    return True


cdef bint refuse_client_key(Table table, const Command* command, Result* result) noexcept:
    """Set the result and return True if there is no memory for another idempotency key."""
    cdef int64_t needed_bytes = table.idempotency_keys.bytes_with_another(table.leases.time_ms)
    if command.kind == Kind.ENTRY_DELETE_RANGE:     # shards send these to each other, so they have a reserve
        needed_bytes -= allowed(&table.limits, Limit.IDEMPOTENCY_MEMORY) // 16
    if not table.exceeds(Limit.IDEMPOTENCY_MEMORY, needed_bytes):
        return False
    result.status, result.payload, result.payload_len = Status.OVERLOADED, <const uint8_t*>table.refusal, REFUSAL_BYTES
    return True


cdef void size_cache(Table table) noexcept:
    table.cache.allow(max(table.small_cache_bytes, <size_t>table.usage.used(PRIVATE_DB) // CACHE_SHARE))


cdef class Table(Keyspace):
    """The complete replicated state, layered over a store.

    `store_get(key)` returns the record of a key that is in no memtable, or None. `store_view()` opens a view of the
    store, and `store_leased()` returns (key, lease field) for every expiring key. `store_measure(usage)` adds all its
    records to a `Usage` faster than a view can.

    `revision`, `key_count`, `state_hash` and `system_records` are the store's initial values. System records are the
    (key, record) pairs that `load_system_state` reads: sessions, idempotency keys, leases and so on.
    """

    def __init__(
        self, store_get, uint64_t revision=0, uint64_t key_count=0, uint64_t state_hash=0, system_records=(), *,
        store_view=EmptyView, store_leased=tuple, store_peek=None, store_is_warm=None, store_measure=None,
        size_t cache_bytes=0, size_t small_cache_bytes=0, Py_ssize_t slice_work=SLICE_WORK,
    ):
        self.store_get, self.store_view, self.store_leased = store_get, store_view, store_leased
        self.store_peek, self.store_is_warm = store_peek or store_get, store_is_warm
        self.store_lookup = store_get if isinstance(store_get, StoreLookup) else None
        self.cache_bytes, self.slice_work, self.max_prev_bytes = cache_bytes, slice_work, MAX_BYTES_PER_ENTRY
        self.small_cache_bytes = small_cache_bytes or cache_bytes
        self.set_limits(RequestLimits(), is_agreed=False, version=0)
        self.blocking = True
        self.fetch_queue = []
        self.txn_payload = WriteBuffer()
        self.expired_count = 0
        self.views = []
        self.newest_view = 0
        self.payload = WriteBuffer()
        self.dropped = WriteBuffer()
        self.deleted_ranges = DeletedRanges()
        self.effects = EffectsReader()
        self.store_measure, self.quotas, self.recency = store_measure, Quotas(), Recency()
        self.restart(revision, key_count, state_hash, system_records)

    def restart(self, uint64_t revision, uint64_t key_count, uint64_t state_hash, system_records):
        """Reset the table to the store's current state. All views must be closed.

        Raises ValueError if `system_records` is invalid.
        """
        if self.views:
            raise AssertionError(f"cannot restart the table: {len(self.views)} views are open")
        self.active = Memtable()
        self.effects.editor = StringEditor()
        self.flushing = None
        self.cache = RecordCache(self.cache_bytes)
        self.borrowed = None
        self.revision = revision
        self.key_count = key_count
        self.has_garbage, self.changed_timers, self.first_timer = True, [], timers_from(0)
        self.history = History(revision)
        self.system_state = load_system_state(system_records)
        (self.sessions, self.idempotency_keys, self.leases, self.auth, self.deletions, self.key_counts,
         self.compaction, self.shard) = self.system_state
        self.slots = self.shard.slots
        self.lease_access = LeaseAccess(self.leases, self.auth)
        if self.leases.time_ms:         # if the time was never set, no key can have a lease
            self.leases.load_keys(self.store_leased())
        self.load_usage()
        size_cache(self)
        self.logins = {}
        for group in LOGIN_GROUPS if self.key_counts.counts[<int>PRIVATE_DB] else ():
            if (logins := self.store_get(LOGINS_KEY + group)) is not None:
                self.logins[group] = logins[RECORD_HEADER_BYTES:]
        self.data_hash = 0
        self.data_hash = state_hash - self.hash_now()
        self.points = HashPoints()
        self.find_first_timer()

    def track_deletions(self):
        """Create the table of deletion revisions, unless it exists. Call it only while applying an entry."""
        if self.deletions.revisions is None:
            self.deletions.commit(self.revision)

    def skip_revisions(self, uint64_t revision, *, bint compacts=True):
        """Continue at a much later revision, and without the history, so that no reader can continue across the gap.

        Without `compacts`, the compaction revision and therefore the state hash stay the same.
        """
        self.revision = revision
        self.history = History(revision)
        if compacts:
            self.compaction.raise_to(revision)

    cdef int load_usage(self) except -1:
        """Count the store's live bytes, and read its quotas."""
        cdef bytes record = self.store_get(QUOTAS_KEY) if self.key_counts.counts[<int>PRIVATE_DB] else None
        self.usage = Usage()
        if self.key_count and self.store_measure is not None:
            self.store_measure(self.usage)
        elif self.key_count:
            with closing(self.store_view()) as view:
                self.usage.add_records(view.range(b"", b"", False))
        if record is None:
            return self.load_quotas(NULL, 0)
        return self.load_quotas(<const uint8_t*>record + RECORD_HEADER_BYTES, len(record) - RECORD_HEADER_BYTES)

    # -- the timers of hash fields -------------------------------------------------------------------------------------

    @property
    def first_timer_ms(self):
        """A lower bound of the deadlines of all hash fields, or None if no field has one."""
        return None if self.first_timer is None else timer_deadline(self.first_timer)

    def has_deadlines(self):
        """Return whether any key or lease will expire."""
        return self.leases.next_expiry() != NULL

    def find_first_timer(self):
        """Make `first_timer_ms` exact, unless an entry has paused. This may read a few pages of the store."""
        cdef Key record
        if self.first_timer is None or self.is_applying:
            return
        if not self.key_counts.counts[<int>PRIVATE_DB]:
            self.first_timer = None
        elif not self.find_record(self.first_timer, len(self.first_timer), &record.at, &record.nbytes):
            found = self.scan_now(self.first_timer, timers_from(UINT64_MAX), 1, 0, False, True)[0]
            self.first_timer = b"\xff\xff" + next(decode_items(found))[0] if found else None

    # -- historical reads ----------------------------------------------------------------------------------------------

    def get_as_of(self, bytes key not None, uint64_t revision):
        """Return (status, revision, record) for an internal key at `revision`, from the changes in memory.

        If that revision is not available, the result has the nearest one that is. The record is empty unless the
        status is OK.
        """
        if revision > self.revision:
            return Status.FUTURE_REVISION, self.revision, b""
        if revision < self.history.compacted:
            return Status.COMPACTED, self.history.compacted, b""
        is_unchanged = 0 < self.peek_mod_revision(key) <= revision      # saves visiting all later changes
        if not is_unchanged and (replaced := self.history.record_at(key, revision, self.get)) is not None:
            return replaced
        if (record := self.get(key)) is None:
            return Status.KEY_NOT_FOUND, revision, b""
        return Status.OK, revision, visible_part(record)

    def peek_mod_revision(self, bytes key not None):
        """Return the revision of an internal key's last change, or 0 if it is missing or would be read from disk."""
        cdef bint blocking = self.blocking
        self.blocking = False
        try:
            record = None if self.is_applying else self.get(key)
        except WouldBlock:
            return 0
        finally:
            self.blocking = blocking
        return 0 if record is None else record_mod_revision(<bytes>record)

    # -- applying ----------------------------------------------------------------------------------------------------

    def apply(
        self, EntryBatch batch not None, Py_ssize_t start, Py_ssize_t stop, uint64_t first_index,
        WriteBuffer results=None, bint blocking=True,
    ):
        """Apply entries `start` to `stop - 1` of a committed batch, appending their results to `results` if given.

        `first_index` is the log index of entry `start`. Returns the position after the last entry applied. That is less
        than `stop` if the payloads exceed MAX_PAYLOAD_BYTES_PER_CALL, or once it has done `slice_work`.

        Unless `blocking`, it also stops at an entry that needs a record from disk, and adds that to `fetch_queue`.

        In a fiber, an entry pauses after each slice of its own, and is the last of the call.

        Raises CorruptEntry if an entry cannot be decoded.
        """
        cdef Result result
        cdef const uint8_t* at
        cdef Py_ssize_t payload_bytes = 0, work_limit = self.work + self.slice_work
        cdef uint64_t index = first_index, pauses = self.pauses
        cdef Py_ssize_t i = start
        if not 0 <= start <= stop <= batch.count:
            raise IndexError(f"entries {start} to {stop} are out of range for a batch of {batch.count}")
        batch.index_entries()
        self.blocking = blocking
        self.hash_before = 0 if self.effects.editor.undigested_bytes else self.hash_now()
        try:
            for i in range(start, stop):
                if not (i - start) % PREFETCH_BATCH:
                    self.prefetch_entries(batch, i, min(stop, i + PREFETCH_BATCH))
                at = <const uint8_t*>PyBytes_AS_STRING(batch.data) + batch.offsets[i]
                result = Result(0, NULL, 0, Status.OK, 0)
                self.changed_keys = self.written_bytes = self.replaced_bytes = 0
                self.begin_slice()
                self.apply_entry(at[4], at + ENTRY_HEADER_BYTES, load_u32(at), index, &result)
                if not index % FINEST_STEP and self.effects.editor.may_digest_at(index):
                    self.points.record(index, self.hash_now())
                index += 1
                if results is not None:
                    write_result(&result, results.extend(RESULT_BYTES + <Py_ssize_t>result.payload_len))
                    payload_bytes += result.payload_len
                if result.payload_len >= MAX_PAYLOAD_BYTES_PER_CALL:        # free their memory
                    self.payload.clear()
                    self.txn_payload.clear()
                if payload_bytes >= MAX_PAYLOAD_BYTES_PER_CALL or self.work >= work_limit or self.pauses != pauses:
                    return i + 1
        except WouldBlock as blocked:
            self.fetch_queue.append(blocked.args[0])
            return i
        finally:
            self.blocking = True
        return stop

    def may_pause(self, EntryBatch batch not None):
        """Return whether an entry of a batch may be long, so that `apply` needs a fiber."""
        cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(batch.data)
        cdef Py_ssize_t _
        if len(batch.data) > min(self.slice_work // 8, <Py_ssize_t>SHORT_BATCH_BYTES):
            return True
        for _ in range(batch.count):
            if at[4] == Kind.ENTRY_EFFECTS:
                if not has_few_effects(at + ENTRY_HEADER_BYTES, load_u32(at)):
                    return True
            elif at[4] != Kind.ENTRY_PUT and at[4] != Kind.ENTRY_DELETE and at[4] != Kind.NOOP:
                return True
            at += ENTRY_HEADER_BYTES + load_u32(at)
        return False

    cdef Key key_of_entry(self, const uint8_t* entry) noexcept nogil:
        cdef const Operation* operation = operation_by_kind(entry[4])
        cdef const uint8_t* body = entry + ENTRY_HEADER_BYTES
        cdef const uint8_t* key = NULL
        cdef Py_ssize_t key_len = 0
        if entry[4] == Kind.ENTRY_COPY and is_valid_copy(body, load_u32(entry)):
            return self.key_of_entry(body + COPY_HEADER_BYTES)
        if operation != NULL and has_key(operation):
            key = peek_key(body, load_u32(entry), &key_len)
        return Key(NULL, 0) if key == NULL else self.internal(body[3], key, key_len)

    def queue_reads(self, EntryBatch batch not None, Py_ssize_t start, Py_ssize_t max_queued):
        """Add the cold records of the entries from `start` on to `fetch_queue`, until that has `max_queued` items.

        Returns the position after the last entry examined. The entries need not be committed.
        """
        cdef bint blocking = self.blocking
        cdef Py_ssize_t i
        if not 0 <= start <= batch.count:
            raise IndexError(f"entry {start} is out of range for a batch of {batch.count}")
        batch.index_entries()
        self.blocking = False
        try:
            for i in range(start, batch.count):
                if len(self.fetch_queue) >= max_queued:
                    return i
                self.queue_entry_reads(<const uint8_t*>PyBytes_AS_STRING(batch.data) + batch.offsets[i])
        finally:
            self.blocking = blocking
        return batch.count

    cdef int queue_entry_reads(self, const uint8_t* entry) except -1:
        cdef const uint8_t* body = entry + ENTRY_HEADER_BYTES
        cdef Py_ssize_t nbytes = load_u32(entry)
        cdef const Operation* operation
        cdef TxnUsage usage = new_usage()
        cdef int kind = entry[4]
        cdef Command command
        cdef User user
        cdef Key key
        if kind == Kind.ENTRY_COPY and is_valid_copy(body, nbytes):
            return self.queue_entry_reads(body + COPY_HEADER_BYTES)
        if kind == Kind.ENTRY_EFFECTS:
            return queue_effect_reads(self, body, nbytes) if nbytes <= EXAMINED_ENTRY_BYTES else 0
        if kind == Kind.ENTRY_AS_USER:
            kind = unwrap(&body, &nbytes, &user)
        operation = operation_by_kind(kind) if kind >= 0 else NULL
        if operation == NULL or parse_command(operation, body, nbytes, NO_VALUE_LIMIT, &command) != Status.OK:
            return 0
        if has_key(operation):
            key = self.internal(command.db, command.key, command.key_len)
            self.queue_if_cold(key.at, key.nbytes)
        elif operation.argument == Argument.STEPS and nbytes <= EXAMINED_ENTRY_BYTES:
            queue_txn_reads(self, &command, &usage)
        return 0

    cdef int prefetch_entries(self, EntryBatch batch, Py_ssize_t start, Py_ssize_t stop) except -1:
        cdef uint32_t[PREFETCH_BATCH] hashes
        cdef Key key
        cdef Py_ssize_t i
        cdef int count = 0
        for i in range(start, stop):
            key = self.key_of_entry(<const uint8_t*>PyBytes_AS_STRING(batch.data) + batch.offsets[i])
            if key.at != NULL:
                hashes[count] = hash_key(key.at, key.nbytes)
                count += 1
        if count > 1:
            self.prefetch_keys(hashes, count)
        return 0

    cdef int apply_entry(
        self, uint8_t kind, const uint8_t* body, Py_ssize_t nbytes, uint64_t index, Result* result,
    ) except -1:
        cdef const Operation* operation = operation_by_kind(kind)
        cdef Command command
        cdef uint32_t grace_ms, limit = 0
        cdef uint64_t number = 0
        cdef int wrapped, status = Status.OK
        cdef User sender
        cdef const User* user = NULL
        if kind == Kind.ENTRY_AS_USER:
            wrapped = unwrap(&body, &nbytes, &sender)
            if wrapped < 0:
                status = Status.INVALID_REQUEST
            else:
                operation, user = operation_by_kind(wrapped), &sender
        if operation != NULL:
            status = parse_command(operation, body, nbytes, NO_VALUE_LIMIT, &command)
            if status == Status.OK:
                if command.flags & CommandFlag.WITH_SESSION:
                    return self.apply_once(operation, &command, user, index, result)
                return self.dispatch_command(operation, &command, user, index, result)
        elif kind == Kind.ENTRY_EFFECTS:
            status = self.effects.apply(self, body, nbytes, index, &self.expired_count)
        elif kind == Kind.ENTRY_SESSION:
            status = parse_session(body, nbytes, &limit, &number)
            if status == Status.OK:
                result.revision = number or index
                return self.sessions.open(result.revision, index, limit)
        elif kind == Kind.ENTRY_TIME:
            limit = load_u32(body + 8) if nbytes >= 12 else MAX_EXPIRED_PER_ENTRY
            grace_ms = load_u32(body + 12) if nbytes >= 16 else 0
            if nbytes in (8, 12, 16, 24, 32) and (limit or grace_ms) and limit <= MAX_EXPIRED_PER_ENTRY:
                self.apply_time(load_u64(body), limit, grace_ms, load_u64(body + 16) if nbytes >= 24 else 0)
                if nbytes == 32:
                    self.leases.set_offset(<int64_t>load_u64(body + 24))
            else:
                status = Status.INVALID_REQUEST
        elif kind == Kind.ENTRY_RULES:
            status = Status.OK if nbytes >= 8 else Status.INVALID_REQUEST
            if status == Status.OK:
                self.auth.apply_change(body, nbytes)
        elif kind == Kind.ENTRY_SHARDS:
            status = self.shard.apply_change(self, body[:nbytes], self.hash_now(), False)
            if status == Status.CHANGE_REFUSED:
                result.status, status = status, Status.OK
        elif kind == Kind.ENTRY_COPY:
            status = self.apply_copy(body, nbytes) if is_valid_copy(body, nbytes) else Status.INVALID_REQUEST
        if status != Status.OK:
            raise CorruptEntry(f"committed entry {index}, of kind {kind} and {nbytes} bytes, is corrupt")
        result.revision = self.revision
        return 0                    # a no-op, or an entry that matters only to Raft

    cdef int apply_copy(self, const uint8_t* body, Py_ssize_t nbytes) except -1:
        """Apply an entry of a standby's source as the source did, without its replies and messages."""
        cdef Result unused = Result(0, NULL, 0, Status.OK, 0)
        cdef const uint8_t* entry = body + COPY_HEADER_BYTES
        cdef bint collecting = self.effects.collecting
        if not self.shard.awaits(load_u64(body)):
            return Status.OK
        self.effects.collecting = False
        try:
            if entry[4] == Kind.ENTRY_SHARDS:
                change = entry[ENTRY_HEADER_BYTES:nbytes - COPY_HEADER_BYTES]
                self.shard.apply_change(self, change, self.hash_now(), True)
            elif entry[4] != Kind.ENTRY_COPY:       # the source has skipped those
                self.apply_entry(entry[4], entry + ENTRY_HEADER_BYTES, load_u32(entry), load_u64(body), &unused)
        finally:
            self.effects.collecting = collecting
        self.shard.position, self.shard.changed = load_u64(body), True
        return Status.OK

    cdef int apply_once(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1:
        """Apply a session's command. For a duplicate, return the saved result instead."""
        cdef Session* session
        cdef SequenceState known
        if is_idempotency_key(command.client_id):
            return self.apply_keyed(operation, command, user, index, result)
        session = self.sessions.find(command.client_id)
        known = TOO_OLD
        if session != NULL:
            known = self.sessions.lookup(session, command.sequence, result)
            if known == NEW:
                self.dispatch_command(operation, command, user, index, result)
                self.sessions.save(session, command.sequence, result)
            self.sessions.touch(session, index)
        if known == TOO_OLD:
            result.status = Status.SESSION_EXPIRED
        return 0

    cdef int apply_keyed(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1:
        """Apply a command with an idempotency key. For a duplicate, return the saved result instead."""
        cdef IdempotencyKeys keys = self.idempotency_keys
        cdef KeyLookup known = keys.lookup(command, result)
        cdef bint has_retention = self.limits.version >= KEY_RETENTION_MIN_VERSION
        cdef bint is_timed = has_retention and has_client_key(command)
        if known == KEY_SEEN:
            return 0
        if known == KEY_REUSED:
            result.status = Status.INVALID_REQUEST
        elif has_retention and keys.may_have_evicted(command):
            result.status = Status.SESSION_EXPIRED
        elif not is_timed or not refuse_client_key(self, command, result):
            self.dispatch_command(operation, command, user, index, result)
            if result.status not in (Status.QUOTA_EXCEEDED, Status.MOVED, Status.NO_SLOTS):     # a retry may succeed
                keys.save(command, index, result, is_timed, self.leases.time_ms)
        return keys.expire(self.leases.time_ms)         # last, because a command that waits for the disk starts again

    cdef int dispatch_command(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1:
        cdef int changed
        cdef bint is_allowed
        if self.slots is not None and not is_served(self, operation, command, result):
            return 0
        if user != NULL:
            is_allowed = self.lease_access.allows(user, operation, command)
            self.work += self.lease_access.work
            if not is_allowed:
                result.status, result.revision = Status.PERMISSION_DENIED, self.revision
                return 0
        if operation.decide != NULL:
            changed = self.apply_command(operation, command, result, False)
        elif operation.argument == Argument.STEPS:
            changed = apply_txn(self, command, self.txn_payload, result)
        elif operation.argument == Argument.RANGE_END:
            changed = self.apply_range(command, result)
        elif operation.argument == Argument.REVISION:
            changed = self.apply_revision(operation.kind, load_u64(command.value), result)
        else:
            changed = self.apply_lease(command, user.user_id if user != NULL else 0, index, result)
        if self.limits.is_agreed and result.status in (Status.TOO_MANY_KEYS, Status.TRANSACTION_TOO_LARGE):
            result.payload, result.payload_len = <const uint8_t*>self.refusal, REFUSAL_BYTES
        return self.finish_entry(changed)

    cdef bint try_append(self, Key key, Key data, KeyState* old, uint64_t lease) except -1:
        return self.effects.editor.try_append(self, key, data, old, lease)

    cdef int apply_range(self, const Command* command, Result* result) except -1:
        cdef TxnUsage usage = new_usage()
        result.status = delete_range(self, command, &usage)
        result.revision = self.revision + usage.changed
        if result.status == Status.OK:
            result.payload, result.payload_len = self.number_payload(usage.keys - usage.foreign_keys), 8
        return usage.changed

    cdef int apply_lease(self, const Command* command, uint64_t owner, uint64_t index, Result* result) except -1:
        """Grant, renew or revoke a lease. Return whether any keys were deleted."""
        cdef const uint8_t* request = command.value
        cdef Lease* lease
        cdef Cause cause = Cause.DELETED
        cdef bint any_keys, blocking = self.blocking
        cdef bint is_pausable = request[1] == 1 and command.flags & CommandFlag.STRICT      # older nodes ignore it
        cdef uint64_t lease_id = index if request[0] == LeaseOp.GRANT else load_u64(request + 8)
        result.revision = self.revision
        # Promotions and restores reuse log indexes, but no revisions.
        if request[0] == LeaseOp.GRANT and self.limits.version >= TIMED_PROMOTIONS_VERSION:
            lease_id += self.revision if self.revision >= SHORTEST_JUMP else 0
        elif request[0] == LeaseOp.GRANT and self.limits.version >= SITES_MIN_VERSION:
            lease_id += self.revision - self.revision % LEASE_ID_BLOCK
        if request[0] in (LeaseOp.GRANT, LeaseOp.GRANT_WITH_ID):
            while self.leases.find(lease_id) != NULL:
                if request[0] == LeaseOp.GRANT_WITH_ID:
                    result.status = Status.LEASE_EXISTS
                    return 0
                lease_id += LEASE_ID_STRIDE
            if refuse_grant(self, result):
                return 0
            self.lease_access.invalidate(lease_id)
            lease = self.leases.grant(
                lease_id, load_u64(request + 16), self.leases.time_ms + load_u64(request + 16), owner)
            if is_pausable:
                self.leases.make_pausable(lease)
            result.payload, result.payload_len = self.number_payload(lease_id), 8
            return 0
        lease = self.leases.find(lease_id)
        if lease == NULL:
            result.status = Status.LEASE_NOT_FOUND
            return 0
        if request[0] == LeaseOp.KEEP_ALIVE:
            if not (command.flags & CommandFlag.STRICT and 0 < lease.expiry.deadline <= self.leases.time_ms):
                self.leases.keep_alive(lease)
                if is_pausable:
                    self.leases.make_pausable(lease)
                result.payload, result.payload_len = self.number_payload(lease.ttl_ms), 8
                return 0
            cause = Cause.EXPIRED        # it was only waiting for its turn in a backlog of expiries
        any_keys = lease.count > 0
        if not blocking and lease.count <= LARGE_LEASE_KEYS:
            self.require_in_memory(self.leases.keys_of(lease))
        if cause == Cause.EXPIRED:
            result.status = Status.LEASE_NOT_FOUND
            self.expired_count += lease.count
        self.blocking = True             # a partial revoke cannot be rolled back and retried
        self.remove_lease(lease, cause)
        self.blocking = blocking
        result.revision = self.revision + any_keys
        return any_keys

    cdef int remove_lease(self, Lease* lease, Cause cause) except -1:
        cdef list part, keys = sort_in_steps(self.leases.keys_of(lease), self.count_sorted)
        cdef Py_ssize_t first
        cdef bytes key
        for first in range(0, len(keys), LARGE_LEASE_KEYS):
            part = keys[first:first + LARGE_LEASE_KEYS]
            if len(keys) > LARGE_LEASE_KEYS:
                self.require_in_memory(part)
            for key in part:
                self.remove(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), cause)
                self.spend(0)
        return self.leases.remove(lease)

    def count_sorted(self, Py_ssize_t keys):
        """Count a step of sorting this many keys as work."""
        self.spend(keys * KEY_WORK // 8)

    cdef int apply_revision(self, uint8_t kind, uint64_t revision, Result* result) except -1:
        """Compact at `revision`, or advance the store's revision if it equals `revision`. Return whether to advance."""
        cdef bint advances = False
        if kind == Kind.ENTRY_ADVANCE_REVISION:
            advances = revision == self.revision
        elif revision <= self.compaction.revision:
            result.status = Status.COMPACTED
        elif revision > self.revision:
            result.status = Status.FUTURE_REVISION
        else:
            self.compaction.raise_to(revision)
        result.revision = self.revision + advances
        return advances

    cdef int apply_time(self, uint64_t time_ms, uint32_t limit, uint32_t grace_ms, uint64_t outage_ms) except -1:
        """Advance the cluster time and delete the keys and leases that have expired.

        Stop after `limit` keys so that other commands are not starved. Later entries delete the rest. With
        `grace_ms`, leases get that much more time instead of expiring. Pausable leases first get `outage_ms` back.
        A `limit` of 0 means that a request with an earlier time has paused on the leader.
        """
        cdef Expiry* expiry
        cdef ExpiringKey* entry
        cdef Py_ssize_t expired = 0, weight = 0, leases_left = MAX_EXPIRED_PER_ENTRY
        cdef bint blocking = self.blocking
        if not blocking:
            self.require_in_memory(self.leases.keys_expiring_by(time_ms, limit))
        self.blocking = True             # a partial expiry cannot be rolled back and retried
        self.leases.set_time(time_ms)
        if limit:
            self.leases.settled_ms = max(self.leases.settled_ms, time_ms)
        if outage_ms:
            self.work += self.leases.skip_outage(outage_ms)
        if grace_ms:
            self.work += self.leases.postpone_overdue(grace_ms)
        expiry = self.leases.next_expiry()
        while expiry != NULL and expiry.deadline <= self.leases.time_ms and weight < limit and leases_left:
            weight += expiry_weight(expiry)
            if expiry.is_lease:
                leases_left -= has_many_leases(self)
                expired += (<Lease*>expiry).count
                self.remove_lease(<Lease*>expiry, Cause.EXPIRED)
            else:
                entry = <ExpiringKey*>expiry
                self.remove(entry_key(entry), entry.key_len, Cause.EXPIRED)
                self.spend(0)
                expired += 1
            expiry = self.leases.next_expiry()
        self.blocking = blocking
        self.expired_count += expired
        return self.finish_entry(expired > 0)

    cdef const uint8_t* number_payload(self, uint64_t number) except NULL:
        self.payload.clear()
        self.payload.put_u64(number)
        return self.payload.data

    cdef uint64_t hash_now(self) except? 0:
        if self.effects.editor.undigested_bytes:
            self.effects.editor.update_digests(self)
        return (
            self.data_hash + self.sessions.digest + self.idempotency_keys.digest + self.leases.digest + self.auth.digest
            + self.deletions.digest + self.key_counts.digest + self.compaction.digest + self.shard.digest)

    @property
    def state_hash(self):
        """The sum of the digests of everything in the state, modulo 2^64, without the entries of a paused call.

        It is 0 during such a call if long strings had been edited. Otherwise this digests them.
        """
        return self.hash_before if self.is_applying else self.hash_now()

    @property
    def undigested_bytes(self):
        """What reading `state_hash` would digest."""
        return self.effects.editor.undigested_bytes

    @property
    def compact_revision(self):
        """The revision of the last COMPACT, or 0. Only the etcd API honours it."""
        return self.compaction.revision

    def hash_points(self):
        """Return recent (index, state hash) samples, oldest first. See `state_hash.HashPoints`."""
        return self.points.to_list()

    # -- memtables and views -------------------------------------------------------------------------------------------

    @property
    def active_bytes(self):
        """Memory used by the active memtable."""
        return self.active.nbytes

    @property
    def active_count(self):
        """The number of keys changed since the last rotation."""
        return self.active.count

    @property
    def private_count(self):
        """The number of records in the private key space, most of which are pages of collections."""
        return self.key_counts.counts[<int>PRIVATE_DB]

    def estimate_deleted_runs(self):
        """Return `Memtable.estimate_deleted_runs` of the active memtable."""
        return self.active.estimate_deleted_runs()

    @property
    def is_flushing(self):
        """Whether a checkpoint is in progress or is still being copied into the cache."""
        return self.flushing is not None

    def rotate(self):
        """Freeze and return the active memtable for a checkpoint, and start a new one."""
        if self.flushing is not None and not self.is_stored:
            raise AssertionError("a checkpoint is already in progress")
        self.warm_cache(NO_LIMIT)
        self.effects.editor.update_digests(self)
        self.flushing, self.is_stored = self.active, False
        self.active = Memtable()
        return self.flushing

    def take_system_changes(self):
        """Return the system records changed since the last call, as (key, record or None if deleted).

        They belong in the same checkpoint as the memtable that is frozen at the same time.
        """
        return [change for part in self.system_state for change in part.take_changes()]

    def system_records(self):
        """Return all system records as (key, record)."""
        return [record for part in self.system_state for record in part.records()]

    @property
    def session_count(self):
        """The number of open sessions."""
        return self.sessions.count

    def flushed(self):
        """Mark the frozen memtable as stored. It is kept until `warm_cache` has copied it into the cache."""
        if self.flushing is None or self.is_stored:
            raise AssertionError("no checkpoint is in progress")
        self.is_stored, self.warm_position = True, self.flushing.first()
        size_cache(self)
        if not self.cache.max_slabs:
            self.flushing = None

    def warm_cache(self, Py_ssize_t limit):
        """Copy about `limit` keys of the flushed memtable into the cache. Copying all in one call would be too slow."""
        if self.flushing is None or not self.is_stored:
            return
        self.cache.copy_from_memtable(&self.warm_position, limit)
        if self.warm_position.leaf == NULL:
            self.flushing = None

    def view(self, store_view):
        """Open a view of the current state. `store_view` must be a view of the store opened just now."""
        cdef TableView view = TableView(self.active, self.flushing, store_view, self.revision, self.view_closed)
        self.views.append(self.revision)
        self.newest_view, view.store_lookup = max(self.views), self.store_lookup
        return view

    def renew(self, view):
        """Advance an open view to the current revision. Its earlier revisions stay readable.

        The view must be on the active memtable, with no `rotate` since it was opened.
        """
        self.views.remove(view.revision)
        self.views.append(self.revision)
        self.newest_view = max(self.views)
        view.revision = self.revision

    def view_closed(self, uint64_t revision):
        """Unregister a view at `revision`. The view calls this when it is closed."""
        self.views.remove(revision)
        self.newest_view = max(self.views) if self.views else 0
