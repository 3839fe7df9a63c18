"""Counts the *live bytes* of each database: its keys, their records, and the pages of its collections.

The counts follow from the records, and a node updates them with each change. Quotas are checked against them when an
entry is applied, so their definition is part of the protocol (docs/adr/0071).

A page names only its collection, so a table has the size and the database of each collection with pages. The pages of
a collection without a key are *garbage*.

The store's summary has them as (key, number) *entries*. A key is FIRST_USAGE_KEY, a letter and a big-endian u64:

| Key | Number |
|---|---|
| `a`, an account | its bytes |
| `c`, a collection's ID | `u46 bytes of its pages, u10 account, u8 heads`, from the highest bits on |
"""

cimport cython
from libc.stdint cimport int64_t, uint16_t, uint64_t, uint8_t
from libc.stdlib cimport calloc, free, qsort
from libc.string cimport memcmp

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport PRIVATE_DB, RECORD_HEADER_BYTES
from fastkv._core.cursor cimport load_u64, store_u64
from fastkv._core.internal_key cimport Key, db_of, to_user
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.record cimport record_lease, record_type
from fastkv._core.state.memory.prefetch cimport prefetch
from fastkv._core.state.pages cimport (
    PAGE_KEY_BYTES, PRIVATE_PREFIX_BYTES, collection_id, is_private, load_big_endian, store_big_endian,
)

cdef enum:
    GARBAGE = <int>PRIVATE_DB * <int>LIFETIMES
    FIRST_CELLS = 64
    ACCOUNTS = 256 * <int>LIFETIMES
    ACCOUNT_SHIFT = 8
    BYTES_SHIFT = 18
    NAME_BYTES = 9                  # of an entry's key, after FIRST_USAGE_KEY
    CHANGE_BYTES = NAME_BYTES + 8

FIRST_USAGE_KEY = b"\xff\xff"
"""The start of the private key space, in which no key expires."""


cdef inline size_t home_of(uint64_t collection, size_t mask) noexcept nogil:
    return (collection * 0x9E3779B97F4A7C15ULL >> 32) & mask


cdef int add_change(WriteBuffer out, uint8_t letter, uint64_t name, uint64_t number) except -1:
    cdef uint8_t* at = out.extend(CHANGE_BYTES)
    at[0] = letter
    store_big_endian(at + 1, name)
    store_u64(at + NAME_BYTES, number)
    return 0


cdef int compare_changes(const void* a, const void* b) noexcept nogil:
    return memcmp(a, b, NAME_BYTES)


def usage_entries(WriteBuffer changes not None):
    """Yield the entries of a result of `take_changes`, in order. The number 0 deletes one. Any thread may call this."""
    cdef Py_ssize_t at
    with nogil:
        qsort(changes.data, changes.length // CHANGE_BYTES, CHANGE_BYTES, compare_changes)
    for at in range(0, changes.length, CHANGE_BYTES):
        yield FIRST_USAGE_KEY + changes.data[at:at + NAME_BYTES], load_u64(changes.data + at + NAME_BYTES)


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
            account, cell.is_changed = cell.account, True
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
        cell.heads, cell.is_changed = <uint8_t>(cell.heads + sign), True
        if sign > 0 or not cell.heads:
            self.accounts[cell.account] -= cell.nbytes
            cell.account = account if sign > 0 else <uint16_t>GARBAGE
            self.accounts[cell.account] += cell.nbytes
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
        self.cells[hole] = PagedCollection(0, 0, 0, 0, False)

    # -- Python interface ----------------------------------------------------------------------------------------------

    def add_records(self, items):
        """Add (internal key, record) pairs, in any order."""
        cdef bytes key, record
        for key, record in items:
            self.add_any(key, len(key), record, len(record), 1)

    def take_changes(self):
        """Return the accounts, and the collections that have changed since the last call, for `usage_entries`."""
        cdef WriteBuffer out = WriteBuffer()
        cdef PagedCollection* cell
        cdef uint64_t number
        cdef size_t i
        for i in range(ACCOUNTS):
            add_change(out, b"a", i, self.accounts[i])
        for i in range(self.mask + 1):
            cell = self.cells + i
            while cell.is_changed:      # another one may move into a freed cell
                number = <uint64_t>cell.nbytes << BYTES_SHIFT | cell.account << ACCOUNT_SHIFT | cell.heads
                add_change(out, b"c", cell.id, number if cell.heads or cell.nbytes else 0)
                cell.is_changed = False
                self.remove_if_unused(cell)
        return out

    def load(self, entries):
        """Add the entries of a summary to an empty usage. Raises ValueError for an invalid one."""
        cdef bytes key
        cdef uint64_t name, number, account
        cdef PagedCollection* cell
        for key, number in entries:
            letter, name = key[2:3], int.from_bytes(key[3:11])
            account = name if letter == b"a" else (number & (1 << BYTES_SHIFT) - 1) >> ACCOUNT_SHIFT
            if account >= ACCOUNTS or not (letter == b"a" or letter == b"c" and name):
                raise ValueError(f"invalid entry {key[:32]!r} in the store's summary")
            if letter == b"a":
                self.accounts[account] += number
                self.all_bytes += number
                continue
            cell = self.find_or_add(name)
            if cell == NULL:
                raise MemoryError("out of memory allocating the sizes of collections")
            cell.nbytes, cell.account, cell.heads = number >> BYTES_SHIFT, account, <uint8_t>number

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
