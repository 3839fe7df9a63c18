# Finds one item of a tree without copying a page. See point_read.pyx.

from libc.stdint cimport uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.staging.workspace cimport Workspace


# Search the tree whose root is given as in a head. Return False if only `Tree.get` can do that. Otherwise `value` is
# valid until the workspace is used again; its address is NULL if the key is missing.
cdef bint find_in_place(Workspace workspace, uint64_t collection, Key root, Key key, Key* value) except -1
# Find the node of such a root, valid like `value`. Return False if the tree is empty, or the root is invalid.
cdef bint read_root(Workspace workspace, uint64_t collection, Key root, Key* node) except -1
# Guess the pages below such a root that lead to `key`; without one, the first ones and the last. Return their count.
cdef int likely_children(Key root, Key key, uint64_t* numbers, int limit) noexcept
