# Keys and their records: memtables over a cache over a store, and how one key changes. See keyspace.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.operations cimport Change, Command, Operation
from fastkv._core.state.delete_revisions cimport DeleteRevisions
from fastkv._core.state.store_lookup cimport StoreLookup
from fastkv._core.state.history cimport Cause, History
from fastkv._core.state.leases cimport Leases
from fastkv._core.state.memtable cimport Memtable, Record, Slot
from fastkv._core.state.record_cache cimport RecordCache
from fastkv._core.state.result cimport Result


# A key as it is now.
cdef struct KeyState:
    Slot* slot                      # in the active memtable; NULL where that has none
    const uint8_t* record           # NULL where there is no such key; good until the next lookup or change
    Py_ssize_t nbytes
    uint64_t digest


cdef class Keyspace:
    cdef Memtable active            # what is applied goes here
    cdef Memtable flushing          # frozen, on its way into the store and then into the cache; else None
    cdef RecordCache cache          # what the store has of some keys, but for those that a memtable has
    cdef object store_get
    cdef object store_peek          # the same, of a store that may answer WouldBlock; else None
    cdef object store_is_warm       # whether the store has a Span in memory; None if it always has
    cdef StoreLookup store_lookup              # the same, where the store has a compiled search; else None
    cdef bint blocking               # whether to wait for the disk where a key is in no memory; else WouldBlock
    cdef readonly list fetch_queue      # keys and spans whose records are wanted, and on the disk
    cdef public object defer      # takes a read that has met WouldBlock: see `kv.fetches.DiskReader.defer`
    cdef object store_view
    cdef object borrowed            # keeps a record from the store alive until the next lookup
    cdef readonly uint64_t revision     # of the last entry that has changed something; what is written has the next
    cdef readonly uint64_t key_count
    cdef uint64_t data_hash         # the part of keys and records in the state hash
    cdef readonly History history
    cdef readonly Leases leases
    cdef DeleteRevisions deletions
    cdef WriteBuffer payload         # of the command that was carried out last
    cdef list views                 # revisions of the open ones, in the order they were opened
    cdef uint64_t newest_view

    # The record of a key: 1 and its bytes (good until the table next changes or is asked), or 0 where there is none.
    cdef int lookup(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1
    # Its two halves below the active memtable: the frozen one, and cache and store.
    cdef Record* find_frozen(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    cdef int fetch(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t** record, Py_ssize_t* nbytes,
    ) except -1
    # Notes that a key is awaited, where its record is on the disk alone.
    cdef int queue_if_cold(self, const uint8_t* key, Py_ssize_t key_len) except -1
    # The same for the first records of a range; 0 bytes is no limit. Answers whether they are awaited.
    cdef bint queue_range_if_cold(
        self, bytes start, bytes end, bint reverse, Py_ssize_t limit, Py_ssize_t limit_bytes) except -1
    # WouldBlock unless all these keys are in memory. For who cannot take back what was done in part.
    cdef int require_in_memory(self, list keys) except -1
    # Approach so many keys, by their hashes, in all memtables: see the memtable's page.
    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil

    # Does to a key what a command asks for, at the revision after `revision`. Answers whether anything has changed.
    cdef int apply_command(self, const Operation* operation, const Command* command, Result* result) except -1
    # Likewise: deletes a key, and answers whether it was there.
    cdef int remove(self, const uint8_t* key, Py_ssize_t key_len, Cause cause) except -1
    # The keys of a range as they are now, what is being written included: see TableView.scan.
    cdef tuple scan_now(
        self, bytes start, bytes end, Py_ssize_t limit, Py_ssize_t limit_bytes, bint reverse, bint keys_only)
    # Likewise, each key followed by its record: see TableView.records.
    cdef list records_now(self, bytes start, bytes end, Py_ssize_t limit, Py_ssize_t limit_bytes)
    # Deletes a key that has this record.
    cdef int remove_found(self, bytes key, bytes record, Cause cause) except -1
    # Takes back all changes of the revision that is being written.
    cdef int rollback(self) except -1
    # Ends an entry: if it has changed something, its revision is the state's now.
    cdef int finish_entry(self, bint changed) except -1

    cdef int load_key_state(self, const uint8_t* key, Py_ssize_t key_len, KeyState* out) except -1
    cdef int resolve_lease(
        self, const Operation* operation, const Command* command, uint64_t old_lease, uint64_t* lease) noexcept nogil
    cdef int erase(self, const uint8_t* key, Py_ssize_t key_len, KeyState* old, Cause cause) except -1
    cdef int store(
        self, const Command* command, const Change* change, KeyState* old, uint64_t lease) except -1
    cdef int restore(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t* record, Py_ssize_t nbytes) except -1
    cdef int write_tombstone(self, Slot* slot, uint64_t revision) except -1
