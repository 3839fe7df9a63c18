# The ordered memtable: the newest versions of keys that are committed but not yet (or only just) in the store.
#
#   Memtable ──► Node (inner) ──► Node (leaf) ──► Slot (a key) ──► Record (newest) ──► Record (older) ──► …
#
# It is an insert-only B+tree in an arena. Nothing is freed individually; the whole table is freed after it is flushed.
# Slots are never removed, so a deletion is a tombstone record. Older records stay chained only while a view needs them.
# A rollback can leave a slot *vacant*, without a record: the key is then looked up below, as if it had no slot.
#
# Each node has two bounds, set from its parent's keys when it is split. Every key within the bounds, including any
# search key, shares the bounds' common prefix, so comparisons skip it. A node stores the next 8 bytes of each key as a
# big-endian integer, so most comparisons touch only one cache line.
#
# The tree provides order, for inserts, scans and checkpoints. Point lookups use a hash index of the slots instead,
# because the hot operations (overwrite, read) need one key, and a tree is slow for keys with a long common prefix.
#
# A lookup in a large table has three cache misses: the index cell, the slot and the record. A caller with several keys
# first calls `prefetch_keys`, which overlaps those misses in three rounds. For the same reason, new keys are inserted
# into the tree in batches: when enough have accumulated, or when the order is needed.

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from fastkv._core.cursor cimport load_u64
from fastkv._core.state.memory.arena cimport Arena


cdef struct Record:
    Record* older
    # length of the data after the struct: the record, or for a tombstone a header with only the revision
    uint32_t nbytes
    uint32_t capacity
    uint64_t digest             # digest of key and record, for the state hash; 0 for a tombstone
    uint8_t deleted


cdef inline uint8_t* record_bytes(Record* record) noexcept nogil:
    return <uint8_t*>(record + 1)


cdef inline uint64_t record_revision(Record* record) noexcept nogil:
    return load_u64(record_bytes(record))


cdef struct Slot:
    Record* newest              # NULL if the slot is vacant
    uint32_t hash
    uint16_t key_len            # the key follows the struct


cdef inline uint8_t* slot_key(Slot* slot) noexcept nogil:
    return <uint8_t*>(slot + 1)


cdef enum:
    FANOUT = 32
    PREFETCH_BATCH = 16             # keys prefetched together: about as many cache misses as the CPU can overlap


cdef struct Node:
    uint16_t shared             # length of the common prefix of `low` and `high`; `prefixes` start after it
    uint16_t count
    uint8_t leaf
    Node* next                  # leaves only
    uint64_t prefixes[FANOUT]   # a search reads only the fields up to here
    Slot* slots[FANOUT]         # leaf: its keys; inner: a lower bound for each child (ignored for the first)
    Node* previous              # leaves only
    Slot* low                   # <= every key in the node; NULL at the left edge of the tree
    Slot* high                  # > every key in the node; NULL at the right edge
    Node* children[FANOUT]      # inner nodes only; a leaf is allocated without it


cdef enum:
    PARTS = 256
    PART_SHIFT = 24             # the top 8 bits of a hash select the part


# A cell of the hash index. Storing the hash here lets a probe skip other keys without reading their slots.
cdef packed struct Cell:
    Slot* slot                  # NULL if the cell is free
    uint32_t hash


# A shard of the hash index, selected by the top bits of the hash. Shards grow independently, because rehashing a whole
# large index would block the event loop.
cdef struct Part:
    Cell* cells                 # open addressing; the size is a power of two, at most half full
    size_t mask
    size_t count


# A position in key order. `leaf` is NULL after the last key and before the first.
cdef struct TreePosition:
    Node* leaf
    int at


cdef class Memtable(Arena):
    cdef Node* root
    cdef Part[PARTS] parts                # the hash index
    cdef readonly Py_ssize_t count        # number of keys, including tombstones
    cdef Slot* unordered[PREFETCH_BATCH]  # slots in the hash index but not yet in the tree
    cdef int unordered_count

    cdef Node* new_node(self, bint leaf) except NULL
    cdef Slot* find_slot(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    # Add a slot for a key that does not have one.
    cdef Slot* add_slot(self, const uint8_t* key, Py_ssize_t key_len) except NULL
    cdef int insert_pending(self) except -1
    cdef int insert(self, Slot* slot) except -1
    cdef int index_slot(self, Slot* slot) except -1
    cdef int grow(self, Part* part) except -1
    cdef int split_child(self, Node* parent, int at) except -1

    # Prefetch up to PREFETCH_BATCH keys by hash. This changes nothing, and a wrong guess is harmless.
    cdef void prefetch_keys(self, const uint32_t* hashes, int count) noexcept nogil

    # Return the newest record of a key, or NULL.
    cdef Record* find(self, const uint8_t* key, Py_ssize_t key_len) noexcept nogil
    # Allocate the key's new record of `nbytes`; the caller fills in its bytes and digest. The previous record is
    # overwritten unless a view at or before `newest_view` may need it.
    cdef Record* put(self, Slot* slot, Py_ssize_t nbytes, bint deleted, uint64_t newest_view) except NULL

    # `seek` finds the first key >= `key`, and `seek_before` the last key < `key`.
    cdef TreePosition seek(self, const uint8_t* key, Py_ssize_t key_len) except *
    cdef TreePosition seek_before(self, const uint8_t* key, Py_ssize_t key_len) except *
    cdef TreePosition first(self) except *
    cdef TreePosition last(self) except *


cdef void step_forward(TreePosition* position) noexcept nogil
cdef void step_back(TreePosition* position) noexcept nogil
cdef Record* visible(Slot* slot, uint64_t revision) noexcept nogil
