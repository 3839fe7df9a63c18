# A sequence of (key, value) items in a counted B+tree. See tree.pyx.
#
# Positions are ranks, from 0, and must be in range. The methods that take a key need the items to be in the order of
# their keys, compared as bytes. A list has empty keys and uses only positions. Keys and values may be of any length.
# Each method takes O(log n) plus the items that it returns or deletes, and calls `Pages.spend` for its work.

cimport cython
from libc.stdint cimport uint8_t, uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.tree_node cimport Node, PageStore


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
    # Set the value at a path from `seek`, and return whether the key is new.
    cdef bint set(self, Node path, Key key, Key value) except -1
    cdef int delete(self, Node path) except -1
    # Delete a key, and return whether it existed.
    cdef bint discard(self, Key key) except -1
    # Insert an item before `position`, which may be `count`.
    cdef int insert(self, Py_ssize_t position, Key key, Key value) except -1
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
    # Return the items in [start, stop). `items` is flat: key, value, key, value, … These raise Abort if the result
    # exceeds 256 MiB, so a caller that filters a long range reads it in parts.
    cpdef list keys(self, Py_ssize_t start, Py_ssize_t stop)
    cpdef list values(self, Py_ssize_t start, Py_ssize_t stop)
    cpdef list items(self, Py_ssize_t start, Py_ssize_t stop)
    cpdef int insert_at(self, Py_ssize_t position, bytes key, bytes value) except -1
    cpdef int replace_at(self, Py_ssize_t position, bytes value) except -1
    cpdef int delete_range(self, Py_ssize_t start, Py_ssize_t stop) except -1


# Open a tree from the result of `write_root`.
cdef Tree open_root(PageStore store, uint8_t number, Key root)
# Return the root node, and read it first if necessary.
cdef Node root_of(Tree tree)
# Copy the pages of a tree whose root is written to another collection, with the same numbers.
cdef int copy_pages(Tree tree, PageStore target) except -1
