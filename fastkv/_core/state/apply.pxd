# The state machine's compiled half: what entries of the log do to keys, sessions and leases. See apply.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.log.as_user cimport User
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.operations cimport Command, Operation
from fastkv._core.state.history cimport Cause
from fastkv._core.state.idempotency cimport IdempotencyKeys
from fastkv._core.state.keyspace cimport Keyspace
from fastkv._core.state.lease_access cimport LeaseAccess
from fastkv._core.state.leases cimport Lease
from fastkv._core.state.memtable cimport TreePosition
from fastkv._core.state.result cimport Result
from fastkv._core.state.auth_state cimport AuthState
from fastkv._core.state.sessions cimport Sessions
from fastkv._core.state.state_hash cimport HashPoints


cdef enum:
    READAHEAD_ENTRIES = 1024             # entries whose records are fetched together
    MAX_PAYLOAD_BYTES_PER_CALL = 1 << 20         # behind so many bytes of answers, applying makes a pause to hand them on


cdef class Table(Keyspace):
    cdef HashPoints points
    cdef Sessions sessions
    cdef IdempotencyKeys idempotency_keys
    cdef readonly AuthState auth       # who may do what
    cdef tuple system_state          # these three, the leases and the deletions: what a store keeps beside the keys
    cdef LeaseAccess lease_access
    cdef object store_leased
    cdef size_t cache_bytes
    cdef TreePosition warm_position              # how far the cache has taken over what was flushed
    cdef bint is_stored             # whether the store has what was frozen
    cdef WriteBuffer txn_payload           # the answer of the transaction that was carried out last
    cdef readonly uint64_t expired_count    # keys whose time was over, since this object was made

    cdef int prefetch_entries(self, EntryBatch batch, Py_ssize_t start, Py_ssize_t stop) except -1
    cdef int queue_cold_keys(self, EntryBatch batch, Py_ssize_t start, Py_ssize_t stop) except -1
    cdef int apply_entry(
        self, uint8_t kind, const uint8_t* body, Py_ssize_t nbytes, uint64_t index, Result* result,
    ) except -1
    # In these three, `user` is NULL unless the entry is an ENTRY_AS_USER.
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
    cdef int apply_lease(self, const uint8_t* request, uint64_t owner, uint64_t index, Result* result) except -1
    cdef int apply_time(self, uint64_t time_ms, uint32_t limit) except -1
    cdef int remove_lease(self, Lease* lease, Cause cause) except -1
    cdef const uint8_t* number_payload(self, uint64_t number) except NULL
    cdef uint64_t hash_now(self) noexcept nogil
