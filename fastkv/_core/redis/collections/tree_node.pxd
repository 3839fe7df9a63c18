# The pages of a collection, and the nodes in them. See tree_node.pyx.

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memcpy

from fastkv._core.cursor cimport load_u16, load_u32
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.staging.workspace cimport Pages


cdef enum:
    LEAF = 0x10                     # the first byte of a page; a node adds the number of its tree
    INNER = 0x20
    LONG_RECORD = 0x30
    PAGED_ROOT = 0                  # in the head: this byte, the root's page number and the tree's count
    MAX_DEPTH = 40                  # ends a cycle of corrupt pages
    PAGE_BYTES = 1900               # with its record header and key, a page stays off LMDB's overflow pages
    MAX_ITEMS = 128                 # of a leaf; an inner node has half as many
    LANES = 8                       # offsets are shifted in groups, for which the compiler uses vector instructions
    ITEM_HEADER_BYTES = 4
    IS_LONG = 0x8000                # in the length of a key or value
    LENGTH_MASK = 0x7FFF
    MAX_INLINE_KEY_BYTES = 256      # an item is less than half a page, so one split always suffices
    MAX_INLINE_VALUE_BYTES = 640
    PREFIX_BYTES = 58
    NUMBER_BYTES = 6
    LINK_BYTES = 12
    MAX_ITEM_BYTES = ITEM_HEADER_BYTES + MAX_INLINE_KEY_BYTES + MAX_INLINE_VALUE_BYTES


cdef inline uint64_t load_number(const uint8_t* at) noexcept nogil:
    return load_u32(at) | <uint64_t>load_u16(at + 4) << 32


cdef inline void store_number(uint8_t* at, uint64_t number) noexcept nogil:
    memcpy(at, &number, NUMBER_BYTES)


@cython.final
cdef class PageStore:
    cdef Pages pages
    cdef uint64_t collection        # its ID; 0 until it needs a page
    cdef uint64_t last_page
    cdef uint64_t last_old_page     # when it was opened
    cdef Py_ssize_t max_items
    cdef bint changed               # one of its trees was changed since the head was written
    cdef list pool                  # nodes or None, by page number modulo its length; None until it is worthwhile
    cdef Py_ssize_t loads           # the nodes that were read, and could have been kept

    # Return a node from the pool, or else read it. A leaf then joins the pool only if it `is_reused`.
    cdef Node read_node(self, uint64_t number, bint is_reused)
    # Write an edited node, possibly not before `flush`.
    cdef int write_node(self, Node node) except -1
    # Write the edited nodes of the pool, and drop it.
    cdef int flush(self) except -1

    # Return a page as it was last written, which is valid until the next call of any method.
    cdef Key read(self, uint64_t number) except *
    # Write a page from its first byte and the rest.
    cdef int write(self, uint64_t number, uint8_t kind, Key rest) except -1
    cdef int delete(self, uint64_t number) except -1
    cdef uint64_t allocate(self) except 0
    # Return the key or value in a long record, like `read`.
    cdef Key read_long(self, uint64_t number) except *
    cdef Py_ssize_t length_of_long(self, uint64_t number) except -1
    cdef uint64_t write_long(self, Key data) except 0


cdef PageStore new_store(Pages pages, uint64_t collection, uint64_t last_page)


# A private copy of a page, and a step of a path from the root. The indexes of items are not checked.
@cython.final
cdef class Node:
    cdef uint8_t* base
    cdef Py_ssize_t nbytes
    cdef Py_ssize_t capacity
    cdef uint64_t number            # of its page; 0 for a root
    cdef Node parent
    cdef int depth
    cdef bint is_leaf
    cdef bint is_dirty              # it is in the pool, and newer than its page
    cdef bint found                 # the path was searched by key, and ends at that key
    cdef Py_ssize_t index           # the item at which the path continues or ends
    cdef Py_ssize_t size            # the number of its items
    cdef Py_ssize_t total           # the number of items in the leaves of its subtree
    cdef uint16_t[MAX_ITEMS + 2 + LANES] offsets    # of each item, and of the end

    # Copy and parse a page.
    cdef int load(self, Key page) except -1
    # Replace the items in [start, stop) with encoded items, which must be elsewhere.
    cdef int splice(self, Py_ssize_t start, Py_ssize_t stop, Key items) except -1

    # Change the count of the child at `index`.
    cdef inline void add_to_count(self, Py_ssize_t change) noexcept:
        store_number(self.base + self.offsets[self.index + 1] - NUMBER_BYTES, self.weight(self.index) + change)
        self.total += change

    # Return the encoded items in [start, stop).
    cdef inline Key slice(self, Py_ssize_t start, Py_ssize_t stop) noexcept:
        return Key(self.base + self.offsets[start], self.offsets[stop] - self.offsets[start])

    cdef inline const uint8_t* item(self, Py_ssize_t i) noexcept:
        return self.base + self.offsets[i]

    cdef inline uint64_t child_page(self, Py_ssize_t i) noexcept:
        return load_number(self.base + self.offsets[i + 1] - LINK_BYTES)

    # Return how many items of the tree an item of this node stands for.
    cdef inline Py_ssize_t weight(self, Py_ssize_t i) noexcept:
        return 1 if self.is_leaf else <Py_ssize_t>load_number(self.base + self.offsets[i + 1] - NUMBER_BYTES)


cdef Node new_node(uint64_t number, Key page)
# Encode an item from its two length fields and the bytes that they describe.
cdef Key encode_item(uint8_t* out, int key_field, const uint8_t* key, int value_field, const uint8_t* value) noexcept
# Return the exception for an invalid page; 0 means the head.
cdef object corrupt(uint64_t number)
