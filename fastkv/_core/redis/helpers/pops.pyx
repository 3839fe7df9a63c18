"""What the pops of lists, sets and sorted sets share."""

from libc.stdint cimport int64_t, uint16_t, uint32_t, uint8_t

from fastkv._core.cursor cimport store_u16, store_u32, store_u64
from fastkv._core.internal_key cimport Key, key_bytes, to_internal
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection, open_collection
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.helpers.arguments cimport NO_WAIT, to_integer

from fastkv._core.redis.errors import ReplyError


cdef int64_t to_positive(Key text, bytes message) except -1:
    cdef int64_t number = to_integer(text, message)
    if number < 1:
        raise ReplyError(message)
    return number


cdef Collection open_first(Context c, Arguments arguments, Keys keys, uint8_t key_type):
    cdef Collection found
    cdef Py_ssize_t i
    for i in range(keys.start, keys.stop):
        found = open_collection(c, arguments.at(i), key_type)
        if found is not None:
            return found
    return None


cdef int copy_popped(Context c, Collection source, Undo undo, Py_ssize_t start) except -1:
    if c.popped is None or c.read_only:
        return 0
    cdef Key key = to_internal(c.db, source.key.at, source.key.nbytes, &c.key_buffer)
    cdef uint8_t* header = c.popped.extend(COPY_HEADER_BYTES)
    header[0], header[1] = 0, undo
    store_u16(header + 2, <uint16_t>key.nbytes)
    store_u32(header + 4, <uint32_t>(c.reply.length - start))
    store_u64(header + 8, source.lease)
    c.popped.put(key.at, key.nbytes)
    c.popped.put(c.reply.data + start, c.reply.length - start)
    c.has_script_pops |= c.in_script
    if c.in_script and c.popped.length > c.reply.limit_bytes:       # the script cannot return all of them
        c.popped = None
    return 0


cdef int block_pop(Context c, Arguments arguments, Keys keys, uint8_t key_type, int64_t timeout_ms) except -1:
    cdef Py_ssize_t i
    if timeout_ms == NO_WAIT or not c.may_block:
        return c.reply.null_array()
    cdef list words = []
    for i in range(arguments.count):
        c.workspace.spend(2)
        words.append(key_bytes(arguments.at(i)))
        if keys.start <= i < keys.stop:         # refuse now, not when an element arrives
            c.authorize(arguments.at(i), KeyAccess.WRITES)
    return c.block(words[keys.start:keys.stop], key_type, timeout_ms, words)
