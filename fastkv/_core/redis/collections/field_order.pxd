# The order in which the fields of a small hash were added. See field_order.pyx.

cimport cython
from libc.stdint cimport uint16_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.collection cimport Collection
from fastkv._core.redis.collections.tree cimport Tree
from fastkv._core.redis.collections.tree_node cimport Node


cdef enum:
    MAX_ORDERED_FIELDS = 512        # Redis' default `hash-max-listpack-entries`


# Like `Tree.set` and `Tree.discard` on the items of a hash, but also update the order.
cdef bint set_in_order(Collection fields, Key name, Key value) except -1
cdef bint discard_in_order(Collection fields, Key name) except -1


# Visits the items of a collection: those of a small hash from the oldest, and all others by position.
@cython.final
cdef class ItemCursor:
    cdef Tree items
    cdef Py_ssize_t visited
    cdef Node leaf
    cdef list leaves                # by rank; None if the order is that of the positions
    cdef uint16_t[MAX_ORDERED_FIELDS] indexes       # within these leaves

    # Return the path to the next item, or None after the last. The collection must not change meanwhile.
    cdef Node advance(self)


# Return a cursor for a collection that is not a stream.
cdef ItemCursor visit_items(Collection collection)
