# A sequence of (key, value) items in a counted B+tree. See tree.pyx.
#
# Positions are ranks, from 0, and must be in range. The methods that take a key need the items to be in the order of
# their keys, compared as bytes. A list has empty keys and uses only positions. Keys and values may be of any length.
# Each method takes O(log n) plus the items that it returns or deletes, and calls `Pages.spend` for its work.

cdef class Tree:
    cdef readonly Py_ssize_t count

    # Return the position of the first item whose key is not less than `key`; `count` if there is none.
    cdef Py_ssize_t lower_bound(self, bytes key) except -1
    # Return the position of a key, or -1.
    cdef Py_ssize_t find(self, bytes key) except -2
    # Return the value of a key, or None.
    cdef bytes get(self, bytes key)
    # Set the value of a key, and return its previous value, or None if the key is new.
    cdef bytes put(self, bytes key, bytes value)
    # Delete a key, and return its value, or None if it was missing.
    cdef bytes pop(self, bytes key)

    cdef bytes key_at(self, Py_ssize_t position)
    cdef bytes value_at(self, Py_ssize_t position)
    # Return the items in [start, stop). `items` is flat: key, value, key, value, … These raise Abort if the result
    # exceeds 256 MiB, so a caller that filters a long range reads it in parts.
    cdef list keys(self, Py_ssize_t start, Py_ssize_t stop)
    cdef list values(self, Py_ssize_t start, Py_ssize_t stop)
    cdef list items(self, Py_ssize_t start, Py_ssize_t stop)
    # Insert an item before `position`, which may be `count`.
    cdef int insert_at(self, Py_ssize_t position, bytes key, bytes value) except -1
    cdef int replace_at(self, Py_ssize_t position, bytes value) except -1
    cdef int delete_range(self, Py_ssize_t start, Py_ssize_t stop) except -1
