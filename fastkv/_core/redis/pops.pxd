# Chooses the key from which a command with several keys pops. See pops.pyx.

from libc.stdint cimport int64_t, uint8_t

from fastkv._core.redis.collection cimport Collection
from fastkv._core.redis.context cimport Context


# Parse the number of keys or the COUNT of LMPOP or ZMPOP. Raises ReplyError with `message` unless it is positive.
cdef int64_t to_positive(bytes text, bytes message) except -1
# Return the collection at the first of `keys` that exists, or None. A woken command gets the one that woke it.
cdef Collection open_first(Context c, list keys, uint8_t key_type)
# Like `Context.block`, but first check the write permission that the pop will need.
cdef int block_pop(Context c, list keys, uint8_t key_type, int64_t timeout_ms, list arguments) except -1
