"""What the pops of lists and sorted sets share."""

from libc.stdint cimport int64_t, uint8_t

from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.arguments cimport to_integer
from fastkv._core.redis.collection cimport Collection, open_collection
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.workspace cimport Value

from fastkv._core.redis.errors import ReplyError


cdef int64_t to_positive(bytes text, bytes message) except -1:
    cdef int64_t number = to_integer(text, message)
    if number < 1:
        raise ReplyError(message)
    return number


cdef bytes waking_key(Context c, list keys):
    """Return the key that has woken this command, or None if it is new.

    The executor starts a new request only when no key is ready, and keeps a key first while its waiters pop from it.
    """
    cdef bytes key
    if c.may_block and c.workspace.ready:
        for key in keys:
            if c.authorize(key, c.access) == <bytes>c.workspace.ready[0]:
                return key
    return None


cdef Collection open_first(Context c, list keys, uint8_t key_type):
    """A woken command must ignore its other keys: they may have earlier waiters, or another type by now."""
    cdef bytes key = waking_key(c, keys)
    cdef Collection found
    cdef Value value
    if key is not None:
        value = c.inspect(key)
        return None if value is None or value.key_type != key_type else open_collection(c, key, key_type)
    for key in keys:
        found = open_collection(c, key, key_type)
        if found is not None:
            return found
    return None


cdef int block_pop(Context c, list keys, uint8_t key_type, int64_t timeout_ms, list arguments) except -1:
    cdef bytes key
    for key in keys:
        c.authorize(key, KeyAccess.WRITES)
    return c.block(keys, key_type, timeout_ms, arguments)
