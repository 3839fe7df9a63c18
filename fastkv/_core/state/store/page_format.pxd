# The pages of an LMDB 0.9 file. Header only. The functions check no bounds.
#
# A page is `u64 number | u16 0 | u16 flags | u16 lower | u16 upper | u16 offset of each node …`, with the nodes at the
# end, starting at `upper`. An overflow page has `u32 pages` instead of lower and upper, and the value follows this
# 16-byte header.
#
# A node is `u16 low | u16 high | u16 flags | u16 key bytes | key | value`. In a leaf, low and high form the value's
# length, and with the BIG flag the value is the number of an overflow page. In a branch, low, high and flags form the
# child's page number.

from libc.stdint cimport uint8_t, uint16_t, uint64_t

from fastkv._core.cursor cimport load_u16, load_u64
from fastkv._core.state.pages cimport load_big_endian


cdef extern from "<stdint.h>":
    const uint64_t NO_PAGE "UINT64_MAX"     # the root of an empty tree

cdef enum:
    PAGE_HEADER = 16
    NODE_HEADER = 8
    LEVELS = 32                     # LMDB's maximum tree depth

    # Flags of a page.
    BRANCH = 0x01
    LEAF = 0x02
    OVERFLOW = 0x04

    # Flags of a leaf's node.
    BIG = 0x01                      # the value is on overflow pages
    SUBTREE = 0x02                  # the value describes a named tree

    SUBTREE_BYTES = 48
    SUBTREE_ROOT_AT = 40


cdef inline uint16_t page_kind(const uint8_t* page) noexcept nogil:
    return load_u16(page + 10)


cdef inline Py_ssize_t node_count(const uint8_t* page) noexcept nogil:
    return (<Py_ssize_t>load_u16(page + 12) - PAGE_HEADER) // 2


cdef inline size_t node_offset(const uint8_t* page, Py_ssize_t position) noexcept nogil:
    return load_u16(page + PAGE_HEADER + 2 * position)


cdef inline uint16_t node_flags(const uint8_t* node) noexcept nogil:
    return load_u16(node + 4)


cdef inline Py_ssize_t node_key_bytes(const uint8_t* node) noexcept nogil:
    return load_u16(node + 6)


cdef inline const uint8_t* node_value(const uint8_t* node) noexcept nogil:
    return node + NODE_HEADER + node_key_bytes(node)


cdef inline Py_ssize_t node_value_bytes(const uint8_t* node) noexcept nogil:
    return load_u16(node) | <Py_ssize_t>load_u16(node + 2) << 16


cdef inline uint64_t child_of(const uint8_t* node) noexcept nogil:
    return load_u16(node) | <uint64_t>load_u16(node + 2) << 16 | <uint64_t>load_u16(node + 4) << 32


cdef inline uint64_t overflow_pages(size_t value_bytes, size_t page_bytes) noexcept nogil:
    """Return the number of overflow pages that hold the first `value_bytes` of a value."""
    return (PAGE_HEADER + value_bytes - 1) // page_bytes + 1


cdef inline int order_of(const uint8_t* node, const uint8_t* key, Py_ssize_t key_len) noexcept nogil:
    """Compare the node's key with `key`, like memcmp. For a typical key, calling that would take longer."""
    cdef const uint8_t* own = node + NODE_HEADER
    cdef Py_ssize_t i = 0, common = min(node_key_bytes(node), key_len)
    while i + 8 <= common:
        if load_u64(own + i) != load_u64(key + i):
            return 1 if load_big_endian(own + i) > load_big_endian(key + i) else -1
        i += 8
    while i < common:
        if own[i] != key[i]:
            return own[i] - key[i]
        i += 1
    return (node_key_bytes(node) > key_len) - (node_key_bytes(node) < key_len)
