# Visits several trees in the order of their keys. See tree_merge.pyx.

cimport cython
from libc.stdint cimport uint64_t

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.tree cimport TreeCursor


cdef enum:
    PATH_BYTES = 8 << 10            # counted for the nodes that the cursor of each input with pages holds

cdef struct Head:
    uint64_t prefix                 # of the source's next key
    Py_ssize_t source


@cython.final
cdef class TreeMerge:
    cdef Key key                    # the current one, which is valid until `advance`
    cdef list cursors
    cdef WriteBuffer heap           # a Head for each source that has items left
    cdef WriteBuffer key_copy
    cdef WriteBuffer compared
    cdef Py_ssize_t source          # the index of the tree that `cursor` belongs to; -1 at the start
    cdef TreeCursor cursor          # at the current item
    cdef bint is_repeated           # the previous item had the same key

    # Move to the next item, and return False after the last. Items with equal keys come in the order of their trees.
    cdef bint advance(self) except -1


# Return a merge of a list of trees, in which None stands for an empty one.
cdef TreeMerge merge_trees(list trees)
