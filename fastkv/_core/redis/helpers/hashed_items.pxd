# What the commands of hashes and sets share. A *name* is a field or a member; its key in the tree is `hashed(name)`.

from libc.stdint cimport uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.tree cimport Tree
from fastkv._core.redis.context cimport Context


# Write the name in a tree's key as a bulk string.
cdef int write_name(Context c, Key key) except -1
# Write all names, without a header.
cdef int write_names(Context c, Tree tree) except -1
# Execute HDEL or SREM.
cdef int delete_names(Context c, Arguments arguments, uint8_t key_type, int event) except -1
