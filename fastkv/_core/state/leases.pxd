# What ends by itself, and when: leases that clients keep alive, and keys with a time of their own. See leases.pyx.
#
#   heap, earliest first ──► Lease ──► Held ──► Held ──► …      the keys that end with it
#                        └─► Held                               a key that ends by itself
#
# The lease field of a record says which: 0 for a key that stays, the id of a lease, or OWN_TIME and the deadline.
# Deadlines are milliseconds since 1970 by the cluster's time, which entries of the log carry.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.buffer cimport WriteBuffer


cdef extern from *:
    """
    /* The topmost bit of a lease field: the rest is a deadline; in a request, milliseconds from now. */
    #define FASTKV_OWN_TIME (1ULL << 63)
    /* In a request, beside OWN_TIME: the rest is the deadline itself. */
    #define FASTKV_UNTIL (1ULL << 62)
    #define FASTKV_LAST_DEADLINE_MS 253402300799999ULL  /* the end of the year 9999 */
    #define FASTKV_LONGEST_TTL_MS 3162240000000ULL      /* a hundred years */
    """
    const uint64_t OWN_TIME "FASTKV_OWN_TIME"
    const uint64_t UNTIL "FASTKV_UNTIL"
    const uint64_t LAST_DEADLINE_MS "FASTKV_LAST_DEADLINE_MS"
    const uint64_t LONGEST_TTL_MS "FASTKV_LONGEST_TTL_MS"


cpdef enum:
    EXPIRED_AT_ONCE = 1000          # at most so many keys with a time of their own end in one entry


# First in all that stands in the heap.
cdef struct Due:
    uint64_t deadline
    uint32_t place                  # in the heap, from 1 on; 0: not there
    bint is_lease


cdef struct Lease:
    Due due
    uint64_t lease_id               # index of the entry that granted it
    uint64_t ttl_ms
    uint64_t owner                  # id of the user who granted it; 0: none
    uint64_t attachments            # how often this process has attached a key to it
    Held* first                     # the key that was attached last
    uint32_t count                  # of keys
    bint changed                    # since the last checkpoint
    bint saved                      # some checkpoint has it
    Lease* chained                  # the next one in its bucket


cdef struct Held:
    Due due                         # in the heap only if the key has a time of its own
    Lease* lease                    # or it ends with this one
    Held* next
    Held* previous
    Held* chained
    uint32_t hash
    uint16_t key_len                # the key follows the struct


cdef inline uint8_t* held_key(Held* held) noexcept nogil:
    return <uint8_t*>(held + 1)


cdef class Leases:
    cdef Due** heap                 # from place 1 on; the two below place p are 2p and 2p + 1
    cdef uint32_t due_count
    cdef uint32_t heap_room
    cdef Held** held                # buckets by the hash of the key
    cdef size_t held_buckets
    cdef readonly Py_ssize_t held_count
    cdef Lease** leases             # buckets by id
    cdef size_t lease_buckets
    cdef readonly Py_ssize_t count
    cdef readonly uint64_t time_ms  # the cluster's time: that of the newest entry which carries it; 0 before the first
    cdef readonly uint64_t digest   # of leases and time: their part of the state hash
    cdef WriteBuffer dropped        # ids of leases that a checkpoint has and that are gone since
    cdef bint time_changed          # since the last checkpoint

    cdef void set_time(self, uint64_t time_ms) noexcept nogil

    # Notes that a key has, or had, a record with this lease field.
    cdef int hold(self, const uint8_t* key, Py_ssize_t key_len, uint64_t lease) except -1
    cdef void release(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    # Approach keys that are about to be released, by their hashes: see the memtable's page.
    cdef void approach(self, const uint32_t* hashes, int count) noexcept nogil

    cdef Lease* find(self, uint64_t lease_id) noexcept nogil
    cdef Lease* grant(self, uint64_t lease_id, uint64_t ttl_ms, uint64_t deadline, uint64_t owner) except NULL
    cdef void keep_alive(self, Lease* lease) noexcept nogil
    # The lease is gone; it holds no key any more.
    cdef int end(self, Lease* lease) except -1
    # What is due first, or NULL.
    cdef Due* first_due(self) noexcept nogil
    # The keys that end with a lease, in order.
    cdef list keys_of(self, Lease* lease)
    # The keys that an entry with this time and this limit would end.
    cdef list keys_due(self, uint64_t time_ms, uint32_t most)

    cdef Held* find_held(self, uint32_t hash, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    cdef int push(self, Due* due) except -1
    cdef void pull(self, Due* due) noexcept nogil
    cdef void settle(self, uint32_t place) noexcept nogil
    cdef int grow_held(self) except -1
    cdef int grow_leases(self) except -1


cdef bint is_possible(uint64_t ttl_ms) noexcept nogil
# The same of a request's lease field that has OWN_TIME.
cdef bint can_end(uint64_t own_time) noexcept nogil
