"""An in-process cache of the store's records. See `record_cache.pxd` for the design.

The kernel's page cache holds whole pages and may evict them at any time. Finding a record there takes a tree search
with a dependent cache miss at each step. A lookup here takes two misses, which can overlap with those of other keys.

Eviction is roughly first in, first out. Records larger than `MAX_RECORD_BYTES` are not cached: they have their own
pages in the store, where they are found just as quickly.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint16_t, uint32_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy, memmove

from fastkv._core.internal_key cimport hash_key
from fastkv._core.state.memory.huge_pages cimport HUGE_PAGE_BYTES, advise_huge_pages
from fastkv._core.state.memory.memtable cimport (
    PREFETCH_BATCH, Record, Slot, TreePosition, record_bytes, slot_key, step_forward,
)
from fastkv._core.state.memory.prefetch cimport prefetch, prefetch_all

cdef extern from *:
    int trailing_zeros "__builtin_ctz"(unsigned int number) noexcept nogil

cdef extern from "<stdlib.h>" nogil:
    int posix_memalign(void** memory, size_t alignment, size_t nbytes)

cdef enum:
    UNIT_BYTES = 16
    MAX_RECORD_BYTES = 2048
    ENTRY_LINES = 4             # cache lines covered by a small record
    SHARD_BITS = 10
    FIRST_CELLS = 8
    MIN_SLABS = 8                   # limits the share of the cache that is evicted at a time
    SMALLEST_SLAB_BYTES = 1 << 12
    SPARSE_SLAB_RATIO = 4           # a slab is compacted once at most a quarter of it is live
cdef size_t MAX_UNITS = <size_t>1 << 32


cdef class RecordCache:
    """Caches up to `limit_bytes` of keys and records, not counting the index. Disabled below 32 KiB."""

    def __cinit__(self, size_t limit_bytes):
        cdef size_t slab_bytes = HUGE_PAGE_BYTES
        self.slabs = NULL
        self.shards = NULL
        self.slab_count = self.max_slabs = self.open_slab = self.filled = 0
        self.count = 0
        limit_bytes = min(limit_bytes, MAX_UNITS * UNIT_BYTES)
        while slab_bytes > SMALLEST_SLAB_BYTES and slab_bytes * MIN_SLABS > limit_bytes:
            slab_bytes //= 2
        if slab_bytes * MIN_SLABS > limit_bytes:
            return
        self.slab_units = slab_bytes // UNIT_BYTES
        self.slab_shift = 0
        while <size_t>1 << self.slab_shift < self.slab_units:
            self.slab_shift += 1
        self.max_slabs = self.allowed_slabs = limit_bytes // slab_bytes
        self.shards = <Shard*>calloc(1 << SHARD_BITS, sizeof(Shard))
        self.slabs = <uint8_t**>calloc(self.max_slabs, sizeof(uint8_t*))
        self.live_units = <uint32_t*>calloc(self.max_slabs, sizeof(uint32_t))
        if self.shards == NULL or self.slabs == NULL or self.live_units == NULL:
            raise MemoryError("out of memory allocating the record cache")

    def __dealloc__(self):
        cdef size_t i
        for i in range(self.slab_count):
            free(self.slabs[i])
        for i in range(SIZES):
            free(self.blocks[i].cells)
        free(self.shards)
        free(self.slabs)
        free(self.live_units)

    cpdef void allow(self, size_t nbytes) noexcept:
        if self.max_slabs:
            self.allowed_slabs = min(self.max_slabs, max(nbytes // (self.slab_units * UNIT_BYTES), <size_t>MIN_SLABS))

    # -- the index ---------------------------------------------------------------------------------------------------

    cdef Entry* entry_at(self, uint32_t address) noexcept nogil:
        return <Entry*>(self.slabs[address >> self.slab_shift] + (address & (self.slab_units - 1)) * UNIT_BYTES)

    cdef Cell* cell_of(self, uint32_t hashed, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        """Return a key's cell, or NULL."""
        cdef Shard* shard = &self.shards[hashed >> (32 - SHARD_BITS)]
        cdef Entry* entry
        cdef uint32_t at = hashed & shard.mask
        if not shard.count:
            return NULL
        while shard.cells[at].address:
            if shard.cells[at].hash == hashed:
                entry = self.entry_at(shard.cells[at].address)
                if entry.key_len == key_len and memcmp(entry + 1, key, key_len) == 0:
                    return &shard.cells[at]
            at = (at + 1) & shard.mask
        return NULL

    cdef int add_cell(self, uint32_t hashed, uint32_t address) except -1:
        cdef Shard* shard = &self.shards[hashed >> (32 - SHARD_BITS)]
        cdef uint32_t at
        if shard.cells == NULL or 4 * <size_t>shard.count >= 3 * <size_t>shard.mask:
            self.grow(shard)
        at = hashed & shard.mask
        while shard.cells[at].address:
            at = (at + 1) & shard.mask
        shard.cells[at] = Cell(hashed, address)
        shard.count += 1
        self.count += 1
        return 0

    cdef void free_cell(self, Cell* cell) noexcept nogil:
        """Free a cell, and shift back the following cells that would otherwise become unreachable."""
        cdef Shard* shard = &self.shards[cell.hash >> (32 - SHARD_BITS)]
        cdef uint32_t hole = <uint32_t>(cell - shard.cells), at = hole
        shard.count -= 1
        self.count -= 1
        while True:
            at = (at + 1) & shard.mask
            if not shard.cells[at].address:
                break
            if ((at - shard.cells[at].hash) & shard.mask) >= ((at - hole) & shard.mask):
                shard.cells[hole] = shard.cells[at]
                hole = at
        shard.cells[hole].address = 0

    cdef void remove_entry(self, Cell* cell) noexcept nogil:
        cdef Entry* entry = self.entry_at(cell.address)
        entry.key_len = 0
        self.live_units[cell.address >> self.slab_shift] -= entry.units
        self.free_cell(cell)

    cdef int grow(self, Shard* shard) except -1:
        cdef Cell* before = shard.cells
        cdef uint32_t cells = shard.mask + 1 if before != NULL else 0
        cdef uint32_t grown = max(2 * cells, <uint32_t>FIRST_CELLS), i, at
        cdef Block* block = &self.blocks[trailing_zeros(grown)]
        if block.cells == NULL:
            block.cells = <Cell*>calloc(<size_t>grown << SHARD_BITS, sizeof(Cell))
            if block.cells == NULL:
                raise MemoryError("out of memory allocating the record cache index")
            advise_huge_pages(block.cells, (<size_t>grown << SHARD_BITS) * sizeof(Cell))
        shard.cells = block.cells + block.shards * grown
        block.shards += 1
        shard.mask = grown - 1
        for i in range(cells):
            if before[i].address:
                at = before[i].hash & shard.mask
                while shard.cells[at].address:
                    at = (at + 1) & shard.mask
                shard.cells[at] = before[i]
        if block.shards == 1 << SHARD_BITS:
            block -= 1              # all shards have outgrown the previous size
            free(block.cells)
            block.cells = NULL
        return 0

    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil:
        cdef Shard* shard
        cdef Cell* cell
        cdef Entry* entries[PREFETCH_BATCH]
        cdef int i, found = 0
        if not self.count:
            return
        for i in range(count):
            shard = &self.shards[hashes[i] >> (32 - SHARD_BITS)]
            prefetch(&shard.cells[hashes[i] & shard.mask])
        for i in range(count):
            shard = &self.shards[hashes[i] >> (32 - SHARD_BITS)]
            if shard.count:
                cell = &shard.cells[hashes[i] & shard.mask]
                while cell.address and cell.hash != hashes[i]:
                    cell = &shard.cells[(cell - shard.cells + 1) & shard.mask]
                if cell.address:
                    entries[found] = self.entry_at(cell.address)
                    found += 1
        prefetch_all(entries, found, ENTRY_LINES)

    # -- records -----------------------------------------------------------------------------------------------------

    cdef const uint8_t* find(self, const uint8_t* key, Py_ssize_t key_len, Py_ssize_t* nbytes) noexcept nogil:
        cdef Cell* cell = self.cell_of(hash_key(key, key_len), key, key_len) if self.count else NULL
        cdef Entry* entry
        if cell == NULL:
            return NULL
        entry = self.entry_at(cell.address)
        nbytes[0] = entry.nbytes
        return <const uint8_t*>(entry + 1) + key_len

    cdef void remove(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
        cdef Cell* cell = self.cell_of(hash_key(key, key_len), key, key_len) if self.count else NULL
        if cell != NULL:
            self.remove_entry(cell)

    cdef int write(self, const uint8_t* key, Py_ssize_t key_len, const uint8_t* record, Py_ssize_t nbytes) except -1:
        cdef uint32_t hashed = hash_key(key, key_len)
        cdef size_t units = (<Py_ssize_t>sizeof(Entry) + key_len + nbytes + UNIT_BYTES - 1) // UNIT_BYTES
        cdef Cell* cell = self.cell_of(hashed, key, key_len) if self.count else NULL
        cdef Entry* entry
        if cell != NULL and self.entry_at(cell.address).units >= units:
            entry = self.entry_at(cell.address)
        else:
            if cell != NULL:
                self.remove_entry(cell)
            if nbytes > MAX_RECORD_BYTES or units >= self.slab_units:       # always so if the cache is disabled
                return 0
            self.reserve(units)
            self.add_cell(hashed, <uint32_t>(self.open_slab << self.slab_shift | self.filled))
            entry = self.entry_at(<uint32_t>(self.open_slab << self.slab_shift | self.filled))
            entry.hash, entry.key_len, entry.units = hashed, <uint16_t>key_len, <uint16_t>units
            memcpy(entry + 1, key, key_len)
            self.filled += units
            self.live_units[self.open_slab] += units
        entry.nbytes = <uint32_t>nbytes
        memcpy(<uint8_t*>(entry + 1) + key_len, record, nbytes)
        return 0

    cdef int copy_from_memtable(self, TreePosition* position, Py_ssize_t limit) except -1:
        cdef Slot* slots[PREFETCH_BATCH]
        cdef uint32_t[PREFETCH_BATCH] hashes
        cdef Slot* slot
        cdef Record* record
        cdef int i, count
        while position.leaf != NULL and limit > 0:
            count = 0
            while position.leaf != NULL and count < PREFETCH_BATCH:
                slots[count] = position.leaf.slots[position.at]
                count += 1
                step_forward(position)
            prefetch_all(slots, count, ENTRY_LINES)     # a key's first record follows its slot
            for i in range(count):
                hashes[i] = slots[i].hash
            self.prefetch_keys(hashes, count)
            for i in range(count):
                slot, record = slots[i], slots[i].newest
                if record == NULL:
                    continue
                if record.deleted:
                    self.remove(slot_key(slot), slot.key_len)
                elif self.slab_count < self.allowed_slabs or self.cell_of(slot.hash, slot_key(slot), slot.key_len):
                    self.write(slot_key(slot), slot.key_len, record_bytes(record), record.nbytes)
            limit -= count
        return 0

    # -- slabs -------------------------------------------------------------------------------------------------------

    cdef int reserve(self, size_t units) except -1:
        """Ensure that the open slab has space for `units`, opening or evicting a slab if necessary."""
        cdef size_t slab_bytes = self.slab_units * UNIT_BYTES
        cdef void* made = NULL
        if self.slab_count and self.filled + units <= self.slab_units:
            return 0
        if self.slab_count:
            self.end_slab()
            self.open_slab = self.emptiest_slab()
        if self.slab_count and self.live_units[self.open_slab] * SPARSE_SLAB_RATIO <= self.slab_units:
            self.compact_open_slab()
            if self.filled + units <= self.slab_units:
                return 0
            self.end_slab()
        if self.slab_count < self.allowed_slabs:
            if posix_memalign(&made, slab_bytes, slab_bytes):
                raise MemoryError("out of memory allocating a record cache slab")
            advise_huge_pages(made, slab_bytes)
            self.slabs[self.slab_count] = <uint8_t*>made
            self.open_slab = self.slab_count
            self.slab_count += 1
        else:
            self.open_slab, self.oldest_slab = self.oldest_slab, (self.oldest_slab + 1) % self.slab_count
            self.evict_slab(self.open_slab)
        self.filled = 1
        return 0

    cdef size_t emptiest_slab(self) noexcept nogil:
        cdef size_t slab, emptiest = 0
        for slab in range(self.slab_count):
            if self.live_units[slab] < self.live_units[emptiest]:
                emptiest = slab
        return emptiest

    cdef void end_slab(self) noexcept nogil:
        """Write the end marker after the last entry of the open slab."""
        if self.filled < self.slab_units:
            self.entry_at(<uint32_t>(self.open_slab << self.slab_shift | self.filled)).units = 0

    cdef void compact_open_slab(self) noexcept nogil:
        """Move the live entries to the start of the open slab, and set `filled`."""
        cdef uint32_t first = <uint32_t>(self.open_slab << self.slab_shift)
        cdef size_t units, at = 1
        cdef Entry* entry
        self.filled = 1
        while at < self.slab_units:
            entry = self.entry_at(first + <uint32_t>at)
            units = entry.units
            if not units:
                break
            if entry.key_len:
                self.cell_of(entry.hash, <const uint8_t*>(entry + 1), entry.key_len).address = first + self.filled
                memmove(self.entry_at(first + <uint32_t>self.filled), entry, units * UNIT_BYTES)
                self.filled += units
            at += units

    cdef void evict_slab(self, size_t slab) noexcept nogil:
        """Evict all entries of a slab."""
        cdef size_t at = 1
        cdef Entry* entry
        while at < self.slab_units:
            entry = self.entry_at(<uint32_t>(slab << self.slab_shift | at))
            if not entry.units:
                break
            if entry.key_len:
                self.remove_entry(self.cell_of(entry.hash, <const uint8_t*>(entry + 1), entry.key_len))
            at += entry.units

    # -- Python interface, for tests -----------------------------------------------------------------------------------

    @property
    def nbytes(self):
        """Memory allocated for slabs."""
        return self.slab_count * self.slab_units * UNIT_BYTES

    def get(self, bytes key not None):
        """Return a key's record, or None."""
        cdef Py_ssize_t nbytes = 0
        cdef const uint8_t* record = self.find(<const uint8_t*>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), &nbytes)
        return None if record == NULL else PyBytes_FromStringAndSize(<const char*>record, nbytes)

    def set(self, bytes key not None, bytes record):
        """Cache a key's record, or remove it if `record` is None."""
        cdef const uint8_t* at = <const uint8_t*>PyBytes_AS_STRING(key)
        if record is None:
            self.remove(at, PyBytes_GET_SIZE(key))
        else:
            self.write(at, PyBytes_GET_SIZE(key), <const uint8_t*>PyBytes_AS_STRING(record), PyBytes_GET_SIZE(record))
