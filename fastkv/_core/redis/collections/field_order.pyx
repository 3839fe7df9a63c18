"""The order in which the fields of a small hash were added (docs/adr/0094).

A field's *rank* is the number of older fields. Tree ORDER has the ranks by position in tree 0: its first value holds
their low bytes and, if there are more than 256, its second value their high bytes. Neither needs a long record.

Earlier releases keep that tree but do not update it, so it is only a hint. If it is empty or has the wrong length,
each rank is the position. Otherwise it is a permutation, so each field is visited once even if it is out of date.
"""

cimport cython
from libc.stdint cimport uint8_t, uint16_t
from libc.string cimport memmove

from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.collections.collection cimport Collection
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, visit_all
from fastkv._core.redis.collections.tree_node cimport Node, corrupt
from fastkv._core.redis.encoding.slices cimport empty

cdef enum:
    ORDER = 3                       # the number of the tree


cdef inline bint has_order(Collection fields) noexcept:
    return fields.fourth is not None and fields.fourth.count != 0


cdef inline int bytes_per_rank(Py_ssize_t count) noexcept:
    """Return the number of values in ORDER for a hash with `count` fields."""
    return 0 if not 1 < count <= MAX_ORDERED_FIELDS else 1 if count <= 256 else 2


cdef bint load_ranks(Collection fields, uint16_t* ranks) except -1:
    """Read the ranks, and return whether they are stored."""
    cdef Py_ssize_t i, byte, count = fields.items.count
    cdef Key stored
    if not has_order(fields) or fields.fourth.count != bytes_per_rank(count):
        return False
    for byte in range(fields.fourth.count):
        path = fields.fourth.seek_at(byte)
        stored = fields.fourth.value(path)
        if stored.nbytes != count:
            return False
        for i in range(count):
            ranks[i] = ranks[i] | stored.at[i] << 8 if byte else stored.at[i]
    return True


cdef int store_ranks(Collection fields, const uint16_t* ranks, Py_ssize_t count) except -1:
    cdef uint8_t[MAX_ORDERED_FIELDS] stored
    cdef Tree order = fields.tree(ORDER)
    cdef Py_ssize_t i, byte
    order.delete_range(0, order.count)
    for byte in range(bytes_per_rank(count)):
        for i in range(count):
            stored[i] = <uint8_t>(ranks[i] >> 8 * byte)
        order.insert(byte, empty(), Key(&stored[0], count))
    return 0


cdef inline int drop_order(Collection fields) except -1:
    return store_ranks(fields, NULL, 0) if has_order(fields) else 0


cdef inline Py_ssize_t position_of(Tree items, Node path, Key name) except -1:
    """Return the position at a path from `seek`. Searching for the same name again leaves that path valid."""
    return path.index if path.parent is None else items.lower_bound(key_bytes(name))


cdef bint set_in_order(Collection fields, Key name, Key value) except -1:
    cdef uint16_t[MAX_ORDERED_FIELDS] ranks
    cdef Py_ssize_t position, count = fields.items.count
    cdef Node path = fields.items.seek(name)
    if not path.found and 0 < count < MAX_ORDERED_FIELDS:
        if not load_ranks(fields, ranks):
            for position in range(count):
                ranks[position] = <uint16_t>position
        position = position_of(fields.items, path, name)
        memmove(ranks + position + 1, ranks + position, (count - position) * sizeof(uint16_t))
        ranks[position] = <uint16_t>count
        store_ranks(fields, ranks, count + 1)
    elif not path.found:
        drop_order(fields)
    return fields.items.set(path, name, value)


cdef bint discard_in_order(Collection fields, Key name) except -1:
    cdef uint16_t[MAX_ORDERED_FIELDS] ranks
    cdef Py_ssize_t position, left = fields.items.count - 1
    cdef Node path = fields.items.seek(name)
    cdef uint16_t removed
    if not path.found:
        return False
    if load_ranks(fields, ranks):
        position = position_of(fields.items, path, name)
        removed = ranks[position]
        memmove(ranks + position, ranks + position + 1, (left - position) * sizeof(uint16_t))
        for position in range(left):
            ranks[position] -= ranks[position] > removed
        store_ranks(fields, ranks, left)
    else:
        drop_order(fields)
    fields.items.delete(path)
    return True


@cython.final
@cython.internal
cdef class RankCursor(TreeCursor):
    """Visits the fields of a small hash by rank."""

    cdef list leaves                # by rank
    cdef uint16_t[MAX_ORDERED_FIELDS] indexes       # within these leaves

    cdef bint next_leaf(self) except -1:
        if self.start == len(self.leaves):
            return False
        self.leaf, self.index = self.leaves[self.start], self.indexes[self.start]
        self.last, self.start = self.index, self.start + 1
        return True


cdef TreeCursor visit_items(Collection collection):
    cdef uint16_t[MAX_ORDERED_FIELDS] ranks
    cdef uint16_t rank
    cdef TreeCursor by_position = visit_all(collection.items)
    if not load_ranks(collection, ranks):
        return by_position
    cdef RankCursor cursor = RankCursor.__new__(RankCursor)
    cursor.tree, cursor.leaves = collection.items, [None] * collection.items.count
    for rank in ranks[:collection.items.count]:
        if rank >= len(cursor.leaves) or cursor.leaves[rank] is not None:
            raise corrupt(0)
        by_position.advance()
        cursor.leaves[rank], cursor.indexes[rank] = by_position.leaf, <uint16_t>by_position.index
    return cursor
