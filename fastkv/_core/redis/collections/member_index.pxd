# Finds and changes the members of a sorted set by name. See member_index.pyx.

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.collections.collection cimport Collection
from fastkv._core.redis.collections.tree cimport Tree
from fastkv._core.redis.collections.tree_node cimport Node
from fastkv._core.redis.context cimport Context


cdef enum:
    INDEX = 1                       # the number of the tree that has each member's score


cdef inline bint has_index(Collection zset) noexcept:
    return zset.second is not None and zset.second.count != 0


# Return a path for `put_member`. If that has `found` the member, set `score`.
cdef Node seek_member(Collection zset, Key member, double* score)
# Add or move a member. `path` and `old_score` are the results of `seek_member`.
cdef int put_member(Collection zset, Node path, Key member, double old_score, double score) except -1
# Add a member unless it exists, and return whether it is new.
cdef bint add_member(Collection zset, Key member, double score) except -1
# Remove a member, and return whether it existed.
cdef bint remove_member(Collection zset, Key member) except -1
# Remove a member from the index, if there is one. The caller removes it from tree 0.
cdef int unindex(Collection zset, Key member) except -1

# Return whether a key's sorted set has a member, and if so set `score`. This is faster than opening the collection.
cdef bint read_score(Context c, Key key, Key member, double* score) except -1
# Return the index, for reading only. For a sorted set without one, build it in memory.
cdef Tree read_index(Collection zset)
