"""What the pops of lists and sorted sets share."""

from libc.stdint cimport int64_t, uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.argument_list cimport Arguments
from fastkv._core.redis.arguments cimport NO_WAIT, to_integer
from fastkv._core.redis.collection cimport Collection, open_collection
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.slices cimport are_equal, borrow, nothing
from fastkv._core.redis.workspace cimport Value

from fastkv._core.redis.errors import ReplyError


cdef int64_t to_positive(Key text, bytes message) except -1:
    cdef int64_t number = to_integer(text, message)
    if number < 1:
        raise ReplyError(message)
    return number


cdef Key waking_key(Context c, Arguments arguments, Keys keys) except *:
    """Return the key that has woken this command. It has no address if the command is new.

    The executor starts a new request only when no key is ready, and keeps a key first while its waiters pop from it.
    """
    cdef Py_ssize_t i
    cdef bytes ready
    if c.may_block and c.workspace.ready:
        ready = c.workspace.ready[0]
        for i in range(keys.start, keys.stop):
            if are_equal(c.authorize(arguments.at(i), c.access), borrow(ready)):
                return arguments.at(i)
    return nothing()


cdef Collection open_first(Context c, Arguments arguments, Keys keys, uint8_t key_type):
    """A woken command must ignore its other keys: they may have earlier waiters, or another type by now."""
    cdef Key key = waking_key(c, arguments, keys)
    cdef Collection found
    cdef Py_ssize_t i
    cdef Value value
    if key.at != NULL:
        value = c.inspect(key)
        return None if value is None or value.key_type != key_type else open_collection(c, key, key_type)
    for i in range(keys.start, keys.stop):
        found = open_collection(c, arguments.at(i), key_type)
        if found is not None:
            return found
    return None


cdef int block_pop(Context c, Arguments arguments, Keys keys, uint8_t key_type, int64_t timeout_ms) except -1:
    cdef Py_ssize_t i
    if timeout_ms == NO_WAIT or not c.may_block:
        return c.reply.null_array()
    for i in range(keys.start, keys.stop):      # refuse now, not when an element arrives
        c.authorize(arguments.at(i), KeyAccess.WRITES)
    return c.block(arguments[keys.start:keys.stop], key_type, timeout_ms, arguments[:])
