# What hashes, sets and sorted sets share: scans and random samples. See sampling.pyx.

from libc.stdint cimport int64_t, uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.tree cimport Tree
from fastkv._core.redis.context cimport Context


# Parse `arguments[2:]`, which are `cursor [MATCH pattern] [COUNT count]`, and set `cursor` to the next one. Return
# the matching items of a tree with hashed keys, flat and without the hashes. `tree` is None for a missing key.
# Redis reports an invalid cursor before a wrong type, so call `to_cursor` before opening the collection.
# A tree of up to `whole_count` short items is returned whole. With `no_values`, NOVALUES is accepted and sets it.
cdef list scan_page(
    Context c, Tree tree, Arguments arguments, uint64_t* cursor, Py_ssize_t whole_count=*, bint* no_values=*)
# Return the error for an option that a scan does not accept.
cdef object invalid_scan_option(Key option)
# Write a scan's reply up to its elements, of which there are `count`.
cdef int begin_scan_reply(Context c, uint64_t cursor, Py_ssize_t count) except -1

# Parse a count whose sign selects a mode, as for SRANDMEMBER or LREM. Its negation fits into 64 bits.
cdef int64_t to_signed_count(Key text) except? -1
# Return random positions below `length`: up to `count` distinct ones, or `-count` independent ones if it is negative.
# They are in an `array`, because freeing millions of objects cannot pause.
cdef object random_positions(Context c, Py_ssize_t length, int64_t count)
