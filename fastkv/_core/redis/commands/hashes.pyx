"""Hash commands. `hash_expiry.pyx` has those about the TTLs of fields."""

from libc.math cimport isinf
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport (
    Collection, HASH_BYTES, hashed, open_collection, open_or_create, read_hashed, with_hash,
)
from fastkv._core.redis.collections.field_order cimport MAX_ORDERED_FIELDS, visit_items
from fastkv._core.redis.collections.hash_fields cimport SCHEDULE, count_expired, is_expired, live_value, put_field
from fastkv._core.redis.collections.tree cimport TreeCursor
from fastkv._core.redis.collections.tree_node cimport Node
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport (
    format_integer, format_long_double, to_cursor, to_integer, to_long_double, wrong_arity,
)
from fastkv._core.redis.helpers.hashed_items cimport delete_names, write_name
from fastkv._core.redis.helpers.sampling cimport begin_scan_reply, random_positions, scan_page, to_signed_count
from fastkv._core.redis.encoding.slices cimport borrow, is_option, nothing, skip
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport EVENT_HDEL, EVENT_HINCRBY, EVENT_HINCRBYFLOAT, EVENT_HSET
from fastkv._core.state.field_timers cimport DEADLINE_BYTES, first_field_deadline

from bisect import bisect_right

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ONE_KEY


cdef inline Collection read_hash(Context c, Key key):
    return open_collection(c, key, KeyType.TYPE_HASH)


cdef inline bytes value_of(Collection fields, bytes field):
    return live_value(fields, hashed(field))


# -- writing -----------------------------------------------------------------------------------------------------------

cdef int save_field(Context c, Collection target, Key field, Key value, int event) except -1:
    put_field(c, target, field, value, True)
    c.notify(target.key, event)
    return target.save()


cdef Py_ssize_t set_fields(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t i, added = 0
    cdef Collection target
    if arguments.count % 2:
        raise wrong_arity(arguments[0])
    target = open_or_create(c, arguments.at(1), KeyType.TYPE_HASH)
    for i in range(2, arguments.count, 2):
        added += put_field(c, target, arguments.at(i), arguments.at(i + 1), False)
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
    if has_field(target, arguments[2]):
        return c.reply.integer(0)
    save_field(c, target, arguments.at(2), arguments.at(3), EVENT_HSET)
    return c.reply.integer(1)


cdef int hincrby(Context c, Arguments arguments) except -1:
    cdef int64_t increment = to_integer(arguments.at(3))
    cdef Collection target = open_or_create(c, arguments.at(1), KeyType.TYPE_HASH)
    cdef bytes old = value_of(target, arguments[2])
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
    value = value_of(target, arguments[2])
    if value is not None:
        number += to_long_double(value, b"ERR hash value is not a float")
    value = format_long_double(number)
    save_field(c, target, arguments.at(2), borrow(value), EVENT_HINCRBYFLOAT)
    return c.reply.bulk(value)


cdef int hdel(Context c, Arguments arguments) except -1:
    return delete_names(c, arguments, KeyType.TYPE_HASH, EVENT_HDEL)


# -- reading -----------------------------------------------------------------------------------------------------------

cdef bint has_field(Collection fields, bytes field) except -1:
    cdef bytes name = hashed(field)
    return fields is not None and fields.items.find(name) >= 0 and not is_expired(fields, name)


cdef Key read_field(Context c, Arguments arguments) except *:
    """Return the value that HGET names, like `read_hashed`."""
    cdef Key key = arguments.at(1)
    cdef Value value = c.inspect_typed(key, KeyType.TYPE_HASH)
    if value is None or not first_field_deadline(value.key_type, value.stored):
        return read_hashed(c, key, value, 0, arguments.at(2))
    c.workspace.borrowed = value_of(read_hash(c, key), arguments[2])
    return nothing() if c.workspace.borrowed is None else borrow(c.workspace.borrowed)


cdef int hget(Context c, Arguments arguments) except -1:
    return c.reply.string(read_field(c, arguments))


cdef int hmget(Context c, Arguments arguments) except -1:
    cdef Collection fields = read_hash(c, arguments.at(1))
    cdef Py_ssize_t i
    cdef Node path
    c.reply.array(arguments.count - 2)
    for i in range(2, arguments.count):
        if fields is None or fields.meta_len:       # fields may have expired
            c.reply.bulk(value_of(fields, arguments[i]))
        else:
            path = fields.items.seek(with_hash(c, arguments.at(i)))
            c.reply.string(fields.items.value(path) if path.found else nothing())
    return 0


cdef int hexists(Context c, Arguments arguments) except -1:
    return c.reply.integer(has_field(read_hash(c, arguments.at(1)), arguments[2]))


cdef int hstrlen(Context c, Arguments arguments) except -1:
    cdef Collection fields = read_hash(c, arguments.at(1))
    if not has_field(fields, arguments[2]):
        return c.reply.integer(0)
    cdef bytes name = hashed(arguments[2])
    cdef Node path = fields.items.seek(borrow(name))
    return c.reply.integer(fields.items.value_length(path))


cdef inline Py_ssize_t length_of(Collection fields) except -1:
    return 0 if fields is None else fields.items.count - count_expired(fields)


cdef int hlen(Context c, Arguments arguments) except -1:
    return c.reply.integer(length_of(read_hash(c, arguments.at(1))))


cdef int write_fields(Context c, Key key, bint with_names, bint with_values) except -1:
    cdef Collection fields = read_hash(c, key)
    cdef Py_ssize_t length = length_of(fields)
    if with_names and with_values:
        c.reply.map(length)
    else:
        c.reply.array(length)
    if not length:
        return 0
    cdef TreeCursor cursor = visit_items(fields)
    while cursor.advance():
        if length < fields.items.count and is_expired(fields, key_bytes(cursor.key())):
            continue
        if with_names:
            c.reply.string(skip(cursor.key(), HASH_BYTES))
        if with_values:
            c.reply.string(cursor.value())
    return 0


cdef int hkeys(Context c, Arguments arguments) except -1:
    return write_fields(c, arguments.at(1), True, False)


cdef int hvals(Context c, Arguments arguments) except -1:
    return write_fields(c, arguments.at(1), False, True)


cdef int hgetall(Context c, Arguments arguments) except -1:
    return write_fields(c, arguments.at(1), True, True)


cdef list in_order(Collection fields, list found):
    """Sort a flat list of fields and values as HGETALL does."""
    cdef dict values = dict(zip(found[::2], found[1::2]))
    cdef TreeCursor cursor = visit_items(fields)
    cdef list ordered = []
    while cursor.advance():
        field = key_bytes(skip(cursor.key(), HASH_BYTES))
        if field in values:
            ordered += field, values[field]
    return ordered


cdef int hscan(Context c, Arguments arguments) except -1:
    cdef uint64_t cursor = to_cursor(arguments[2])
    cdef Collection fields = read_hash(c, arguments.at(1))
    cdef bint no_values = False
    cdef list found = scan_page(
        c, None if fields is None else fields.items, arguments, &cursor, MAX_ORDERED_FIELDS, &no_values)
    if found and not cursor and fields.items.count <= MAX_ORDERED_FIELDS:
        found = in_order(fields, found)
    if count_expired(fields):
        found = [cell for i, cell in enumerate(found) if not is_expired(fields, hashed(found[i - i % 2]))]
    if no_values:
        del found[1::2]
    begin_scan_reply(c, cursor, len(found))
    return c.reply.bulks(found)


cdef object sample_live(Context c, Collection fields, int64_t count):
    """Return random positions of fields that have not expired."""
    cdef Py_ssize_t i
    positions = random_positions(c, length_of(fields), count)
    expired = [
        fields.items.find(fields.tree(SCHEDULE).key_at(i)[DEADLINE_BYTES:]) for i in range(count_expired(fields))]
    live_before = [position - i for i, position in enumerate(sorted(expired))]
    for i in range(len(positions) if expired else 0):
        c.workspace.spend(2)
        positions[i] += bisect_right(live_before, positions[i])
    return positions


cdef int hrandfield(Context c, Arguments arguments) except -1:
    cdef bint with_values = arguments.count > 3, in_pairs = with_values and c.reply.protocol == 3
    cdef int64_t count = 1 if arguments.count == 2 else to_signed_count(arguments.at(2))
    cdef Py_ssize_t position
    cdef Collection fields
    cdef Node path
    if with_values and (arguments.count > 4 or not is_option(arguments.at(3), b"withvalues")):
        raise ReplyError(SYNTAX)
    if with_values and not -(INT64_MAX // 2) <= count <= INT64_MAX // 2:
        raise ReplyError(b"ERR value is out of range")
    fields = read_hash(c, arguments.at(1))
    positions = sample_live(c, fields, count)
    if arguments.count > 2:
        c.reply.array(len(positions) * (2 if with_values and not in_pairs else 1))
    elif not positions:
        c.reply.null()
    for position in positions:
        if in_pairs:
            c.reply.array(2)
        path = fields.items.seek_at(position)
        write_name(c, fields.items.key(path))
        if with_values:
            c.reply.string(fields.items.value(path))
    return 0


cdef CommandGroup commands = CommandGroup("hash")
commands.add(hdel, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW delete", flags="fast"), "HDEL key field [field ...].")
commands.add(hexists, 3, 0, Spec(ONE_KEY, "RO", flags="fast"), "HEXISTS key field.")
commands.add(hget, 3, 0, Spec(ONE_KEY, "RO access", flags="fast"), "HGET key field.")
commands.add(hgetall, 2, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output_order"), "HGETALL key.")
commands.add(
    hincrby, 4, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom fast"),
    "HINCRBY key field increment.")
commands.add(
    hincrbyfloat, 4, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom fast"),
    "HINCRBYFLOAT key field increment.")
commands.add(hkeys, 2, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output_order"), "HKEYS key.")
commands.add(hlen, 2, 0, Spec(ONE_KEY, "RO", flags="fast"), "HLEN key.")
commands.add(hmget, -3, 0, Spec(ONE_KEY, "RO access", flags="fast"), "HMGET key field [field ...].")
commands.add(
    hmset, -4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast"),
    "HMSET key field value [field value ...].")
commands.add(
    hrandfield, -2, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output"),
    "HRANDFIELD key [count [WITHVALUES]].")
commands.add(
    hscan, -3, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output"),
    "HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES].")
commands.add(
    hset, -4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast"),
    "HSET key field value [field value ...].")
commands.add(
    hsetnx, 4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW insert", flags="denyoom fast"),
    "HSETNX key field value.")
commands.add(hstrlen, 3, 0, Spec(ONE_KEY, "RO", flags="fast"), "HSTRLEN key field.")
commands.add(hvals, 2, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output_order"), "HVALS key.")
