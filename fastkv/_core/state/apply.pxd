# The compiled part of the state machine: applies log entries to keys, sessions and leases. See apply.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.log.as_user cimport User
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.operations cimport Command, Operation
from fastkv._core.state.changes.compaction cimport Compaction
from fastkv._core.state.changes.history cimport Cause
from fastkv._core.state.effects cimport EffectsReader
from fastkv._core.state.idempotency cimport IdempotencyKeys
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.lease_access cimport LeaseAccess
from fastkv._core.state.leases cimport Lease
from fastkv._core.state.memory.memtable cimport TreePosition
from fastkv._core.state.result cimport Result
from fastkv._core.state.sessions cimport Sessions
from fastkv._core.state.shards.shard_state cimport ShardState
from fastkv._core.state.state_hash cimport HashPoints


cdef enum:
    SHORT_BATCH_BYTES = 2048        # to check a longer batch would cost more than a fiber
    EXAMINED_ENTRY_BYTES = 256 << 10      # a larger entry has enough keys for a fetch of its own
    MAX_PAYLOAD_BYTES_PER_CALL = 1 << 20  # `apply` returns early after this much, so that results are delivered


cdef class Table(Keyspace):
    cdef HashPoints points
    cdef Sessions sessions
    cdef IdempotencyKeys idempotency_keys
    cdef Compaction compaction
    cdef readonly ShardState shard
    cdef object system_state              # everything stored besides keys; see system_records.pyx
    cdef LeaseAccess lease_access
    cdef object store_leased
    cdef object store_measure
    cdef size_t cache_bytes
    cdef size_t small_cache_bytes         # the cache grows beyond this only to CACHE_SHARE of the live bytes
    cdef TreePosition warm_position       # next key of the flushed memtable to copy into the cache
    cdef bint is_stored                   # whether the frozen memtable is in the store
    cdef readonly EffectsReader effects   # applies ENTRY_EFFECTS, and keeps their replies and messages
    cdef public uint64_t applied_index    # set by the owner, and reported with a stale read
    cdef readonly uint64_t expired_count  # keys expired since this object was created
    cdef uint64_t hash_before             # the state hash before the current call of `apply`; 0 if unknown

    cdef int load_usage(self) except -1
    # Return the internal key of an entry that is a single-key command. Otherwise `at` is NULL.
    cdef Key key_of_entry(self, const uint8_t* entry) noexcept nogil
    cdef int prefetch_entries(self, EntryBatch batch, Py_ssize_t start, Py_ssize_t stop) except -1
    cdef int queue_entry_reads(self, const uint8_t* entry) except -1
    cdef int apply_entry(
        self, uint8_t kind, const uint8_t* body, Py_ssize_t nbytes, uint64_t index, Result* result,
    ) except -1
    cdef int apply_copy(self, const uint8_t* body, Py_ssize_t nbytes) except -1
    # In the next three methods, `user` is NULL unless the entry is an ENTRY_AS_USER.
    cdef int dispatch_command(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1
    cdef int apply_once(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1
    cdef int apply_keyed(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1
    cdef int apply_range(self, const Command* command, Result* result) except -1
    cdef int apply_lease(self, const Command* command, uint64_t owner, uint64_t index, Result* result) except -1
    cdef int apply_revision(self, uint8_t kind, uint64_t revision, Result* result) except -1
    cdef int apply_time(self, uint64_t time_ms, uint32_t limit, uint32_t grace_ms, uint64_t outage_ms) except -1
    cdef int remove_lease(self, Lease* lease, Cause cause) except -1
    cdef const uint8_t* number_payload(self, uint64_t number) except NULL
    cdef uint64_t hash_now(self) except? 0
