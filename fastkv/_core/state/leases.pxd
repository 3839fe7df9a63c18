# What ends by itself, and when: leases that clients keep alive, and keys with a time of their own. See leases.pyx.
#
#   heap, earliest first ──► Lease ──► Held ──► Held ──► …      the keys that end with it
#                        └─► Held                               a key that ends by itself
#
# The lease field of a record says which: 0 for a key that stays, the id of a lease, or TTL_FLAG and the deadline.
# Deadlines are milliseconds since 1970 by the cluster's time, which entries of the log carry.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer


cdef extern from *:
    """
    /* The topmost bit of a lease field: the rest is a deadline; in a request, milliseconds from now. */
    #define FASTKV_TTL_FLAG (1ULL << 63)
    /* In a request, with TTL_FLAG: the rest is the deadline itself. */
    #define FASTKV_ABSOLUTE_FLAG (1ULL << 62)
    #define FASTKV_MAX_DEADLINE_MS 253402300799999ULL  /* the end of the year 9999 */
    #define FASTKV_MAX_TTL_MS 3162240000000ULL      /* a hundred years */
    """
    const uint64_t TTL_FLAG "FASTKV_TTL_FLAG"
    const uint64_t ABSOLUTE_FLAG "FASTKV_ABSOLUTE_FLAG"
    const uint64_t MAX_DEADLINE_MS "FASTKV_MAX_DEADLINE_MS"
    const uint64_t MAX_TTL_MS "FASTKV_MAX_TTL_MS"


cpdef enum:
    MAX_EXPIRED_PER_ENTRY = 1000          # at most so many keys with a time of their own end in one entry


# First in all that stands in the heap.
cdef struct Expiry:
    uint64_t deadline
    uint32_t position                  # in the heap, from 1 on; 0: not there
    bint is_lease


cdef struct Lease:
    Expiry expiry
    uint64_t lease_id               # index of the entry that granted it
    uint64_t ttl_ms
    uint64_t owner                  # id of the user who granted it; 0: none
    uint64_t attachments            # how often this process has attached a key to it
    ExpiringKey* first                     # the key that was attached last
    uint32_t count                  # of keys
    bint changed                    # since the last checkpoint
    bint saved                      # some checkpoint has it
    Lease* chained                  # the next one in its bucket


cdef struct ExpiringKey:
    Expiry expiry                         # in the heap only if the key has a time of its own
    Lease* lease                    # or it ends with this one
    ExpiringKey* next
    ExpiringKey* previous
    ExpiringKey* chained
    uint32_t hash
    uint16_t key_len                # the key follows the struct


cdef inline uint8_t* entry_key(ExpiringKey* entry) noexcept nogil:
    return <uint8_t*>(entry + 1)


cdef class Leases:
    cdef Expiry** heap                 # from place 1 on; the two below place p are 2p and 2p + 1
    cdef uint32_t heap_count
    cdef uint32_t heap_capacity
    cdef ExpiringKey** key_table                # buckets by the hash of the key
    cdef size_t key_buckets
    cdef readonly Py_ssize_t expiring_key_count
    cdef Lease** leases             # buckets by id
    cdef size_t lease_buckets
    cdef readonly Py_ssize_t count
    cdef readonly uint64_t time_ms  # the cluster's time: that of the newest entry which carries it; 0 before the first
    cdef readonly uint64_t digest   # of leases and time: their part of the state hash
    cdef WriteBuffer dropped        # ids of leases that a checkpoint has and that are gone since
    cdef bint time_changed          # since the last checkpoint

    cdef void set_time(self, uint64_t time_ms) noexcept nogil

    # Notes that a key has, or had, a record with this lease field.
    cdef int attach(self, const uint8_t* key, Py_ssize_t key_len, uint64_t lease) except -1
    cdef void detach(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    # Approach keys that are about to be released, by their hashes: see the memtable's page.
    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil

    cdef Lease* find(self, uint64_t lease_id) noexcept nogil
    cdef Lease* grant(self, uint64_t lease_id, uint64_t ttl_ms, uint64_t deadline, uint64_t owner) except NULL
    cdef void keep_alive(self, Lease* lease) noexcept nogil
    # The lease is gone; it holds no key any more.
    cdef int remove(self, Lease* lease) except -1
    # What is due first, or NULL.
    cdef Expiry* next_expiry(self) noexcept nogil
    # The keys that end with a lease, in order.
    cdef list keys_of(self, Lease* lease)
    # The keys that an entry with this time and this limit would end.
    cdef list keys_expiring_by(self, uint64_t time_ms, uint32_t limit)

    cdef ExpiringKey* find_key(self, uint32_t hash, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    cdef int heap_push(self, Expiry* expiry) except -1
    cdef void heap_remove(self, Expiry* expiry) noexcept nogil
    cdef void sift(self, uint32_t position) noexcept nogil
    cdef int grow_keys(self) except -1
    cdef int grow_leases(self) except -1


cdef bint is_valid_ttl(uint64_t ttl_ms) noexcept nogil
# The same of a request's lease field that has TTL_FLAG.
cdef bint is_valid_expiry(uint64_t lease_field) noexcept nogil
