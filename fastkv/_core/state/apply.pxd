# The state machine's compiled half: what entries of the log do to keys, sessions and leases. See apply.pyx.

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.log.as_user cimport User
from fastkv._core.log.entry cimport EntryBatch
from fastkv._core.operations cimport Command, Operation
from fastkv._core.state.history cimport Cause
from fastkv._core.state.idempotency cimport IdempotencyKeys
from fastkv._core.state.keyspace cimport Keys
from fastkv._core.state.lease_access cimport LeaseAccess
from fastkv._core.state.leases cimport Lease
from fastkv._core.state.memtable cimport Place
from fastkv._core.state.result cimport Result
from fastkv._core.state.auth_state cimport Rules
from fastkv._core.state.sessions cimport Sessions
from fastkv._core.state.state_hash cimport HashPoints


cdef enum:
    LOOKED_AHEAD = 1024             # entries whose records are fetched together
    ANSWERS_BYTES = 1 << 20         # behind so many bytes of answers, applying makes a pause to hand them on


cdef class Table(Keys):
    cdef HashPoints points
    cdef Sessions sessions
    cdef IdempotencyKeys keys
    cdef readonly Rules rules       # who may do what
    cdef tuple beside_keys          # these three, the leases and the deletions: what a store keeps beside the keys
    cdef LeaseAccess lease_access
    cdef object store_leased
    cdef size_t cache_bytes
    cdef Place settled              # how far the cache has taken over what was flushed
    cdef bint is_stored             # whether the store has what was frozen
    cdef WriteBuffer told           # the answer of the transaction that was carried out last
    cdef readonly uint64_t expired_count    # keys whose time was over, since this object was made

    cdef int approach_entries(self, EntryBatch batch, Py_ssize_t start, Py_ssize_t stop) except -1
    cdef int look_ahead_in(self, EntryBatch batch, Py_ssize_t start, Py_ssize_t stop) except -1
    cdef int apply_entry(
        self, uint8_t kind, const uint8_t* body, Py_ssize_t nbytes, uint64_t index, Result* result,
    ) except -1
    # In these three, `user` is NULL unless the entry is an ENTRY_AS_USER.
    cdef int apply_command(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1
    cdef int apply_once(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1
    cdef int apply_keyed(
        self, const Operation* operation, const Command* command, const User* user, uint64_t index, Result* result,
    ) except -1
    cdef int apply_range(self, const Command* command, Result* result) except -1
    cdef int apply_lease(self, const uint8_t* term, uint64_t owner, uint64_t index, Result* result) except -1
    cdef int apply_time(self, uint64_t time_ms, uint32_t most) except -1
    cdef int end_lease(self, Lease* lease, Cause cause) except -1
    cdef const uint8_t* answer_number(self, uint64_t number) except NULL
    cdef uint64_t hash_now(self) noexcept nogil
