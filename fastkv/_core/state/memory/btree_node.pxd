# Operations on a single node of the memtable's B+tree. Header only; see `memtable.pxd` for the design.

from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memcpy, memmove

from fastkv._core.cursor cimport load_u64
from fastkv._core.internal_key cimport compare_keys
from fastkv._core.state.memory.memtable cimport Node, Slot, slot_key
from fastkv._core.state.memory.prefetch cimport prefetch

cdef extern from *:
    uint64_t big_endian "__builtin_bswap64"(uint64_t little) noexcept nogil


cdef inline uint64_t prefix_of(const uint8_t* key, Py_ssize_t key_len, int shared) noexcept nogil:
    """Return the 8 bytes after the shared prefix as a big-endian integer, which sorts like the key except for ties."""
    cdef uint64_t padded = 0
    key += shared
    key_len -= shared
    if key_len >= 8:
        return big_endian(load_u64(key))
    memcpy(&padded, key, key_len)
    return big_endian(padded)


cdef inline int shared_bytes(Slot* low, Slot* high) noexcept nogil:
    """Return the length of the prefix shared by all keys between `low` and `high`."""
    cdef int count = 0
    if low == NULL or high == NULL:
        return 0
    while count < min(low.key_len, high.key_len) and slot_key(low)[count] == slot_key(high)[count]:
        count += 1
    return count


cdef inline void set_bounds(Node* node, Slot* low, Slot* high) noexcept nogil:
    cdef int shared = shared_bytes(low, high)
    cdef int i
    node.low = low
    node.high = high
    if node.shared != shared:
        node.shared = <uint16_t>shared
        for i in range(node.count):
            prefetch(slot_key(node.slots[i]) + shared)
        for i in range(node.count):
            node.prefixes[i] = prefix_of(slot_key(node.slots[i]), node.slots[i].key_len, shared)


cdef inline int count_not_above(Node* node, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
    """Return the number of the node's keys that are <= `key`. The key must be within the node's bounds."""
    cdef int low = 0, high = node.count, middle
    cdef uint64_t prefix = prefix_of(key, key_len, node.shared)
    cdef Slot* slot
    while low < high:
        middle = (low + high) // 2
        if node.prefixes[middle] < prefix:
            low = middle + 1
        elif node.prefixes[middle] > prefix:
            high = middle
        else:
            slot = node.slots[middle]
            if compare_keys(slot_key(slot), slot.key_len, key, key_len) <= 0:
                low = middle + 1
            else:
                high = middle
    return low


cdef inline int child_for(Node* node, Slot* slot) noexcept nogil:
    return max(count_not_above(node, slot_key(slot), slot.key_len) - 1, 0)


cdef inline void insert_into_leaf(Node* leaf, Slot* slot) noexcept nogil:
    """Insert a slot in key order. The leaf must not be full."""
    cdef int at = count_not_above(leaf, slot_key(slot), slot.key_len)
    memmove(&leaf.slots[at + 1], &leaf.slots[at], (leaf.count - at) * sizeof(Slot*))
    memmove(&leaf.prefixes[at + 1], &leaf.prefixes[at], (leaf.count - at) * sizeof(uint64_t))
    leaf.slots[at] = slot
    leaf.prefixes[at] = prefix_of(slot_key(slot), slot.key_len, leaf.shared)
    leaf.count += 1
