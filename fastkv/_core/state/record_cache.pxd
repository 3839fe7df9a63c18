# Records of the store in the node's own memory, up to a budget: see record_cache.pyx.
#
#   Shard ──► Cell ──► Entry
#
# Entries lie one behind the other in slabs. Once there are as many slabs as may be, the oldest is emptied and filled
# anew. An entry is named by where it lies, in units of 16 bytes; 0 is none, as no entry lies at the very beginning.
#
# The index is in shards, each a small hash table of its own. When one is full, it alone is made anew: to do that with
# an index of millions of keys would hold up the event loop. Shards of one size lie together in a block, which can have
# large pages.

from libc.stdint cimport uint8_t, uint16_t, uint32_t

from fastkv._core.state.memtable cimport TreePosition


cdef struct Entry:
    uint32_t hash
    uint32_t nbytes             # of the record
    uint16_t key_len            # the key follows the struct, and the record the key; 0 where the entry is given up
    uint16_t units              # from this entry to the one behind it


cdef struct Cell:
    uint32_t hash
    uint32_t address              # 0: the cell is free


cdef struct Shard:
    Cell* cells                 # open addressing; a power of two, and always a free one
    uint32_t mask
    uint32_t count


cdef struct Block:
    Cell* cells                 # room for all shards; NULL before the first has this size, and once all are larger
    size_t shards               # how many have had it


cdef enum:
    SIZES = 32                  # of shards: the powers of two


cdef class RecordCache:
    cdef Block[SIZES] blocks
    cdef Shard* shards
    cdef uint8_t** slabs
    cdef size_t slab_units      # a power of two
    cdef int slab_shift
    cdef size_t slab_count
    cdef size_t max_slabs      # 0: nothing is kept
    cdef size_t open_slab
    cdef size_t filled          # units of the open slab
    cdef readonly Py_ssize_t count

    # The record of a key, good until the next `write`; or NULL.
    cdef const uint8_t* find(self, const uint8_t* key, Py_ssize_t key_len, Py_ssize_t* nbytes) noexcept nogil
    # What a key has now. What is too long to be kept is only forgotten.
    cdef int write(self, const uint8_t* key, Py_ssize_t key_len, const uint8_t* record, Py_ssize_t nbytes) except -1
    cdef void remove(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    # `write`, or `remove`, what a frozen memtable has from a place on: about `limit` keys. Moves the place behind them.
    cdef int copy_from_memtable(self, TreePosition* position, Py_ssize_t limit) except -1
    # Approach the keys of these hashes: see the memtable's page.
    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil

    cdef Entry* entry_at(self, uint32_t address) noexcept nogil
    cdef Cell* cell_of(self, uint32_t hashed, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    cdef int add_cell(self, uint32_t hashed, uint32_t address) except -1
    cdef void free_cell(self, Cell* cell) noexcept nogil
    cdef int grow(self, Shard* shard) except -1
    cdef int reserve(self, size_t units) except -1
    cdef void end_slab(self) noexcept nogil
    cdef void evict_slab(self, size_t slab) noexcept nogil
