"""Hash commands."""

from libc.math cimport isinf
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.argument_list cimport Arguments
from fastkv._core.redis.arguments cimport (
    format_integer, format_long_double, to_cursor, to_integer, to_long_double, wrong_arity,
)
from fastkv._core.redis.collection cimport Collection, hashed, open_collection, open_or_create, read_hashed, with_hash
from fastkv._core.redis.command_table cimport CommandGroup
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.hashed_items cimport PART, delete_names, write_name, write_names
from fastkv._core.redis.sampling cimport begin_scan_reply, random_positions, scan_page, to_sample_count
from fastkv._core.redis.slices cimport borrow, is_option
from fastkv._core.redis.tree cimport Tree
from fastkv._core.state.changes.key_events cimport EVENT_HDEL, EVENT_HINCRBY, EVENT_HINCRBYFLOAT, EVENT_HSET

from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.key_specs import ONE_KEY


cdef inline Tree read_hash(Context c, Key key):
    cdef Collection found = open_collection(c, key, KeyType.TYPE_HASH)
    return None if found is None else found.items


cdef inline bytes value_of(Tree fields, bytes field):
    return None if fields is None else fields.get(hashed(field))


# -- writing -----------------------------------------------------------------------------------------------------------

cdef bint put_field(Context c, Tree fields, Key field, Key value) except -1:
    """Set a field, and return whether it is new."""
    c.check_length(max(field.nbytes, value.nbytes))
    field = with_hash(c, field)
    return fields.set(fields.seek(field), field, value)


cdef int save_field(Context c, Collection target, Key field, Key value, int event) except -1:
    put_field(c, target.items, field, value)
    c.notify(target.key, event)
    return target.save()


cdef Py_ssize_t set_fields(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t i, added = 0
    cdef Collection target
    if arguments.count % 2:
        raise wrong_arity(arguments[0])
    target = open_or_create(c, arguments.at(1), KeyType.TYPE_HASH)
    for i in range(2, arguments.count, 2):
        added += put_field(c, target.items, arguments.at(i), arguments.at(i + 1))
    c.notify(target.key, EVENT_HSET)
    target.save()
    return added


cdef int hset(Context c, Arguments arguments) except -1:
    return c.reply.integer(set_fields(c, arguments))


cdef int hmset(Context c, Arguments arguments) except -1:
    set_fields(c, arguments)
    return c.reply.ok()


cdef int hsetnx(Context c, Arguments arguments) except -1:
    cdef Collection target = open_or_create(c, arguments.at(1), KeyType.TYPE_HASH)
    if target.items.find(hashed(arguments[2])) >= 0:
        return c.reply.integer(0)
    save_field(c, target, arguments.at(2), arguments.at(3), EVENT_HSET)
    return c.reply.integer(1)


cdef int hincrby(Context c, Arguments arguments) except -1:
    cdef int64_t increment = to_integer(arguments.at(3))
    cdef Collection target = open_or_create(c, arguments.at(1), KeyType.TYPE_HASH)
    cdef bytes old = value_of(target.items, arguments[2])
    cdef int64_t number = 0 if old is None else to_integer(borrow(old), b"ERR hash value is not an integer")
    if number > INT64_MAX - increment if increment > 0 else number < INT64_MIN - increment:
        raise ReplyError(b"ERR increment or decrement would overflow")
    cdef bytes text = format_integer(number + increment)
    save_field(c, target, arguments.at(2), borrow(text), EVENT_HINCRBY)
    return c.reply.integer(number + increment)


cdef int hincrbyfloat(Context c, Arguments arguments) except -1:
    cdef long double number = to_long_double(arguments[3])
    cdef Collection target
    cdef bytes value
    if isinf(number):
        raise ReplyError(b"ERR value is NaN or Infinity")
    target = open_or_create(c, arguments.at(1), KeyType.TYPE_HASH)
    value = value_of(target.items, arguments[2])
    if value is not None:
        number += to_long_double(value, b"ERR hash value is not a float")
    value = format_long_double(number)
    save_field(c, target, arguments.at(2), borrow(value), EVENT_HINCRBYFLOAT)
    return c.reply.bulk(value)


cdef int hdel(Context c, Arguments arguments) except -1:
    return delete_names(c, arguments, KeyType.TYPE_HASH, EVENT_HDEL)


# -- reading -----------------------------------------------------------------------------------------------------------

cdef int hget(Context c, Arguments arguments) except -1:
    return c.reply.string(read_hashed(c, arguments.at(1), KeyType.TYPE_HASH, 0, arguments.at(2)))


cdef int hmget(Context c, Arguments arguments) except -1:
    cdef Tree fields = read_hash(c, arguments.at(1))
    cdef Py_ssize_t i
    c.reply.array(arguments.count - 2)
    for i in range(2, arguments.count):
        c.reply.bulk(value_of(fields, arguments[i]))
    return 0


cdef int hexists(Context c, Arguments arguments) except -1:
    cdef Tree fields = read_hash(c, arguments.at(1))
    return c.reply.integer(fields is not None and fields.find(hashed(arguments[2])) >= 0)


cdef int hstrlen(Context c, Arguments arguments) except -1:
    return c.reply.integer(read_hashed(c, arguments.at(1), KeyType.TYPE_HASH, 0, arguments.at(2)).nbytes)


cdef inline Py_ssize_t length_of(Tree fields) noexcept:
    return 0 if fields is None else fields.count


cdef int hlen(Context c, Arguments arguments) except -1:
    return c.reply.integer(length_of(read_hash(c, arguments.at(1))))


cdef int hkeys(Context c, Arguments arguments) except -1:
    cdef Tree fields = read_hash(c, arguments.at(1))
    c.reply.array(length_of(fields))
    return 0 if fields is None else write_names(c, fields)


cdef int hvals(Context c, Arguments arguments) except -1:
    cdef Tree fields = read_hash(c, arguments.at(1))
    cdef Py_ssize_t start, length = length_of(fields)
    c.reply.array(length)
    for start in range(0, length, PART):
        c.reply.bulks(fields.values(start, min(start + PART, length)))
    return 0


cdef int hgetall(Context c, Arguments arguments) except -1:
    cdef Tree fields = read_hash(c, arguments.at(1))
    cdef Py_ssize_t i, start, length = length_of(fields)
    cdef list part
    c.reply.map(length)
    for start in range(0, length, PART):
        part = fields.items(start, min(start + PART, length))
        for i in range(0, len(part), 2):
            write_name(c, part[i])
            c.reply.bulk(part[i + 1])
    return 0


cdef int hscan(Context c, Arguments arguments) except -1:
    cdef uint64_t cursor = to_cursor(arguments[2])
    cdef list found = scan_page(c, read_hash(c, arguments.at(1)), arguments, &cursor)
    begin_scan_reply(c, cursor, len(found))
    return c.reply.bulks(found)


cdef int hrandfield(Context c, Arguments arguments) except -1:
    cdef bint with_values = arguments.count > 3, in_pairs = with_values and c.reply.protocol == 3
    cdef int64_t count = 1 if arguments.count == 2 else to_sample_count(arguments.at(2))
    cdef Py_ssize_t position
    cdef Tree fields
    cdef list positions
    if with_values and (arguments.count > 4 or not is_option(arguments.at(3), b"withvalues")):
        raise ReplyError(SYNTAX)
    if with_values and not -(INT64_MAX // 2) <= count <= INT64_MAX // 2:
        raise ReplyError(b"ERR value is out of range")
    fields = read_hash(c, arguments.at(1))
    positions = random_positions(c, length_of(fields), count)
    if arguments.count > 2:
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


cdef CommandGroup commands = CommandGroup("hash")
commands.add(hdel, -3, WRITES | WRITE_ONLY, ONE_KEY, "HDEL key field [field ...].")
commands.add(hexists, 3, 0, ONE_KEY, "HEXISTS key field.")
commands.add(hget, 3, 0, ONE_KEY, "HGET key field.")
commands.add(hgetall, 2, 0, ONE_KEY, "HGETALL key.")
commands.add(hincrby, 4, WRITES, ONE_KEY, "HINCRBY key field increment.")
commands.add(hincrbyfloat, 4, WRITES, ONE_KEY, "HINCRBYFLOAT key field increment.")
commands.add(hkeys, 2, 0, ONE_KEY, "HKEYS key.")
commands.add(hlen, 2, 0, ONE_KEY, "HLEN key.")
commands.add(hmget, -3, 0, ONE_KEY, "HMGET key field [field ...].")
commands.add(hmset, -4, WRITES | WRITE_ONLY, ONE_KEY, "HMSET key field value [field value ...].")
commands.add(hrandfield, -2, 0, ONE_KEY, "HRANDFIELD key [count [WITHVALUES]].")
commands.add(hscan, -3, 0, ONE_KEY, "HSCAN key cursor [MATCH pattern] [COUNT count].")
commands.add(hset, -4, WRITES | WRITE_ONLY, ONE_KEY, "HSET key field value [field value ...].")
commands.add(hsetnx, 4, WRITES | WRITE_ONLY, ONE_KEY, "HSETNX key field value.")
commands.add(hstrlen, 3, 0, ONE_KEY, "HSTRLEN key field.")
commands.add(hvals, 2, 0, ONE_KEY, "HVALS key.")
