"""Scans and random samples of hashes, sets and sorted sets."""

from cpython cimport array
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport Limit
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport HASH_BYTES, scan_hashed
from fastkv._core.redis.collections.tree cimport Tree
from fastkv._core.redis.context cimport Context
from fastkv._core.redis.helpers.arguments cimport format_integer, to_cursor, to_integer
from fastkv._core.redis.helpers.glob cimport matches
from fastkv._core.redis.encoding.slices cimport borrow, is_option

import array

from fastkv._core.redis.errors import SYNTAX, ReplyError

cdef enum:
    DEFAULT_SCAN_COUNT = 10
    MAX_SCAN_COUNT = 100_000        # COUNT is a hint, and a shorter page is better than the time limit
    # Like Redis, a scan returns a small collection whole.
    SMALL_COUNT = 128
    SMALL_BYTES = 68 * 1024         # 512 hashed fields and values of 64 bytes, which Redis still keeps in a listpack
    POSITION_BYTES = 16             # the memory for each element of a sample, while its array grows
    MOVED_BYTES = 128               # and for each number that the shuffle has moved


cdef Py_ssize_t stored_bytes(list elements) except -1:
    cdef Py_ssize_t nbytes = HASH_BYTES * len(elements) // 2
    cdef bytes element
    for element in elements:
        nbytes += len(element)
    return nbytes


cdef object invalid_scan_option(Key option):
    return ReplyError(b"ERR NOVALUES option can only be used in HSCAN" if is_option(option, "novalues") else SYNTAX)


cdef list scan_page(
    Context c, Tree tree, Arguments arguments, uint64_t* cursor, Py_ssize_t whole_count=SMALL_COUNT,
    bint* no_values=NULL,
):
    cdef list items, more, found = []
    cdef bytes pattern = None
    cdef int64_t count = DEFAULT_SCAN_COUNT
    cdef Py_ssize_t nbytes, i = 3
    cursor[0] = to_cursor(arguments[2])
    if tree is None:
        cursor[0] = 0
        return found
    while i < arguments.count:
        if no_values != NULL and is_option(arguments.at(i), b"novalues"):
            no_values[0], i = True, i + 1
            continue
        if i + 1 < arguments.count and is_option(arguments.at(i), b"match"):
            pattern = arguments[i + 1]
        elif i + 1 < arguments.count and is_option(arguments.at(i), b"count"):
            count = to_integer(arguments.at(i + 1))
            if count < 1:
                raise ReplyError(SYNTAX)
        else:
            raise invalid_scan_option(arguments.at(i))
        i += 2
    cdef bint with_values = no_values == NULL or not no_values[0]
    items = scan_hashed(tree, cursor, min(count, MAX_SCAN_COUNT), with_values)
    nbytes = stored_bytes(items)
    while cursor[0] and tree.count <= whole_count and nbytes <= SMALL_BYTES:
        more = scan_hashed(tree, cursor, DEFAULT_SCAN_COUNT, with_values)
        nbytes += stored_bytes(more)
        items += more
    if pattern is None:
        return items
    for i in range(0, len(items), 2):
        if matches(c.workspace, pattern, borrow(items[i])):
            found.append(items[i])
            found.append(items[i + 1])
    return found


cdef int begin_scan_reply(Context c, uint64_t cursor, Py_ssize_t count) except -1:
    c.reply.array(2)
    c.reply.bulk(format_integer(<int64_t>cursor))
    return c.reply.array(count)


cdef int64_t to_signed_count(Key text) except? -1:
    cdef int64_t count = to_integer(text)
    if count == INT64_MIN:
        raise ReplyError(b"ERR value is out of range, value must between %d and %d" % (-INT64_MAX, INT64_MAX))
    return count


cdef inline int append(array.array positions, int64_t position) except -1:
    return array.extend_buffer(positions, <char*>&position, 1)


cdef object random_positions(Context c, Py_ssize_t length, int64_t count):
    """Distinct positions are the start of a Fisher-Yates shuffle, of which only the moved numbers are stored."""
    cdef array.array positions = array.array("q")
    cdef dict moved = {}
    cdef Py_ssize_t _, i, chosen
    if not length:
        return positions
    count = min(count, length)
    c.workspace.check(Limit.INTERMEDIATE_MEMORY, POSITION_BYTES * min(max(count, -count), INT64_MAX // POSITION_BYTES))
    if count == length:
        for i in range(length):
            c.workspace.spend(1)
            append(positions, i)
        return positions
    for _ in range(-count):
        c.workspace.spend(1)
        append(positions, <int64_t>(c.random() % <uint64_t>length))
    for i in range(count):
        c.workspace.spend(2)
        chosen = i + <Py_ssize_t>(c.random() % <uint64_t>(length - i))
        append(positions, moved.get(chosen, chosen))
        moved[chosen] = moved.pop(i, i)
        c.workspace.check(Limit.INTERMEDIATE_MEMORY, POSITION_BYTES * i + MOVED_BYTES * len(moved))
    return positions
