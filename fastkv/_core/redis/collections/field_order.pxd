# The order in which the fields of a small hash were added. See field_order.pyx.

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.collection cimport Collection
from fastkv._core.redis.collections.tree cimport TreeCursor


cdef enum:
    MAX_ORDERED_FIELDS = 512        # Redis' default `hash-max-listpack-entries`


# Like `Tree.set` and `Tree.discard` on the items of a hash, but also update the order.
cdef bint set_in_order(Collection fields, Key name, Key value) except -1
cdef bint discard_in_order(Collection fields, Key name) except -1


# Return a cursor for a collection that is not a stream. It visits the fields of a small hash from the oldest, and all
# other items by position.
cdef TreeCursor visit_items(Collection collection)
