# The keyspace: lookups and mutations over the memtables, the cache and the store. See keyspace.pyx.

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport PRIVATE_DB
from fastkv._core.fiber cimport Fiber
from fastkv._core.internal_key cimport Key, KeyBuffer, to_internal
from fastkv._core.limits cimport Limit, Limits
from fastkv._core.operations cimport Change, Command, Operation
from fastkv._core.state.auth_state cimport AuthState
from fastkv._core.state.capacity.hot_keys cimport KeyCounter
from fastkv._core.state.capacity.key_counts cimport KeyCounts
from fastkv._core.state.capacity.quotas cimport Quotas
from fastkv._core.state.capacity.recency cimport Recency
from fastkv._core.state.capacity.usage cimport Usage
from fastkv._core.state.changes.delete_revisions cimport DeleteRevisions
from fastkv._core.state.changes.deleted_ranges cimport DeletedRanges
from fastkv._core.state.changes.history cimport Cause, Event, History
from fastkv._core.state.leases cimport Lease, Leases
from fastkv._core.state.memory.memtable cimport Memtable, Record, Slot
from fastkv._core.state.memory.record_cache cimport RecordCache
from fastkv._core.state.old_records cimport add_old_record
from fastkv._core.state.result cimport Result
from fastkv._core.state.shards.slots cimport Slots
from fastkv._core.state.store.store_lookup cimport StoreLookup, VERIFIED_BYTES
from fastkv._core.state.views.read_view cimport Gaps, TableView


# The current state of a key.
cdef struct KeyState:
    Slot* slot                      # slot in the active memtable, or NULL
    const uint8_t* record           # NULL if the key does not exist; valid until the next lookup or change
    Py_ssize_t nbytes
    uint64_t digest


cdef bytes LOGINS_KEY


cdef class Keyspace:
    cdef Memtable active             # receives all writes
    cdef Memtable flushing           # frozen while it is written to the store and then the cache; else None
    cdef RecordCache cache           # records from the store; may be outdated for keys in a memtable
    cdef public WriteBuffer old_records     # unless None, it receives them; see old_records.pxd
    cdef object store_get
    cdef object store_peek           # like `store_get`, but may raise WouldBlock
    cdef object store_is_warm        # returns whether a Span is in memory; None if it always is
    cdef StoreLookup store_lookup    # `store_get` if it is a compiled lookup, else None
    cdef bint blocking               # whether to wait for cold records or raise WouldBlock
    cdef readonly list fetch_queue   # keys and spans to fetch from disk
    cdef public object defer         # defers a read that raised WouldBlock; see `kv.disk_reads.DiskReader.defer`
    cdef public object find_stored   # reads a key from the history's files; see `kv.change_history.ChangeHistory.find`
    cdef public object read_later    # runs a read that raised TooLong; see `kv.long_reads.LongReads.submit`
    cdef object store_view
    cdef object borrowed             # keeps a record from the store alive until the next lookup
    cdef readonly uint64_t revision  # of the last entry that changed a key or advanced it; writes use revision + 1
    cdef readonly uint64_t key_count  # in all databases, including the private one
    cdef KeyCounts key_counts
    cdef readonly Usage usage
    cdef readonly Quotas quotas
    cdef readonly Slots slots        # None unless the cluster is sharded
    cdef readonly AuthState auth     # users, roles and tokens
    cdef readonly dict logins        # the records of logins by group; see `renew_logins.pyx`
    cdef readonly Recency recency
    cdef public KeyCounter read_keys     # both are None unless an operator is looking for hot keys
    cdef public KeyCounter written_keys
    cdef KeyBuffer key_buffer        # for `internal`
    cdef uint64_t data_hash          # contribution of keys and records to the state hash
    cdef readonly History history
    cdef readonly Leases leases
    cdef DeleteRevisions deletions
    cdef DeletedRanges deleted_ranges
    cdef WriteBuffer payload         # payload of the last command
    cdef WriteBuffer txn_payload     # payload of the last transaction
    cdef list views                  # revisions of the open views, in opening order
    cdef uint64_t newest_view
    cdef uint64_t frozen_revision    # of the only view that reads private records, or 0
    cdef WriteBuffer dropped         # the collections that the current entry has deleted or overwritten
    cdef bint applying_effects       # the leader has already marked such collections
    cdef public bint has_garbage     # whether a garbage marker may exist; see `pages.pxd`
    cdef list changed_timers         # by the current entry: (timer, its key or None); see `field_timers.pxd`
    cdef bytes first_timer           # no timer is lower; None if there is none
    # Long work (docs/adr/0074).
    cdef public Py_ssize_t work      # of this iteration, in bytes copied or hashed; the node resets it
    cdef readonly Py_ssize_t slice_work     # the `work` after which the event loop should run
    cdef Py_ssize_t pause_at         # the `work` at which the current entry or request has had a slice of its own
    cdef Fiber fiber                 # the one that is running, or None
    cdef bint may_restart            # the current read has no fiber, and raises TooLong instead of pausing
    cdef public bint is_applying     # an entry has paused, so lookups raise WouldBlock until it is complete
    cdef public int64_t disk_room_bytes     # for the pages that one new request rewrites; 0 if unknown
    cdef readonly uint64_t pauses    # how often a fiber has paused
    # What the current entry has used (docs/adr/0068).
    cdef Limits limits
    cdef uint64_t[3] refusal         # the payload for a command that has exceeded one of them
    cdef Py_ssize_t changed_keys
    cdef Py_ssize_t written_bytes    # of those keys and their new records
    cdef Py_ssize_t replaced_bytes   # of the records that it has overwritten or deleted
    cdef public Py_ssize_t max_prev_bytes   # beyond this `replaced_bytes`, the history omits previous values
    cdef Gaps gaps                   # found by the ranges of the current transaction; else None

    # Start an entry or a request, which may do a slice of work before it pauses.
    cdef inline void begin_slice(self) noexcept:
        self.pause_at = self.work + (2 if self.may_restart else 1) * self.slice_work    # a restart wastes the work

    # Count work, and pause after a slice. A pause invalidates records like a lookup, and sets `blocking`.
    cdef inline int spend(self, Py_ssize_t work) except -1:
        self.work += work
        return self.pause() if self.work >= self.pause_at else 0

    # Return whether a cold record can be waited for without blocking the event loop.
    cdef inline bint can_wait(self) noexcept:
        return self.fiber is not None or self.may_restart

    cdef inline bint has_private_records(self) noexcept:
        return self.key_counts.counts[<int>PRIVATE_DB] != 0

    # Attach a key to its new lease field. Either field may be 0.
    cdef inline int move_lease(self, Key key, uint64_t old_lease, uint64_t lease) except -1:
        if old_lease != lease:
            if old_lease:
                self.leases.detach(key.at, key.nbytes)
            if lease:
                self.leases.attach(key.at, key.nbytes, lease)
        return 0

    # Give a key that is about to change a slot in the active memtable, unless it has one.
    cdef inline int require_slot(self, Key key, KeyState* old) except -1:
        if old.slot == NULL:
            if self.old_records is not None:
                add_old_record(self.old_records, key, old.record, old.nbytes)
            old.slot = self.active.add_slot(key.at, key.nbytes)
        return 0

    cdef int pause(self) except -1
    # Raise WouldBlock for a cold key or `Span`, or if `blocking`, pause until it has been fetched.
    cdef int wait_for(self, wanted) except -1
    # The same for what was added to `fetch_queue` since it had this length.
    cdef int wait_for_queued(self, Py_ssize_t length) except -1
    # Return whether `measured` exceeds an agreed limit, and if so, set `refusal`.
    cdef bint exceeds(self, Limit limit, int64_t measured) noexcept nogil
    # Return an estimate of the store's size that is the same on all nodes.
    cdef int64_t store_bytes(self) noexcept nogil

    # Return the internal key for a user key, valid until the next call. All other methods take internal keys.
    cdef inline Key internal(self, uint8_t db, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        return to_internal(db, key, key_len, &self.key_buffer)

    # Look up a key. Return 1 and its record (valid until the next lookup or change), or 0 if it does not exist.
    cdef inline int lookup(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1:
        return self.locate(key, key_len, record, nbytes) and self.verify_record(record[0], nbytes[0])

    # The same, but it does not count as a use of the key.
    cdef inline int find_record(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1:
        return self.locate_record(key, key_len, record, nbytes) and self.verify_record(record[0], nbytes[0])

    # Like those two, for a caller that may need only a part of a large record. It must `verify` what it reads beyond
    # VERIFIED_BYTES.
    cdef int locate(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1
    cdef int locate_record(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1

    # Check a part of a located record, or all of it, for corruption in the store. Return 1.
    cdef inline int verify(self, const uint8_t* at, Py_ssize_t nbytes) except -1:
        if self.store_lookup is not None:
            self.store_lookup.verify(at, nbytes)
        return 1

    cdef inline int verify_record(self, const uint8_t* record, Py_ssize_t nbytes) except -1:
        return nbytes <= VERIFIED_BYTES or self.verify(record, nbytes)

    # The steps of `locate` below the active memtable: first the frozen memtable, then the cache and the store.
    cdef Record* find_frozen(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    cdef int fetch(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1
    # Add a key to `fetch_queue` if its record is only on disk. Return False if it is known not to exist.
    cdef bint queue_if_cold(self, const uint8_t* key, Py_ssize_t key_len) except -1
    # Call `wait_for` if a `Span` is only on disk.
    cdef int require_span(self, span) except -1
    # The same for keys. Call this before an operation that cannot be rolled back.
    cdef int require_in_memory(self, list keys) except -1
    # Like `lookup`, but never read the store. Return NULL unless the record is in a memtable or the cache.
    cdef const uint8_t* peek(self, Key key, Py_ssize_t* nbytes) noexcept nogil
    # Prefetch keys by hash in both memtables and the cache. See memtable.pxd.
    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil

    # Apply a single-key command at `revision + 1`. Return whether anything changed.
    cdef int apply_command(
        self, const Operation* operation, const Command* command, Result* result, bint may_roll_back) except -1
    # Append to a long string without copying it, which cannot be rolled back. Return False if that is not possible.
    cdef bint try_append(self, Key key, Key data, KeyState* old, uint64_t lease) except -1
    # Delete a key at `revision + 1`. Return whether it existed.
    cdef int remove(self, const uint8_t* key, Py_ssize_t key_len, Cause cause) except -1
    # Open a view that includes the writes of the current entry. Close it before the next change.
    cdef TableView open_now(self)
    cdef int close_now(self, TableView view) except -1
    # Count the keys that a view has examined as work.
    cdef void count_visits(self, TableView view) noexcept
    # Scan a range with such a view, like TableView.scan. Raises WouldBlock like `require_span`.
    cdef tuple scan_now(
        self, bytes start, bytes end, Py_ssize_t limit, Py_ssize_t limit_bytes, bint reverse, bint keys_only)
    # Delete a key whose current record is already known.
    cdef int remove_found(self, bytes key, Key record, Cause cause) except -1
    # Roll back all changes of the current entry.
    cdef int rollback(self) except -1
    # Finish an entry, advancing the revision if it changed anything.
    cdef int finish_entry(self, bint changed) except -1

    cdef int load_key_state(self, const uint8_t* key, Py_ssize_t key_len, KeyState* out) except -1
    cdef int resolve_lease(
        self, const Operation* operation, const Command* command, uint64_t old_lease, uint64_t* lease) noexcept nogil
    cdef bint is_full(self, const Lease* lease, Py_ssize_t key_len) noexcept nogil
    cdef int erase(self, const uint8_t* key, Py_ssize_t key_len, KeyState* old, Cause cause) except -1
    cdef int store(
        self, Key key, uint8_t key_type, const Change* change, KeyState* old, uint64_t lease) except -1
    cdef void count_key(self, const uint8_t* key, Py_ssize_t key_len, int64_t delta) noexcept nogil
    cdef int restore(self, const Event* event) except -1
    cdef int write_tombstone(self, Slot* slot, uint64_t revision, uint64_t kept_revision) except -1
    cdef int load_quotas(self, const uint8_t* value, Py_ssize_t value_len) except -1
    cdef int note_dropped(self, const KeyState* old) except -1
    # Write a record of the private key space, or delete it if `value` is NULL. No revision or history is involved.
    cdef int store_private(self, Key key, KeyState* old, const uint8_t* value, Py_ssize_t value_len) except -1
