# What the commands that pop share. See pops.pyx.

from libc.stdint cimport int64_t, uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection
from fastkv._core.redis.context cimport Context


# The positions of a command's keys.
cdef struct Keys:
    Py_ssize_t start
    Py_ssize_t stop


# A *copy* of what one command has popped, as `Context.popped` and the records of `leader/pop_copies.pyx` hold it:
#
#   u8 position of the ticket in its group | u8 Undo | u16 key length | u32 RESP length | u64 the key's lease field |
#   internal key | RESP
#
# The strings and doubles of the RESP are the elements, in the order in which they were popped, each before its score.
cdef enum:
    COPY_HEADER_BYTES = 16


# The command that puts the elements back.
cdef enum Undo:
    UNDO_LPUSH
    UNDO_RPUSH
    UNDO_SADD
    UNDO_ZADD


# Parse the number of keys or the COUNT of LMPOP or ZMPOP. Raises ReplyError with `message` unless it is positive.
cdef int64_t to_positive(Key text, bytes message) except -1
# Return the collection at the first of `keys` that exists, or None.
cdef Collection open_first(Context c, Arguments arguments, Keys keys, uint8_t key_type)
# Copy the reply from `start` on, which has the elements that are popped from `source`, if the request is kept.
cdef int copy_popped(Context c, Collection source, Undo undo, Py_ssize_t start) except -1
# Block until one of the keys has this type, or reply with the null array if the command cannot wait.
cdef int block_pop(Context c, Arguments arguments, Keys keys, uint8_t key_type, int64_t timeout_ms) except -1
