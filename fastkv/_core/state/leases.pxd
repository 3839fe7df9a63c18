# Expiry: leases, which clients keep alive, and keys with their own TTL. See leases.pyx.
#
#   lease_heap ──► Lease ──► ExpiringKey ──► ExpiringKey ──► …      keys attached to the lease
#   key_heap ────► ExpiringKey                                      a key with its own TTL

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport OLD_KEY_BYTES
from fastkv._core.internal_key cimport ESCAPE_BYTES


cpdef enum:
    MAX_EXPIRED_PER_ENTRY = 1000          # maximum number of keys with their own TTL, or leases, that one entry expires
    LARGE_LEASE_KEYS = 4096               # the records of more keys are fetched in parts, while they are deleted


# The first member of every struct in a heap.
cdef struct Expiry:
    uint64_t deadline
    uint32_t position                  # 1-based heap position; 0 if not in the heap
    bint is_lease


# A min-heap by deadline.
cdef struct Heap:
    Expiry** items                  # 1-based; the children of position p are 2p and 2p + 1
    uint32_t count
    uint32_t capacity


cdef struct Lease:
    Expiry expiry
    uint64_t lease_id               # chosen by the client, or derived from the log index of the grant
    uint64_t ttl_ms
    uint64_t owner                  # ID of the user who granted it, or 0
    uint64_t attachments            # number of times this process has attached a key
    uint64_t key_bytes              # the size of its keys
    ExpiringKey* first              # most recently attached key
    uint32_t count                  # number of keys
    bint is_pausable                # outages of the cluster do not count against its TTL
    uint32_t changed_at             # 1-based position in `Leases.changed`; 0 if unchanged since the last checkpoint
    bint saved                      # written by a checkpoint
    Lease* chained                  # next lease in the hash bucket


cdef struct ExpiringKey:
    Expiry expiry                   # in the heap only if the key has its own TTL
    Lease* lease                    # NULL if the key has its own TTL
    ExpiringKey* next
    ExpiringKey* previous
    ExpiringKey* chained
    uint32_t hash
    uint16_t key_len                # the key follows the struct


cdef inline uint8_t* entry_key(ExpiringKey* entry) noexcept nogil:
    return <uint8_t*>(entry + 1)


# Return how many keys an expiry counts as. A key that is longer than OLD_KEY_BYTES counts as several.
cdef inline Py_ssize_t expiry_weight(const Expiry* expiry) noexcept nogil:
    cdef Py_ssize_t count = 1, nbytes
    if expiry.is_lease:
        count = (<const Lease*>expiry).count
        nbytes = (<const Lease*>expiry).key_bytes
    else:
        nbytes = (<const ExpiringKey*>expiry).key_len
    return max(count, nbytes // (<Py_ssize_t>OLD_KEY_BYTES + ESCAPE_BYTES))


cdef class Leases:
    cdef Heap key_heap
    cdef ExpiringKey** key_table    # hash table by key
    cdef size_t key_buckets
    cdef readonly Py_ssize_t expiring_key_count
    cdef Lease** leases             # hash table by ID
    cdef size_t lease_buckets
    cdef Lease** changed            # since the last checkpoint; it has room for `lease_buckets`
    cdef uint32_t changed_count
    cdef readonly Py_ssize_t count
    cdef readonly Py_ssize_t pausable_count
    cdef readonly uint64_t time_ms  # cluster time from the latest ENTRY_TIME; 0 before the first
    cdef readonly int64_t offset_ms     # Unix time minus cluster time; see unix_time.pyx
    # No later entry was executed at an earlier time. It lags `time_ms` while keep-alives overtake a paused request.
    # It is not stored: a lower value only makes reads of expired fields wait.
    cdef uint64_t settled_ms
    cdef readonly uint64_t digest   # contribution of the leases and the time to the state hash
    cdef WriteBuffer dropped        # IDs of checkpointed leases that have since been removed
    cdef bint time_changed          # changed since the last checkpoint
    cdef public bint keys_changed   # whether any key was attached or detached since then
    cdef Py_ssize_t[256] db_counts  # `expiring_key_count` by database
    cdef Heap lease_heap            # separate, so that a grace period finds the overdue leases without visiting keys

    cdef void set_time(self, uint64_t time_ms) noexcept nogil
    cdef void set_offset(self, int64_t offset_ms) noexcept nogil

    # Start or stop tracking a key whose record has a lease field.
    cdef int attach(self, const uint8_t* key, Py_ssize_t key_len, uint64_t lease) except -1
    cdef void detach(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    # Prefetch, by hash, keys that are about to be detached. See memtable.pxd.
    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil

    cdef Lease* find(self, uint64_t lease_id) noexcept nogil
    cdef Lease* grant(self, uint64_t lease_id, uint64_t ttl_ms, uint64_t deadline, uint64_t owner) except NULL
    cdef void keep_alive(self, Lease* lease) noexcept nogil
    cdef void set_deadline(self, Lease* lease, uint64_t deadline) noexcept nogil
    cdef void make_pausable(self, Lease* lease) noexcept nogil
    # Give the pausable leases back the `outage_ms` that have just ended. Return the work.
    cdef Py_ssize_t skip_outage(self, uint64_t outage_ms) noexcept nogil
    # Let the leases that have expired, but are not removed yet, expire `grace_ms` from now. Return the work.
    cdef Py_ssize_t postpone_overdue(self, uint32_t grace_ms) except -1
    # Remove a lease. It must have no keys left.
    cdef int remove(self, Lease* lease) except -1
    # Return the earliest expiry, or NULL.
    cdef Expiry* next_expiry(self) noexcept nogil
    # Return a lease's keys, in any order.
    cdef list keys_of(self, Lease* lease)
    # Return the keys that an ENTRY_TIME with this time and limit would expire, except those of large leases.
    cdef list keys_expiring_by(self, uint64_t time_ms, uint32_t limit)

    cdef ExpiringKey* find_key(self, uint32_t hash, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    cdef int grow_keys(self) except -1
    cdef int grow_leases(self) except -1
