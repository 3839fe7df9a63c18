# What the modules for sorted sets share. See sorted_sets.pyx. An *entry* is a key of tree 0: a score and a member.

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection
from fastkv._core.redis.context cimport Context


# The form of each member in an array reply.
cdef enum Layout:
    MEMBERS                         # without its score
    FLAT                            # followed by its score
    PAIRS                           # in an array with its score


# Return the layout for a command with the option WITHSCORES.
cdef Layout layout_for(Context c, bint with_scores) noexcept
cdef int write_header(Context c, Py_ssize_t count, Layout layout) except -1
cdef int write_entry(Context c, Key entry, Layout layout) except -1
# Write the members at the positions [start, stop), without a header.
cdef int write_range(
    Context c, Collection zset, Py_ssize_t start, Py_ssize_t stop, bint reverse, Layout layout) except -1

# The handler of ZADD.
cdef int zadd(Context c, Arguments arguments) except -1
# Add a new member. Entries that are added in order fill their pages. `entry` must not be borrowed from the workspace.
cdef int append_entry(Collection zset, Key entry) except -1
cdef int remove_range(Collection zset, Py_ssize_t start, Py_ssize_t stop) except -1
# Save the new collection of a STORE command, and reply with its size.
cdef int save_result(Context c, Collection result, int event) except -1
