# A size-limited in-process cache of the store's records. See record_cache.pyx.
#
#   Shard ──► Cell ──► Entry
#
# Entries are packed consecutively into slabs. A slab whose entries have mostly been removed is compacted and refilled,
# so that short-lived keys do not make the cache grow. Once the slab limit is reached, slabs are evicted in turn. An
# entry's address is its offset in 16-byte units. Address 0 means none, because no entry starts at offset 0.
#
# The index is split into shards, each a small hash table that grows independently, because rehashing millions of keys
# at once would block the event loop. Shards of the same size share one block, which can use huge pages.

from libc.stdint cimport uint8_t, uint16_t, uint32_t

from fastkv._core.state.memory.memtable cimport TreePosition


cdef struct Entry:
    uint32_t hash
    uint32_t nbytes             # record length
    uint16_t key_len            # the key follows the struct, then the record; 0 if the entry was removed
    uint16_t units              # distance to the next entry


cdef struct Cell:
    uint32_t hash
    uint32_t address              # 0 if the cell is free


cdef struct Shard:
    Cell* cells                 # open addressing; the size is a power of two, and one cell is always free
    uint32_t mask
    uint32_t count


cdef struct Block:
    Cell* cells                 # space for all shards; NULL until one reaches this size, and once all have outgrown it
    size_t shards               # number of shards that have reached this size


cdef enum:
    SIZES = 32                  # number of shard sizes, one per power of two


cdef class RecordCache:
    cdef Block[SIZES] blocks
    cdef Shard* shards
    cdef uint8_t** slabs
    cdef uint32_t* live_units   # of each slab: the units of the entries that have not been removed
    cdef size_t slab_units      # a power of two
    cdef int slab_shift
    cdef size_t slab_count
    cdef size_t max_slabs       # 0 disables the cache
    cdef size_t allowed_slabs   # how many of them it may allocate for now
    cdef size_t open_slab
    cdef size_t oldest_slab     # the next to be evicted at the limit
    cdef size_t filled          # units used in the open slab
    cdef readonly Py_ssize_t count

    # Return a key's record, valid until the next `write`, or NULL.
    cdef const uint8_t* find(self, const uint8_t* key, Py_ssize_t key_len, Py_ssize_t* nbytes) noexcept nogil
    # Cache a key's record. If the record is too large, only evict the old one.
    cdef int write(self, const uint8_t* key, Py_ssize_t key_len, const uint8_t* record, Py_ssize_t nbytes) except -1
    cdef void remove(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    # Write or remove about `limit` keys of a frozen memtable, starting at `position`, and advance `position`. A full
    # cache takes no new key: one that was only written must not displace those that are read.
    cdef int copy_from_memtable(self, TreePosition* position, Py_ssize_t limit) except -1
    # Grow only up to this size from now on. The cache never shrinks.
    cpdef void allow(self, size_t nbytes) noexcept
    # Prefetch keys by hash. See memtable.pxd.
    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil

    cdef Entry* entry_at(self, uint32_t address) noexcept nogil
    cdef Cell* cell_of(self, uint32_t hashed, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    cdef int add_cell(self, uint32_t hashed, uint32_t address) except -1
    cdef void free_cell(self, Cell* cell) noexcept nogil
    cdef void remove_entry(self, Cell* cell) noexcept nogil
    cdef int grow(self, Shard* shard) except -1
    cdef int reserve(self, size_t units) except -1
    cdef size_t emptiest_slab(self) noexcept nogil
    cdef void end_slab(self) noexcept nogil
    cdef void compact_open_slab(self) noexcept nogil
    cdef void evict_slab(self, size_t slab) noexcept nogil
