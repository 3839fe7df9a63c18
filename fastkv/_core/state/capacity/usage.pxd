# The live bytes of each database. See usage.pyx.

cimport cython
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint64_t

from fastkv._core.codes cimport PRIVATE_DB, RECORD_HEADER_BYTES
from fastkv._core.internal_key cimport ESCAPE
from fastkv._core.record cimport record_lease, record_type


# How a key ends, which decides whether it may be evicted.
cdef enum Lifetime:
    PERSISTENT = 0
    EXPIRING = 1                    # it has its own TTL
    LEASED = 2
    LIFETIMES = 3


# The pages of one collection.
cdef packed struct PagedCollection:
    uint64_t id                     # 0 in a free cell
    int64_t nbytes
    uint16_t account                # to which they count: that of the collection's key, or GARBAGE
    uint8_t heads                   # 2 while RENAME has written the new key but not yet deleted the old one
    uint8_t is_changed              # since the last `take_changes`, until which the cell is not freed


@cython.final
cdef class Usage:
    cdef int64_t[256 * <int>LIFETIMES] accounts     # bytes by database and Lifetime; PRIVATE_DB has the garbage
    cdef int64_t all_bytes                          # their sum
    cdef PagedCollection* cells                     # open addressing; at most three quarters are used
    cdef size_t mask
    cdef size_t count

    # Add (`sign` 1) or subtract (-1) a record. Of its value, only a head is read. Returns False if out of memory.
    cdef bint count_record(
        self, uint8_t db, const uint8_t* user_key, Py_ssize_t key_len, const uint8_t* record, Py_ssize_t nbytes,
        int sign,
    ) noexcept nogil
    # The same for an internal key.
    cdef int add_any(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t* record, Py_ssize_t nbytes, int sign,
    ) except -1
    # Start to load what `add` needs for an internal key into the CPU's cache.
    cdef void prefetch_key(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    # Return the size of a collection's pages; 0 for the ID 0.
    cdef int64_t page_bytes(self, uint64_t collection) noexcept nogil

    cdef PagedCollection* cell_for(self, uint64_t collection) noexcept nogil
    cdef PagedCollection* find_or_add(self, uint64_t collection) noexcept nogil
    cdef bint grow(self) noexcept nogil
    cdef void remove_if_unused(self, PagedCollection* cell) noexcept nogil

    # Like `add_any`, but without a call for a persistent string in database 0.
    cdef inline int add(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t* record, Py_ssize_t nbytes, int sign,
    ) except -1:
        if nbytes < RECORD_HEADER_BYTES or key[0] == ESCAPE or record_type(record) or record_lease(record):
            return self.add_any(key, key_len, record, nbytes, sign)
        self.accounts[<int>PERSISTENT] += sign * (key_len + nbytes)
        self.all_bytes += sign * (key_len + nbytes)
        return 0

    cdef inline int64_t bytes_of(self, int db, Lifetime lifetime) noexcept nogil:
        return self.accounts[db * LIFETIMES + lifetime]

    # Return the live bytes of a database, or of all of them for PRIVATE_DB.
    cdef inline int64_t used(self, int db) noexcept nogil:
        if db == PRIVATE_DB:
            return self.all_bytes - self.bytes_of(PRIVATE_DB, PERSISTENT)
        return self.bytes_of(db, PERSISTENT) + self.bytes_of(db, EXPIRING) + self.bytes_of(db, LEASED)
