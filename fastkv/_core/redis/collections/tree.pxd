# A sequence of (key, value) items in a counted B+tree. See tree.pyx.
#
# Positions are ranks, from 0, and must be in range. The methods that take a key need the items to be in the order of
# their keys, compared as bytes. A list has empty keys and uses only positions. Keys and values may be of any length.
# Each method takes O(log n) plus the items that it returns or deletes, and calls `Pages.spend` for its work.

cimport cython
from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.cursor cimport load_partial, load_u16
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.tree_node cimport IS_LONG, ITEM_HEADER_BYTES, LENGTH_MASK, Node, PageStore
from fastkv._core.state.pages cimport load_big_endian, swap_bytes


@cython.final
cdef class Tree:
    cdef readonly Py_ssize_t count
    cdef PageStore store
    cdef Node root                  # None until it is needed
    cdef uint64_t root_page         # 0 if the root is in the head
    cdef bint root_changed
    cdef uint8_t number

    # A *path* leads to an item, or to the place for a new one. It is valid until the next search or edit.
    cdef Node seek(self, Key key)
    cdef Node seek_at(self, Py_ssize_t position)
    # The results are valid as long as the path, but only until the workspace is used again.
    cdef Key key(self, Node path) except *
    cdef Key value(self, Node path) except *
    cdef Py_ssize_t value_length(self, Node path) except -1
    # Set the value at a path from `seek`, and return whether the key is new.
    cdef bint set(self, Node path, Key key, Key value) except -1
    cdef int delete(self, Node path) except -1
    # Delete a key, and return whether it existed.
    cdef bint discard(self, Key key) except -1
    # Insert an item before `position`, which may be `count`.
    cdef int insert(self, Py_ssize_t position, Key key, Key value) except -1
    # Add an item at the end. A tree that is built this way has full pages.
    cdef int append(self, Key key, Key value) except -1
    # Store the root, write what the head holds for this tree, and return its length. A root of up to `room` bytes may
    # stay in the head.
    cdef Py_ssize_t write_root(self, uint8_t* out, Py_ssize_t room) except -1

    # The remaining methods take and return copies.

    # Return the position of the first item whose key is not less than `key`; `count` if there is none.
    cpdef Py_ssize_t lower_bound(self, bytes key) except -1
    # Return the position of a key, or -1.
    cpdef Py_ssize_t find(self, bytes key) except -2
    # Return the value of a key, or None.
    cpdef bytes get(self, bytes key)
    # Set the value of a key, and return its previous value, or None if the key is new.
    cpdef bytes put(self, bytes key, bytes value)
    # Delete a key, and return its value, or None if it was missing.
    cpdef bytes pop(self, bytes key)

    cpdef bytes key_at(self, Py_ssize_t position)
    cpdef bytes value_at(self, Py_ssize_t position)
    # Return the items in [start, stop) as a flat list: key, value, key, value, … Raises Abort if that exceeds the limit
    # on intermediate results, so use a cursor for a long range. Without `long_values`, those appear empty. Each
    # key lacks its first `skipped_bytes`.
    cpdef list items(self, Py_ssize_t start, Py_ssize_t stop, bint long_values=*, Py_ssize_t skipped_bytes=*)
    cpdef int insert_at(self, Py_ssize_t position, bytes key, bytes value) except -1
    cpdef int replace_at(self, Py_ssize_t position, bytes value) except -1
    cpdef int delete_range(self, Py_ssize_t start, Py_ssize_t stop) except -1


# Reads the items of a tree one leaf at a time, and counts that work. The tree must not change meanwhile.
cdef class TreeCursor:
    cdef Tree tree
    cdef Node leaf
    cdef Py_ssize_t index           # of the current item in the leaf
    cdef Py_ssize_t last            # of the last item to visit there
    cdef Py_ssize_t step            # 1 or -1
    cdef Py_ssize_t start           # the positions to visit in other leaves
    cdef Py_ssize_t stop

    # Set `leaf`, `index` and `last` for the next items, and return whether there are any.
    cdef bint next_leaf(self) except -1
    # Move to a key, and return whether it exists. Each call needs a greater key, and excludes `advance`.
    cdef bint skip_to(self, Key key) except -1
    # Return -1, 0 or 1 as the current key is less than, equal to or greater than `key`.
    cdef int compare(self, Key key) except -2
    cdef Key read_long_key(self) except *
    cdef Key read_long_value(self) except *

    # Move to the next item, initially to the first. Return False after the last.
    cdef inline bint advance(self) except -1:
        if self.index == self.last:
            return self.next_leaf()
        self.index += self.step
        return True

    # These are valid until the cursor moves or the workspace is used again.
    cdef inline Key key(self) except *:
        cdef const uint8_t* item = self.leaf.item(self.index)
        return self.read_long_key() if load_u16(item) & IS_LONG else Key(item + ITEM_HEADER_BYTES, load_u16(item))

    cdef inline Key value(self) except *:
        cdef const uint8_t* item = self.leaf.item(self.index)
        return self.read_long_value() if load_u16(item + 2) & IS_LONG else Key(value_address(item), load_u16(item + 2))

    # Return `first_bytes` of the key, which needs no long record.
    cdef inline uint64_t key_prefix(self) noexcept:
        return first_bytes(self.leaf.item(self.index) + ITEM_HEADER_BYTES, load_u16(self.leaf.item(self.index)))


cdef inline const uint8_t* value_address(const uint8_t* item) noexcept:
    return item + ITEM_HEADER_BYTES + (load_u16(item) & LENGTH_MASK)


cdef inline uint64_t first_bytes(const uint8_t* key, Py_ssize_t nbytes) noexcept:
    """Return the first 8 bytes of a key, padded with zeros. If these numbers differ, they sort as the keys do."""
    return load_big_endian(key) if nbytes >= 8 else swap_bytes(load_partial(key, nbytes))


# Return a cursor for the positions [start, stop), in ascending or descending order.
cdef TreeCursor visit_range(Tree tree, Py_ssize_t start, Py_ssize_t stop, bint reverse=*)
# Return a cursor for all items.
cdef TreeCursor visit_all(Tree tree)
# Open a tree from the result of `write_root`.
cdef Tree open_root(PageStore store, uint8_t number, Key root)
# Return the root node, and read it first if necessary.
cdef Node root_of(Tree tree)
# Copy the pages of a tree whose root is written to another collection, with the same numbers.
cdef int copy_pages(Tree tree, PageStore target) except -1
