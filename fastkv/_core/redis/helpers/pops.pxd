# Chooses the key from which a command with several keys pops. See pops.pyx.

from libc.stdint cimport int64_t, uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection
from fastkv._core.redis.context cimport Context


# The positions of a command's keys.
cdef struct Keys:
    Py_ssize_t start
    Py_ssize_t stop


# Parse the number of keys or the COUNT of LMPOP or ZMPOP. Raises ReplyError with `message` unless it is positive.
cdef int64_t to_positive(Key text, bytes message) except -1
# Return the collection at the first of `keys` that exists, or None.
cdef Collection open_first(Context c, Arguments arguments, Keys keys, uint8_t key_type)
# Block until one of the keys has this type, or reply with the null array if the command cannot wait.
cdef int block_pop(Context c, Arguments arguments, Keys keys, uint8_t key_type, int64_t timeout_ms) except -1
