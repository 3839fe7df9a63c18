"""Hash commands."""

from libc.math cimport isinf
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.redis.arguments cimport (
    format_integer, format_long_double, is_option, to_cursor, to_integer, to_long_double, wrong_arity,
)
from fastkv._core.redis.collection cimport Collection, hashed, open_collection, open_or_create, read_hashed
from fastkv._core.redis.command_table cimport register
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.events cimport EVENT_HDEL, EVENT_HINCRBY, EVENT_HINCRBYFLOAT, EVENT_HSET
from fastkv._core.redis.hashed_items cimport PART, delete_names, write_name, write_names
from fastkv._core.redis.sampling cimport begin_scan_reply, random_positions, scan_page, to_sample_count
from fastkv._core.redis.tree cimport Tree

from fastkv._core.redis.command_table import ONE_KEY
from fastkv._core.redis.errors import SYNTAX, ReplyError


cdef inline Tree read_hash(Context c, bytes key):
    cdef Collection found = open_collection(c, key, KeyType.TYPE_HASH)
    return None if found is None else found.items


cdef inline bytes value_of(Tree fields, bytes field):
    return None if fields is None else fields.get(hashed(field))


# -- writing -----------------------------------------------------------------------------------------------------------

cdef bint put_field(Context c, Tree fields, bytes field, bytes value) except -1:
    """Set a field, and return whether it is new."""
    c.check_length(max(len(field), len(value)))
    return fields.put(hashed(field), value) is None


cdef int save_field(Context c, Collection target, bytes field, bytes value, int event) except -1:
    put_field(c, target.items, field, value)
    c.notify(target.key, event)
    return target.save()


cdef Py_ssize_t set_fields(Context c, list arguments) except -1:
    cdef Py_ssize_t i, added = 0
    cdef Collection target
    if len(arguments) % 2:
        raise wrong_arity(arguments[0])
    target = open_or_create(c, arguments[1], KeyType.TYPE_HASH)
    for i in range(2, len(arguments), 2):
        added += put_field(c, target.items, arguments[i], arguments[i + 1])
    c.notify(target.key, EVENT_HSET)
    target.save()
    return added


cdef int hset(Context c, list arguments) except -1:
    return c.reply.integer(set_fields(c, arguments))


cdef int hmset(Context c, list arguments) except -1:
    set_fields(c, arguments)
    return c.reply.ok()


cdef int hsetnx(Context c, list arguments) except -1:
    cdef Collection target = open_or_create(c, arguments[1], KeyType.TYPE_HASH)
    if target.items.find(hashed(arguments[2])) >= 0:
        return c.reply.integer(0)
    save_field(c, target, arguments[2], arguments[3], EVENT_HSET)
    return c.reply.integer(1)


cdef int hincrby(Context c, list arguments) except -1:
    cdef int64_t increment = to_integer(arguments[3])
    cdef Collection target = open_or_create(c, arguments[1], KeyType.TYPE_HASH)
    cdef bytes old = value_of(target.items, arguments[2])
    cdef int64_t number = 0 if old is None else to_integer(old, b"ERR hash value is not an integer")
    if number > INT64_MAX - increment if increment > 0 else number < INT64_MIN - increment:
        raise ReplyError(b"ERR increment or decrement would overflow")
    save_field(c, target, arguments[2], format_integer(number + increment), EVENT_HINCRBY)
    return c.reply.integer(number + increment)


cdef int hincrbyfloat(Context c, list arguments) except -1:
    cdef long double number = to_long_double(arguments[3])
    cdef Collection target
    cdef bytes value
    if isinf(number):
        raise ReplyError(b"ERR value is NaN or Infinity")
    target = open_or_create(c, arguments[1], KeyType.TYPE_HASH)
    value = value_of(target.items, arguments[2])
    if value is not None:
        number += to_long_double(value, b"ERR hash value is not a float")
    value = format_long_double(number)
    save_field(c, target, arguments[2], value, EVENT_HINCRBYFLOAT)
    return c.reply.bulk(value)


cdef int hdel(Context c, list arguments) except -1:
    return delete_names(c, arguments, KeyType.TYPE_HASH, EVENT_HDEL)


# -- reading -----------------------------------------------------------------------------------------------------------

cdef int hget(Context c, list arguments) except -1:
    return c.reply.bulk(read_hashed(c, arguments[1], KeyType.TYPE_HASH, 0, arguments[2]))


cdef int hmget(Context c, list arguments) except -1:
    cdef Tree fields = read_hash(c, arguments[1])
    cdef Py_ssize_t i
    c.reply.array(len(arguments) - 2)
    for i in range(2, len(arguments)):
        c.reply.bulk(value_of(fields, arguments[i]))
    return 0


cdef int hexists(Context c, list arguments) except -1:
    cdef Tree fields = read_hash(c, arguments[1])
    return c.reply.integer(fields is not None and fields.find(hashed(arguments[2])) >= 0)


cdef int hstrlen(Context c, list arguments) except -1:
    cdef bytes value = read_hashed(c, arguments[1], KeyType.TYPE_HASH, 0, arguments[2])
    return c.reply.integer(0 if value is None else len(value))


cdef inline Py_ssize_t length_of(Tree fields) noexcept:
    return 0 if fields is None else fields.count


cdef int hlen(Context c, list arguments) except -1:
    return c.reply.integer(length_of(read_hash(c, arguments[1])))


cdef int hkeys(Context c, list arguments) except -1:
    cdef Tree fields = read_hash(c, arguments[1])
    c.reply.array(length_of(fields))
    return 0 if fields is None else write_names(c, fields)


cdef int hvals(Context c, list arguments) except -1:
    cdef Tree fields = read_hash(c, arguments[1])
    cdef Py_ssize_t start, length = length_of(fields)
    c.reply.array(length)
    for start in range(0, length, PART):
        c.reply.bulks(fields.values(start, min(start + PART, length)))
    return 0


cdef int hgetall(Context c, list arguments) except -1:
    cdef Tree fields = read_hash(c, arguments[1])
    cdef Py_ssize_t i, start, length = length_of(fields)
    cdef list part
    c.reply.map(length)
    for start in range(0, length, PART):
        part = fields.items(start, min(start + PART, length))
        for i in range(0, len(part), 2):
            write_name(c, part[i])
            c.reply.bulk(part[i + 1])
    return 0


cdef int hscan(Context c, list arguments) except -1:
    cdef uint64_t cursor = to_cursor(arguments[2])
    cdef list found = scan_page(c, read_hash(c, arguments[1]), arguments, &cursor)
    begin_scan_reply(c, cursor, len(found))
    return c.reply.bulks(found)


cdef int hrandfield(Context c, list arguments) except -1:
    cdef bint with_values = len(arguments) > 3, in_pairs = with_values and c.reply.protocol == 3
    cdef int64_t count = 1 if len(arguments) == 2 else to_sample_count(arguments[2])
    cdef Py_ssize_t position
    cdef Tree fields
    cdef list positions
    if with_values and (len(arguments) > 4 or not is_option(arguments[3], b"withvalues")):
        raise ReplyError(SYNTAX)
    if with_values and not -(INT64_MAX // 2) <= count <= INT64_MAX // 2:
        raise ReplyError(b"ERR value is out of range")
    fields = read_hash(c, arguments[1])
    positions = random_positions(c, length_of(fields), count)
    if len(arguments) > 2:
        c.reply.array(len(positions) * (2 if with_values and not in_pairs else 1))
    elif fields is None:
        c.reply.null()
    for position in positions:
        if in_pairs:
            c.reply.array(2)
        write_name(c, fields.key_at(position))
        if with_values:
            c.reply.bulk(fields.value_at(position))
    return 0


register(hdel, -3, WRITES | WRITE_ONLY, ONE_KEY, "HDEL key field [field ...].")
register(hexists, 3, 0, ONE_KEY, "HEXISTS key field.")
register(hget, 3, 0, ONE_KEY, "HGET key field.")
register(hgetall, 2, 0, ONE_KEY, "HGETALL key.")
register(hincrby, 4, WRITES, ONE_KEY, "HINCRBY key field increment.")
register(hincrbyfloat, 4, WRITES, ONE_KEY, "HINCRBYFLOAT key field increment.")
register(hkeys, 2, 0, ONE_KEY, "HKEYS key.")
register(hlen, 2, 0, ONE_KEY, "HLEN key.")
register(hmget, -3, 0, ONE_KEY, "HMGET key field [field ...].")
register(hmset, -4, WRITES | WRITE_ONLY, ONE_KEY, "HMSET key field value [field value ...].")
register(hrandfield, -2, 0, ONE_KEY, "HRANDFIELD key [count [WITHVALUES]].")
register(hscan, -3, 0, ONE_KEY, "HSCAN key cursor [MATCH pattern] [COUNT count].")
register(hset, -4, WRITES | WRITE_ONLY, ONE_KEY, "HSET key field value [field value ...].")
register(hsetnx, 4, WRITES | WRITE_ONLY, ONE_KEY, "HSETNX key field value.")
register(hstrlen, 3, 0, ONE_KEY, "HSTRLEN key field.")
register(hvals, 2, 0, ONE_KEY, "HVALS key.")
