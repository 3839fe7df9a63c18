"""Counts the *live bytes* of each database: its keys, their records, and the pages of its collections.

The counts are not stored. A node derives them from the store when it starts, and updates them with each change. Quotas
are checked against them when an entry is applied, so their definition is part of the protocol (docs/adr/0071).

A page names only its collection, so a table has the size and the database of each collection with pages. The pages of
a collection without a key are *garbage*.
"""

cimport cython
from libc.stdint cimport int64_t, uint16_t, uint64_t, uint8_t
from libc.stdlib cimport calloc, free

from fastkv._core.codes cimport PRIVATE_DB, RECORD_HEADER_BYTES
from fastkv._core.internal_key cimport Key, db_of, to_user
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.record cimport record_lease, record_type
from fastkv._core.state.memory.prefetch cimport prefetch
from fastkv._core.state.pages cimport PAGE_KEY_BYTES, PRIVATE_PREFIX_BYTES, collection_id, is_private, load_big_endian

cdef enum:
    GARBAGE = <int>PRIVATE_DB * <int>LIFETIMES
    FIRST_CELLS = 64


cdef inline size_t home_of(uint64_t collection, size_t mask) noexcept nogil:
    return (collection * 0x9E3779B97F4A7C15ULL >> 32) & mask


@cython.final
cdef class Usage:
    """The live bytes, initially 0."""

    def __cinit__(self):
        self.cells, self.mask = <PagedCollection*>calloc(FIRST_CELLS, sizeof(PagedCollection)), FIRST_CELLS - 1
        if self.cells == NULL:
            raise MemoryError("out of memory allocating the sizes of collections")

    def __dealloc__(self):
        free(self.cells)

    cdef bint count_record(
        self, uint8_t db, const uint8_t* user_key, Py_ssize_t key_len, const uint8_t* record, Py_ssize_t nbytes,
        int sign,
    ) noexcept nogil:
        cdef int64_t change = sign * (key_len + nbytes)
        cdef uint64_t lease, collection = 0
        cdef uint16_t account
        cdef PagedCollection* cell
        if nbytes < RECORD_HEADER_BYTES:
            return True
        if db == PRIVATE_DB:
            if key_len != PAGE_KEY_BYTES - 2 or user_key[0] != b"p" or not load_big_endian(user_key + 1):
                return True
            cell = self.find_or_add(load_big_endian(user_key + 1))
            if cell == NULL:
                return False
            cell.nbytes += change
            account = cell.account
            self.remove_if_unused(cell)
        else:
            lease = record_lease(record)
            account = db * LIFETIMES + (EXPIRING if lease & TTL_FLAG else LEASED if lease else PERSISTENT)
            if record_type(record):
                collection = collection_id(record + RECORD_HEADER_BYTES, nbytes - RECORD_HEADER_BYTES)
        self.accounts[account] += change
        self.all_bytes += change
        if not collection:
            return True
        cell = self.find_or_add(collection)
        if cell == NULL:
            return False
        cell.heads = <uint8_t>(cell.heads + sign)
        if sign > 0 or not cell.heads:
            self.accounts[cell.account] -= cell.nbytes
            cell.account = account if sign > 0 else <uint16_t>GARBAGE
            self.accounts[cell.account] += cell.nbytes
        self.remove_if_unused(cell)
        return True

    cdef int add_any(
        self, const uint8_t* key, Py_ssize_t key_len, const uint8_t* record, Py_ssize_t nbytes, int sign,
    ) except -1:
        cdef Key user_key = to_user(key, key_len)
        if not self.count_record(db_of(key, key_len), user_key.at, user_key.nbytes, record, nbytes, sign):
            raise MemoryError("out of memory allocating the sizes of collections")
        return 0

    cdef void prefetch_key(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef PagedCollection* home
        if key_len == PAGE_KEY_BYTES and is_private(key, key_len):
            home = self.cells + home_of(load_big_endian(key + PRIVATE_PREFIX_BYTES), self.mask)
            prefetch(home)
            prefetch(home + 1)      # a cell may span two cache lines

    cdef int64_t page_bytes(self, uint64_t collection) noexcept nogil:
        return self.cell_for(collection).nbytes if collection else 0

    # -- the table of collections --------------------------------------------------------------------------------------

    cdef PagedCollection* cell_for(self, uint64_t collection) noexcept nogil:
        """Return a collection's cell, or the free cell that it would take."""
        cdef size_t at = home_of(collection, self.mask)
        while self.cells[at].id and self.cells[at].id != collection:
            at = (at + 1) & self.mask
        return &self.cells[at]

    cdef PagedCollection* find_or_add(self, uint64_t collection) noexcept nogil:
        cdef PagedCollection* cell = self.cell_for(collection)
        if cell.id:
            return cell
        if 4 * self.count >= 3 * self.mask:
            if not self.grow():
                return NULL
            cell = self.cell_for(collection)
        cell.id, cell.account = collection, GARBAGE
        self.count += 1
        return cell

    cdef bint grow(self) noexcept nogil:
        cdef PagedCollection* before = self.cells
        cdef size_t i, cells = self.mask + 1
        cdef PagedCollection* grown = <PagedCollection*>calloc(2 * cells, sizeof(PagedCollection))
        if grown == NULL:
            return False
        self.cells, self.mask = grown, 2 * cells - 1
        for i in range(cells):
            if before[i].id:
                self.cell_for(before[i].id)[0] = before[i]
        free(before)
        return True

    cdef void remove_if_unused(self, PagedCollection* cell) noexcept nogil:
        """Free a cell without a head and pages, and shift back the cells that would otherwise become unreachable."""
        cdef size_t hole = cell - self.cells, at = hole
        if cell.heads or cell.nbytes:
            return
        self.count -= 1
        while True:
            at = (at + 1) & self.mask
            if not self.cells[at].id:
                break
            if ((at - home_of(self.cells[at].id, self.mask)) & self.mask) >= ((at - hole) & self.mask):
                self.cells[hole], hole = self.cells[at], at
        self.cells[hole] = PagedCollection(0, 0, 0, 0)

    # -- Python interface ----------------------------------------------------------------------------------------------

    def add_records(self, items):
        """Add (internal key, record) pairs, in any order."""
        cdef bytes key, record
        for key, record in items:
            self.add_any(key, len(key), record, len(record), 1)

    @property
    def live_bytes(self):
        """The live bytes of all databases."""
        return self.used(PRIVATE_DB)

    @property
    def garbage_bytes(self):
        """The size of the pages that await deletion."""
        return self.accounts[<int>GARBAGE]

    @property
    def bytes_by_db(self):
        """The live bytes of each database that has any."""
        cdef int db
        return {db: self.used(db) for db in range(PRIVATE_DB) if self.used(db)}
