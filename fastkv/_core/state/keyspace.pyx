"""The keyspace: key lookup and single-key mutation. It uses no clock or randomness.

A lookup tries `active`, then `flushing` (frozen while a checkpoint writes it), then the cache, then the store. A
checkpoint calls `rotate`, `flushed` and then `warm_cache` repeatedly, and the frozen memtable is kept until the cache
has all of it. An outdated record in the cache is therefore always shadowed by a memtable.

Keys are internal keys (`_core/internal_key.pyx`), and `_core/record.pxd` has the layout of a record.

The command's operation decides the mutation (see `_core/operations.pyx`), and this module applies it. The caller
advances the revision, so a transaction can change many keys at one revision.

Work that can be long calls `spend`, so that it pauses if it runs in a fiber (`_core/fiber.pyx`).
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport UINT64_MAX, int64_t, uint32_t, uint64_t, uint8_t
from libc.string cimport memcpy, memmove

from fastkv._core.codes cimport (
    CommandFlag, FrameFlag, KEPT_TYPE_MIN_VERSION, MAX_KEYS_PER_ENTRY, OLD_ENTRY_BYTES, PRIVATE_DB, RECORD_HEADER_BYTES,
    Status,
)
from fastkv._core.cursor cimport store_u64
from fastkv._core.fiber cimport Fiber
from fastkv._core.internal_key cimport Key, KeyBuffer, db_of, hash_key, key_bytes
from fastkv._core.lease_field cimport ABSOLUTE_FLAG, TTL_FLAG
from fastkv._core.limits cimport KEY_WORK, Limit, Limits, allowed, change_memory, dirty_memory
from fastkv._core.log.command cimport replaces_type
from fastkv._core.operations cimport Argument, Change, Command, Found, KeyAccess, Mutation, Operation
from fastkv._core.record cimport (
    is_collection, record_create_revision, record_lease, record_mod_revision, record_type, record_value, record_version,
    store_record_header, visible_bytes,
)
from fastkv._core.state.capacity.quotas cimport QUOTAS_KEY
from fastkv._core.state.changes.history cimport Cause, Event, HistoryPosition
from fastkv._core.state.digest cimport digest_record
from fastkv._core.state.leases cimport Lease
from fastkv._core.state.memory.memtable cimport PREFETCH_BATCH, Record, Slot, record_bytes
from fastkv._core.state.field_timers cimport first_field_deadline, timers_from
from fastkv._core.state.pages cimport HEAD_BYTES, collection_id, garbage_key
from fastkv._core.state.result cimport Result
from fastkv._core.state.store.store_lookup cimport ON_DISK
from fastkv._core.state.views.read_view cimport TableView
from fastkv._core.unix_time cimport shift_record, shift_time

from hashlib import blake2b

from fastkv._core.state.store.store_lookup import Span, TooLong, WouldBlock

LOGINS_KEY = b"\xff\xfft"

cdef enum:
    HEAD_ROOM_BYTES = 768               # a head or a page that outgrows its record gets room to grow in place
    PAGE_ROOM_BYTES = 2048
    VIEW_KEYS = 32                      # opening a view takes about as long as visiting this many keys
    MAX_READAHEAD_BITS = 10             # a fiber fetches twice as many records with each wait, up to 2 to this power
    READAHEAD_RECORD_BYTES = 4096
    STORED_KEY_BYTES = 32               # that the store needs for a key besides its live bytes
    UNLIMITED_BYTES = 0x7FFF_FFFF


cdef inline Py_ssize_t room_for(Slot* slot, Py_ssize_t nbytes, Py_ssize_t grown_bytes) noexcept nogil:
    """Return how much to allocate for a record that is likely to grow again."""
    return max(nbytes, grown_bytes) if slot.newest != NULL and slot.newest.capacity < nbytes else nbytes


cdef inline bint count_change(Keyspace keys, const KeyState* old, Py_ssize_t written_bytes) noexcept:
    """Count a key that is about to be written or deleted. Return whether the history omits its previous value."""
    cdef bint omitted = keys.replaced_bytes >= keys.max_prev_bytes and old.nbytes > RECORD_HEADER_BYTES
    keys.changed_keys += 1
    keys.written_bytes += written_bytes
    keys.replaced_bytes += old.nbytes
    keys.work += old.nbytes
    return omitted


cdef inline uint64_t kept_revision(Keyspace keys, bint omitted) noexcept:
    """Return the newest revision that a write must leave in the memtable: for views, and to roll back without a copy.
    """
    return UINT64_MAX if omitted else keys.newest_view


cdef inline bint has_same_usage(const KeyState* old, uint8_t key_type, const Change* change, uint64_t lease) noexcept:
    """Return whether a collection's new head counts to the live bytes exactly as its old one does."""
    if not key_type or old.nbytes != RECORD_HEADER_BYTES + <Py_ssize_t>change.value_len or change.more_len:
        return False
    return record_type(old.record) == key_type and record_lease(old.record) == lease and (
        collection_id(old.record + RECORD_HEADER_BYTES, change.value_len)
        == collection_id(change.value, change.value_len))


cdef inline int move_timer(Keyspace keys, Key key, const KeyState* old, uint64_t deadline_ms) except -1:
    """Remember the new timer of a key, or 0, for `finish_entry`."""
    cdef uint64_t old_ms = 0
    if old.record != NULL:
        old_ms = first_field_deadline(record_type(old.record), record_value(old.record, old.nbytes))
    if old_ms != deadline_ms:
        digest = blake2b(key_bytes(key), digest_size=16).digest()
        if old_ms:
            keys.changed_timers.append((timers_from(old_ms) + digest, None))
        if deadline_ms:
            keys.changed_timers.append((timers_from(deadline_ms) + digest, key_bytes(key)))
    return 0


cdef bint accepts_type(Keyspace keys, const Operation* operation, const Command* command, uint8_t key_type) noexcept:
    """Return whether a command may be applied to a key that is not a string."""
    if operation.access & KeyAccess.READS and is_collection(key_type):
        return False
    if operation.argument != Argument.VALUE:
        return operation.argument == Argument.NOTHING       # a deletion
    return key_type == command.key_type or replaces_type(command) or keys.limits.version < KEPT_TYPE_MIN_VERSION


def scan_span(bytes start, bytes end, Py_ssize_t limit, Py_ssize_t limit_bytes, bint reverse, bint keys_only):
    """Return the `Span` that a scan reads. `limit_bytes` 0 means no limit."""
    if keys_only:
        return Span(start, end, reverse, limit, limit_bytes or UNLIMITED_BYTES, RECORD_HEADER_BYTES)
    return Span(start, end, reverse, limit, limit_bytes or UNLIMITED_BYTES)


class EmptyView:
    """A view of an empty store."""

    def range(self, start, end, reverse):
        """Return an empty iterator."""
        return iter(())

    range_small = range

    def close(self):
        """Do nothing."""


cdef class Keyspace:
    """Keys and their records.

    `store_get(key)` returns the record of a key that is in no memtable, or None. `store_view()` opens a view of the
    store for range reads.
    """

    # -- limits and long work ------------------------------------------------------------------------------------------

    def set_limits(self, limits, *, bint is_agreed=True, uint8_t version=0xFF):
        """Set the `RequestLimits`, and the cluster's protocol version.

        Unless the limits are the cluster's, logged commands have those of protocol version 8.
        """
        entry_bytes = limits.entry_bytes if is_agreed else min(limits.entry_bytes, OLD_ENTRY_BYTES)
        self.limits = Limits(limits.memory_bytes, limits.duration_ms, entry_bytes, is_agreed, version)

    cdef bint exceeds(self, Limit limit, int64_t measured) noexcept nogil:
        if not self.limits.is_agreed or measured <= allowed(&self.limits, limit):
            return False
        store_u64(<uint8_t*>&self.refusal[0], limit)
        store_u64(<uint8_t*>&self.refusal[1], measured)
        store_u64(<uint8_t*>&self.refusal[2], allowed(&self.limits, limit))
        return True

    cdef int64_t store_bytes(self) noexcept nogil:
        return 2 * (self.usage.all_bytes + STORED_KEY_BYTES * <int64_t>self.key_count)       # pages may be half full

    def run(self, Fiber fiber not None):
        """Start or resume a call that uses this keyspace. Return False if it has paused.

        If `fetch_queue` is not empty then, fetch it before resuming the call.
        """
        self.fiber = fiber
        try:
            return fiber.resume()
        finally:
            self.fiber = None

    @property
    def needs_pause(self):
        """Whether `work` has reached `slice_work`, so that further work should wait for the next iteration."""
        return self.work >= self.slice_work

    def end_slice(self):
        """Reset `work`, and return whether it had reached `slice_work`."""
        cdef bint was_used_up = self.work >= self.slice_work
        self.work = 0
        return was_used_up

    cdef int pause(self) except -1:
        cdef KeyBuffer key_buffer
        if self.fiber is not None:
            self.pauses += 1
            key_buffer, self.blocking = self.key_buffer, True
            self.fiber.pause()
            self.key_buffer, self.blocking = key_buffer, True       # it has done too much to start again
        elif self.may_restart:
            raise TooLong()
        self.begin_slice()
        return 0

    cdef int wait_for(self, wanted) except -1:
        cdef Py_ssize_t count
        if not self.blocking:
            raise WouldBlock(wanted)
        if self.fiber is not None:
            self.fetch_queue.append(wanted)
            if type(wanted) is bytes and self.fiber.waits:      # the pages of a collection are neighbours
                count = 1 << min(self.fiber.waits, <int>MAX_READAHEAD_BITS)
                self.fetch_queue.append(Span(wanted, b"", False, count, count * READAHEAD_RECORD_BYTES))
            self.fiber.waits += 1
        return self.pause()

    cdef int wait_for_queued(self, Py_ssize_t length) except -1:
        return self.wait_for(self.fetch_queue.pop()) if len(self.fetch_queue) > length else 0

    # -- lookups -------------------------------------------------------------------------------------------------------

    cdef Record* find_frozen(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        return NULL if self.flushing is None else self.flushing.find(key, key_len)

    cdef int fetch(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1:
        cdef int found
        record[0] = self.cache.find(key, key_len, nbytes)
        if record[0] != NULL:
            return 1
        if self.store_lookup is not None:
            found = self.store_lookup.find(key, key_len, record, nbytes, self.blocking and not self.can_wait())
            if found == ON_DISK:
                self.wait_for(PyBytes_FromStringAndSize(<const char*>key, key_len))
                found = self.store_lookup.find(key, key_len, record, nbytes, True)
            if not found:
                return 0
        else:
            self.borrowed = read_stored(self, PyBytes_FromStringAndSize(<const char*>key, key_len))
            if self.borrowed is None:
                return 0
            record[0] = <const uint8_t*>PyBytes_AS_STRING(<bytes?>self.borrowed)
            nbytes[0] = PyBytes_GET_SIZE(<bytes>self.borrowed)
        self.cache.write(key, key_len, record[0], nbytes[0])
        return 1

    cdef bint queue_if_cold(self, const uint8_t* key, Py_ssize_t key_len) except -1:
        cdef const uint8_t* record = NULL
        cdef Py_ssize_t nbytes = 0
        cdef bint blocking = self.blocking
        self.blocking = blocking and not self.can_wait()
        try:
            return self.locate_record(key, key_len, &record, &nbytes)
        except WouldBlock as blocked:
            self.fetch_queue.append(blocked.args[0])
            return True
        finally:
            self.blocking = blocking

    cdef int require_span(self, span) except -1:
        if self.is_applying:
            raise WouldBlock(span)
        if (self.can_wait() or not self.blocking) and self.store_is_warm is not None and not self.store_is_warm(span):
            self.wait_for(span)
        return 0

    cdef int require_in_memory(self, list keys) except -1:
        cdef Py_ssize_t first, i, before = len(self.fetch_queue)
        cdef uint32_t[PREFETCH_BATCH] hashes
        cdef list some
        cdef bytes key
        for first in range(0, len(keys), PREFETCH_BATCH):
            some = keys[first:first + PREFETCH_BATCH]
            for i, key in enumerate(some):
                hashes[i] = hash_key(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
            self.prefetch_keys(hashes, len(some))
            self.leases.prefetch_keys(hashes, len(some))
            for key in some:
                self.queue_if_cold(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
        return self.wait_for_queued(before)

    def take_fetch_queue(self):
        """Return and clear the keys and spans that need to be fetched."""
        taken, self.fetch_queue = self.fetch_queue, []
        return taken

    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil:
        self.active.prefetch_keys(hashes, count)
        if self.flushing is not None:
            self.flushing.prefetch_keys(hashes, count)
        self.cache.prefetch_keys(hashes, count)

    cdef int locate(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1:
        cdef int found
        if self.is_applying:
            raise WouldBlock(PyBytes_FromStringAndSize(<const char*>key, key_len))
        found = Keyspace.locate_record(self, key, key_len, record, nbytes)
        if found and self.recency.is_recording:
            self.recency.touch(key, key_len, self.revision)
        return found

    cdef int locate_record(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1:
        cdef Record* found = self.active.find(key, key_len)
        if found == NULL:
            found = self.find_frozen(key, key_len)
        if found == NULL:
            return self.fetch(key, key_len, record, nbytes)
        record[0] = record_bytes(found)
        nbytes[0] = found.nbytes
        return not found.deleted

    cdef const uint8_t* peek(self, Key key, Py_ssize_t* nbytes) noexcept nogil:
        cdef Record* found = self.active.find(key.at, key.nbytes)
        if found == NULL:
            found = self.find_frozen(key.at, key.nbytes)
        if found == NULL:
            return self.cache.find(key.at, key.nbytes, nbytes)
        nbytes[0] = found.nbytes
        return NULL if found.deleted else record_bytes(found)

    def get(self, const uint8_t[::1] key not None):
        """Return a key's record, or None."""
        cdef const uint8_t* record = NULL
        cdef Py_ssize_t nbytes = 0
        if not key.shape[0] or not self.lookup(&key[0], key.shape[0], &record, &nbytes):
            return None
        return PyBytes_FromStringAndSize(<const char*>record, nbytes)

    @property
    def keys_by_db(self):
        """The number of keys in each database that has any. The private key space is not included."""
        counts = {0: self.key_count - self.key_counts.total, **self.key_counts.to_dict()}
        return {db: count for db, count in counts.items() if count and db != PRIVATE_DB}

    @property
    def user_key_count(self):
        """The number of keys in all databases, without the private key space."""
        return self.key_count - self.key_counts.counts[<int>PRIVATE_DB]

    cdef void count_key(self, const uint8_t* key, Py_ssize_t key_len, int64_t delta) noexcept nogil:
        cdef uint8_t db = db_of(key, key_len)
        self.key_count = <uint64_t>(<int64_t>self.key_count + delta)
        if db:
            self.key_counts.add(db, delta)

    cdef int load_key_state(self, const uint8_t* key, Py_ssize_t key_len, KeyState* out) except -1:
        cdef Record* found
        out.slot = self.active.find_slot(key, key_len)
        out.record = NULL
        out.nbytes = 0
        out.digest = 0
        found = NULL if out.slot == NULL else out.slot.newest
        if found == NULL:
            found = self.find_frozen(key, key_len)
        if found == NULL:
            if self.fetch(key, key_len, &out.record, &out.nbytes):
                self.verify_record(out.record, out.nbytes)
                out.digest = digest_record(key, key_len, out.record, out.nbytes)
        elif not found.deleted:
            out.record = record_bytes(found)
            out.nbytes = found.nbytes
            out.digest = found.digest
        return 0

    # -- single-key commands -------------------------------------------------------------------------------------------

    cdef int apply_command(
        self, const Operation* operation, const Command* command, Result* result, bint may_roll_back,
    ) except -1:
        cdef KeyState old
        cdef Found found
        cdef Change change
        cdef uint64_t current, lease = 0
        cdef Key key = self.internal(command.db, command.key, command.key_len)
        self.load_key_state(key.at, key.nbytes, &old)
        result.revision = self.revision
        if command.flags & CommandFlag.COMPARE:
            current = record_mod_revision(old.record) if old.record != NULL else 0
            if command.compare != current:
                result.status = Status.PRECONDITION_FAILED
                result.revision = current
                return 0
        if old.record != NULL and record_type(old.record) and not accepts_type(
                self, operation, command, record_type(old.record)):
            result.status = Status.WRONG_TYPE
            return 0
        change.mutation = Mutation.KEEP
        change.status = Status.OK
        change.value_len = change.more_len = change.payload_len = 0
        found = Found(old.record, old.nbytes)
        operation.decide(command, &found, &change)
        if change.mutation == Mutation.STORE:
            change.status = self.resolve_lease(
                operation, command, record_lease(old.record) if old.record != NULL else 0, &lease)
            if self.quotas.any_limit and change.status == Status.OK and self.quotas.refuses_growth(command.db) and (
                    RECORD_HEADER_BYTES + <Py_ssize_t>(change.value_len + change.more_len) > old.nbytes):
                change.status = Status.QUOTA_EXCEEDED
        result.status = change.status
        if change.mutation == Mutation.KEEP or change.status != Status.OK:
            if old.record == NULL and operation.argument == Argument.NOTHING and self.has_private_records():
                self.deleted_ranges.pending.append((key_bytes(key), key_bytes(key) + b"\0"))
            return 0
        if change.payload_len:           # copy it: it may point into the record that is overwritten below
            self.payload.clear()
            self.payload.put(change.payload, change.payload_len)
            if change.payload == old.record:
                shift_record(self.payload.data, self.leases.offset_ms)
            result.payload = self.payload.data
            result.payload_len = <uint32_t>change.payload_len
        result.revision = self.revision + 1
        if old.record == NULL:
            result.flags = FrameFlag.CREATED
        if change.mutation == Mutation.REMOVE:
            self.erase(key.at, key.nbytes, &old, Cause.DELETED)
        elif may_roll_back or not change.more_len or not self.try_append(
                key, Key(change.more, change.more_len), &old, lease):
            self.store(key, command.key_type, &change, &old, lease)
        return 1

    cdef bint try_append(self, Key key, Key data, KeyState* old, uint64_t lease) except -1:
        return False

    cdef int resolve_lease(
        self, const Operation* operation, const Command* command, uint64_t old_lease, uint64_t* lease,
    ) noexcept nogil:
        """Compute the lease field of a new record. Return a Status."""
        cdef Lease* wanted
        lease[0] = 0
        if old_lease and (operation.access & KeyAccess.KEEPS_LEASE or command.flags & CommandFlag.KEEP_LEASE):
            lease[0] = old_lease
        elif command.flags & CommandFlag.WITH_LEASE:
            if command.lease & TTL_FLAG and command.lease & ABSOLUTE_FLAG:
                lease[0] = TTL_FLAG | shift_time(command.lease & ~(TTL_FLAG | ABSOLUTE_FLAG), -self.leases.offset_ms)
            elif command.lease & TTL_FLAG:
                lease[0] = TTL_FLAG | (self.leases.time_ms + (command.lease & ~TTL_FLAG))
            else:
                wanted = self.leases.find(command.lease)
                if wanted == NULL:
                    return Status.LEASE_NOT_FOUND
                if old_lease != command.lease and self.is_full(wanted, command.key_len):
                    return Status.TOO_MANY_KEYS
                lease[0] = command.lease
        return Status.OK

    cdef bint is_full(self, const Lease* lease, Py_ssize_t key_len) noexcept nogil:
        """Return whether a lease could not expire with one more key. The store may have grown to any size by then."""
        cdef int64_t count = lease.count + 1
        if not self.limits.is_agreed:
            return count > MAX_KEYS_PER_ENTRY
        return self.exceeds(
            Limit.LEASE_MEMORY,
            change_memory(count, lease.key_bytes + key_len) + dirty_memory(&self.limits, count, UNLIMITED_BYTES))

    cdef int remove(self, const uint8_t* key, Py_ssize_t key_len, Cause cause) except -1:
        cdef KeyState old
        self.load_key_state(key, key_len, &old)
        if old.record == NULL:
            return 0
        self.erase(key, key_len, &old, cause)
        return 1

    cdef int erase(self, const uint8_t* key, Py_ssize_t key_len, KeyState* old, Cause cause) except -1:
        cdef bint old_lease = record_lease(old.record) != 0, omitted = count_change(self, old, key_len)
        self.work += KEY_WORK
        self.history.add(cause, self.revision + 1, key, key_len, old.record, old.nbytes, 0, omitted)
        self.deletions.add_pending(key, key_len)
        if self.written_keys is not None:
            self.written_keys.add(Key(key, key_len))
        if record_type(old.record):
            self.note_dropped(old)
            move_timer(self, Key(key, key_len), old, 0)
        self.data_hash -= old.digest
        self.count_key(key, key_len, -1)
        self.usage.add(key, key_len, old.record, old.nbytes, -1)
        self.require_slot(Key(key, key_len), old)
        self.write_tombstone(old.slot, self.revision + 1, kept_revision(self, omitted))
        if old_lease:                        # do this last: `key` may point into the entry that `detach` frees
            self.leases.detach(key, key_len)
        return 0

    cdef int write_tombstone(self, Slot* slot, uint64_t revision, uint64_t kept_revision) except -1:
        cdef Record* record = self.active.put(slot, RECORD_HEADER_BYTES, True, kept_revision)
        store_record_header(record_bytes(record), revision, 0, 0, 0, 0)
        record.digest = 0
        return 0

    cdef int store(self, Key key, uint8_t key_type, const Change* change, KeyState* old, uint64_t lease) except -1:
        """Write a key's new record."""
        cdef Py_ssize_t nbytes = RECORD_HEADER_BYTES + <Py_ssize_t>(change.value_len + change.more_len)
        cdef uint64_t created = self.revision + 1, version = 1, old_lease = 0
        cdef bint omitted = count_change(self, old, key.nbytes + nbytes)
        cdef bint changes_usage = not has_same_usage(old, key_type, change, lease)
        cdef uint8_t* history_copy
        cdef uint8_t* data
        cdef Record* record
        if old.record != NULL:
            created = record_create_revision(old.record)
            version = record_version(old.record) + 1
            old_lease = record_lease(old.record)
            if record_type(old.record):
                self.note_dropped(old)
            if changes_usage:
                self.usage.add(key.at, key.nbytes, old.record, old.nbytes, -1)
        else:
            self.count_key(key.at, key.nbytes, 1)
        if self.written_keys is not None:
            self.written_keys.add(key)
        if key_type or old.record != NULL and record_type(old.record):
            move_timer(self, key, old, first_field_deadline(key_type, Key(change.value, change.value_len)))
        # Copy the old record into the history first, because it may be overwritten in place. Only a rollback would
        # read a collection's head there, and effects are never rolled back.
        cdef Py_ssize_t prev_bytes = visible_bytes(old.record, old.nbytes) if self.applying_effects else old.nbytes
        cdef Py_ssize_t copied_bytes = <Py_ssize_t>RECORD_HEADER_BYTES if is_collection(key_type) else nbytes
        history_copy = self.history.add(
            Cause.CHANGED, self.revision + 1, key.at, key.nbytes, old.record, prev_bytes, copied_bytes, omitted)
        self.require_slot(key, old)
        record = self.active.put(
            old.slot, room_for(old.slot, nbytes, HEAD_ROOM_BYTES) if key_type else nbytes, False,
            kept_revision(self, omitted))
        record.nbytes = <uint32_t>nbytes
        data = record_bytes(record)
        store_record_header(data, self.revision + 1, created, version, key_type, lease)
        if change.value_len:        # for an append in place, source and destination overlap
            memmove(data + RECORD_HEADER_BYTES, change.value, change.value_len)
        if change.more_len:
            memcpy(data + RECORD_HEADER_BYTES + change.value_len, change.more, change.more_len)
        memcpy(history_copy, data, copied_bytes)
        if changes_usage:
            self.usage.add(key.at, key.nbytes, data, nbytes, 1)
        record.digest = digest_record(key.at, key.nbytes, data, nbytes)
        self.data_hash += record.digest - old.digest
        return self.move_lease(key, old_lease, lease)

    # -- the private key space -----------------------------------------------------------------------------------------

    cdef int note_dropped(self, const KeyState* old) except -1:
        """Remember a collection that loses its key, so that `finish_entry` marks its pages as garbage."""
        cdef const uint8_t* head = old.record + RECORD_HEADER_BYTES
        if not self.applying_effects and collection_id(head, old.nbytes - RECORD_HEADER_BYTES):
            self.dropped.put(head, HEAD_BYTES)
        return 0

    cdef int store_private(self, Key key, KeyState* old, const uint8_t* value, Py_ssize_t value_len) except -1:
        cdef Record* record
        cdef uint8_t* data
        cdef Py_ssize_t nbytes = RECORD_HEADER_BYTES + value_len
        if old.record == NULL and value == NULL:
            return 0
        cdef bint changes_usage = value == NULL or nbytes != old.nbytes
        self.data_hash -= old.digest
        if changes_usage:
            self.count_key(key.at, key.nbytes, (value != NULL) - (old.record != NULL))
            self.usage.add(key.at, key.nbytes, old.record, old.nbytes, -1)
        if key.nbytes == len(QUOTAS_KEY) and key_bytes(key) == QUOTAS_KEY:
            self.load_quotas(value, value_len)
        elif key.at[2] != b"p" and key.nbytes <= len(LOGINS_KEY) + 1 and key_bytes(key).startswith(LOGINS_KEY):
            self.logins[key_bytes(key)[len(LOGINS_KEY):]] = key_bytes(Key(value, value_len)) if value != NULL else b""
        self.require_slot(key, old)
        if value == NULL:
            record = self.active.put(old.slot, RECORD_HEADER_BYTES, True, self.frozen_revision)
        else:
            record = self.active.put(old.slot, room_for(old.slot, nbytes, PAGE_ROOM_BYTES), False, self.frozen_revision)
            record.nbytes = <uint32_t>nbytes
        data = record_bytes(record)
        store_record_header(data, max(self.revision, 1), value != NULL, value != NULL, 0, 0)
        record.digest = 0
        if value != NULL:
            memmove(data + RECORD_HEADER_BYTES, value, value_len)       # it may have been patched in place
            record.digest = digest_record(key.at, key.nbytes, data, nbytes)
            self.data_hash += record.digest
            if changes_usage:
                self.usage.add(key.at, key.nbytes, data, nbytes, 1)
        return 0

    cdef int load_quotas(self, const uint8_t* value, Py_ssize_t value_len) except -1:
        self.quotas.load(self.usage, None if value == NULL else (<const char*>value)[:value_len])
        return self.recency.follow(self.quotas)

    # -- ranges and rollback -------------------------------------------------------------------------------------------

    def has_latest_store(self):
        """Return whether the memtables hide every change that the store has received since this state."""
        return True

    cdef TableView open_now(self):
        cdef TableView view = TableView(
            self.active, self.flushing, self.store_view(), self.revision + 1, ignore_revision)
        view.store_lookup, view.gaps = self.store_lookup, self.gaps
        return view

    cdef int close_now(self, TableView view) except -1:
        view.examined_keys += VIEW_KEYS
        self.count_visits(view)
        view.close()
        return 0

    cdef void count_visits(self, TableView view) noexcept:
        self.work += KEY_WORK * view.examined_keys
        view.examined_keys = 0

    cdef tuple scan_now(
        self, bytes start, bytes end, Py_ssize_t limit, Py_ssize_t limit_bytes, bint reverse, bint keys_only,
    ):
        self.require_span(scan_span(start, end, limit, limit_bytes, reverse, keys_only))
        cdef TableView view = self.open_now()
        try:
            return view.scan(start, end, limit, limit_bytes, reverse, keys_only)
        finally:
            self.close_now(view)

    cdef int remove_found(self, bytes key, Key record, Cause cause) except -1:
        cdef KeyState old
        cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(key)
        old.slot = self.active.find_slot(at, PyBytes_GET_SIZE(key))
        old.record, old.nbytes = record.at, record.nbytes
        if old.slot != NULL and old.slot.newest != NULL:
            old.digest = old.slot.newest.digest     # it may be outdated, but it is what the state hash contains
        else:
            old.digest = digest_record(at, PyBytes_GET_SIZE(key), old.record, old.nbytes)
        return self.erase(at, PyBytes_GET_SIZE(key), &old, cause)

    cdef int rollback(self) except -1:
        cdef HistoryPosition begin = self.history.seek_after(self.revision)
        cdef HistoryPosition position = begin
        cdef Event event
        cdef bint blocking = self.blocking
        self.blocking = True        # a rollback cannot be rolled back and retried
        while self.history.next(&position, &event):
            self.restore(&event)
            self.spend(KEY_WORK + event.prev_len)
        self.blocking = blocking
        self.history.truncate(begin, self.revision)
        self.deletions.rollback()
        self.dropped.length = 0
        self.changed_timers.clear()
        return 0

    cdef int finish_entry(self, bint changed) except -1:
        if self.deleted_ranges.pending:
            self.deleted_ranges.commit(self.revision + 1)
        if changed:
            self.revision += 1
        if self.deletions.needs_commit:
            self.deletions.commit(self.revision)
        if self.dropped.length:
            mark_garbage(self)
        if self.changed_timers:
            store_timers(self)
        return 0

    cdef int restore(self, const Event* event) except -1:
        """Restore the record that a key had before a change of the current entry, or delete a key that it created."""
        cdef const uint8_t* key = event.key
        cdef Py_ssize_t key_len = event.key_len
        cdef KeyState state
        cdef Record* again
        self.load_key_state(key, key_len, &state)
        if state.record != NULL:
            self.count_key(key, key_len, -1)
            self.usage.add(key, key_len, state.record, state.nbytes, -1)
            self.data_hash -= state.digest
            if record_lease(state.record):
                self.leases.detach(key, key_len)
        if not event.prev_len:      # the tombstone is visible at the current revision, and hides the store
            return self.write_tombstone(state.slot, self.revision, self.newest_view)
        if event.prev_omitted:      # the previous record is still below the new one, in this memtable or further down
            state.slot.newest = state.slot.newest.older
            self.load_key_state(key, key_len, &state)
            self.data_hash += state.digest
            self.usage.add(key, key_len, state.record, state.nbytes, 1)
        else:
            again = self.active.put(state.slot, event.prev_len, False, self.newest_view)
            memcpy(record_bytes(again), event.prev, event.prev_len)
            again.digest = digest_record(key, key_len, event.prev, event.prev_len)
            self.data_hash += again.digest
            self.usage.add(key, key_len, event.prev, event.prev_len, 1)
        self.count_key(key, key_len, 1)
        if record_lease(event.prev):
            self.leases.attach(key, key_len, record_lease(event.prev))
        return 0


cdef object read_stored(Keyspace keys, bytes key):
    """Return a record from a store without a compiled lookup, or None."""
    if keys.can_wait() or not keys.blocking:
        try:
            return keys.store_peek(key)
        except WouldBlock as cold:
            wanted = cold.args[0]
        keys.wait_for(wanted)
    return keys.store_get(key)


cdef int mark_garbage(Keyspace keys) except -1:
    """Store a garbage marker for each collection in `keys.dropped`."""
    cdef const uint8_t* head
    cdef Py_ssize_t at
    cdef bytes key
    cdef KeyState old
    cdef bint blocking = keys.blocking
    keys.blocking = True            # the entry cannot be rolled back any more
    for at in range(0, keys.dropped.length, HEAD_BYTES):
        head = keys.dropped.data + at
        key = garbage_key(collection_id(head, HEAD_BYTES))
        keys.load_key_state(key, len(key), &old)
        keys.store_private(Key(key, len(key)), &old, head, HEAD_BYTES)
        keys.spend(KEY_WORK)
    keys.blocking, keys.has_garbage = blocking, True
    keys.dropped.clear()
    return 0


cdef int store_timers(Keyspace keys) except -1:
    cdef bytes timer, key
    cdef KeyState old
    cdef bint blocking = keys.blocking
    keys.blocking = True            # the entry cannot be rolled back any more
    for timer, key in keys.changed_timers:
        keys.load_key_state(timer, len(timer), &old)
        if key is None:
            keys.store_private(Key(timer, len(timer)), &old, NULL, 0)
        else:
            keys.store_private(Key(timer, len(timer)), &old, key, len(key))
            keys.first_timer = min(keys.first_timer or timer, timer)
        keys.spend(KEY_WORK)
    keys.blocking = blocking
    keys.changed_timers.clear()
    return 0


def ignore_revision(revision):
    """Do nothing. A view that is closed before the next write does not need to be registered."""
