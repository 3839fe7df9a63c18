# The pages of a collection, and the nodes in them. See tree_node.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.redis.workspace cimport Pages


cdef enum:
    LEAF = 0x10                     # the first byte of a page; a node adds the number of its tree
    INNER = 0x20
    LONG_RECORD = 0x30
    PAGED_ROOT = 0                  # in the head: this byte, the root's page number and the tree's count
    MAX_DEPTH = 40                  # ends a cycle of corrupt pages
    PAGE_BYTES = 1900               # with its record header and key, a page stays off LMDB's overflow pages
    MAX_ITEMS = 128                 # of a leaf; an inner node has half as many
    ITEM_HEADER_BYTES = 4
    IS_LONG = 0x8000                # in the length of a key or value
    LENGTH_MASK = 0x7FFF
    MAX_INLINE_KEY_BYTES = 256      # an item is less than half a page, so one split always suffices
    MAX_INLINE_VALUE_BYTES = 640
    PREFIX_BYTES = 58
    NUMBER_BYTES = 6
    LINK_BYTES = 12


cdef inline uint64_t load_number(const uint8_t* at) noexcept nogil:
    cdef uint64_t number = 0
    memcpy(&number, at, NUMBER_BYTES)
    return number


cdef inline void store_number(uint8_t* at, uint64_t number) noexcept nogil:
    memcpy(at, &number, NUMBER_BYTES)


@cython.final
cdef class PageStore:
    cdef Pages pages
    cdef uint64_t collection        # its ID; 0 until it needs a page
    cdef uint64_t last_page
    cdef Py_ssize_t max_items
    cdef bint changed               # one of its trees was changed since the head was written

    cdef bytes read(self, uint64_t number)
    # Write a page, or delete it for None.
    cdef int write(self, uint64_t number, bytes data) except -1
    cdef uint64_t allocate(self) except 0
    # Return the key or value in a long record.
    cdef bytes read_long(self, uint64_t number)
    cdef uint64_t write_long(self, bytes data) except 0


cdef PageStore new_store(Pages pages, uint64_t collection, uint64_t last_page)


# A parsed page, and a step of a path from the root. The indexes of items are not checked.
@cython.final
cdef class Node:
    cdef bytes data
    cdef const uint8_t* base        # the address of `data`
    cdef uint64_t number            # of its page; 0 for a root
    cdef Node parent
    cdef int depth
    cdef bint is_leaf
    cdef Py_ssize_t index           # the item at which the path continues or ends
    cdef Py_ssize_t size            # the number of its items
    cdef Py_ssize_t total           # the number of items in the leaves of its subtree
    cdef uint16_t[MAX_ITEMS + 2] offsets    # of each item, and of the end

    cdef int parse(self, bytes data) except -1
    # Replace the items in [start, stop) with encoded items.
    cdef int splice(self, Py_ssize_t start, Py_ssize_t stop, bytes items) except -1
    # Change the count of the child at `index`.
    cdef int add_to_count(self, Py_ssize_t change) except -1
    # Return the encoded items in [start, stop).
    cdef bytes slice(self, Py_ssize_t start, Py_ssize_t stop)

    cdef inline const uint8_t* item(self, Py_ssize_t i) noexcept:
        return self.base + self.offsets[i]

    cdef inline uint64_t child_page(self, Py_ssize_t i) noexcept:
        return load_number(self.base + self.offsets[i + 1] - LINK_BYTES)

    # Return how many items of the tree an item of this node stands for.
    cdef inline Py_ssize_t weight(self, Py_ssize_t i) noexcept:
        return 1 if self.is_leaf else <Py_ssize_t>load_number(self.base + self.offsets[i + 1] - NUMBER_BYTES)


cdef Node new_node(bytes data)
# Return the node in a page, or write a node to its page. Both go through a cache of parsed nodes.
cdef Node read_node(PageStore store, uint64_t number)
cdef int write_node(PageStore store, uint64_t number, Node node) except -1
# Encode an item from its two length fields and the bytes that they describe.
cdef bytes encode_item(int key_field, const uint8_t* key, int value_field, const uint8_t* value)
# Return the exception for an invalid page; 0 means the head.
cdef object corrupt(uint64_t number)
