"""Commands on keys of any type: DEL, EXISTS, TYPE, RENAME, MOVE and COPY.

A collection's pages do not depend on its key, so RENAME and MOVE only move the head.
"""

from libc.stdint cimport INT32_MAX, INT32_MIN, int64_t, uint64_t, uint8_t

from fastkv._core.internal_key cimport Key
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.operations cimport KeyAccess
from fastkv._core.record cimport is_collection
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection, copy_collection, open_collection
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.context cimport ALWAYS_TOUCHES, Context, NEVER_TOUCHES, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, is_option
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport (
    EVENT_COPY_TO, EVENT_DEL, EVENT_MOVE_FROM, EVENT_MOVE_TO, EVENT_RENAME_FROM, EVENT_RENAME_TO,
)

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import NO_SUCH_KEY, SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ALL_KEYS, ONE_KEY, TWO_KEYS

cdef tuple TYPE_NAMES = (b"string", b"list", b"hash", b"set", b"zset", b"stream", b"ReJSON-RL")
cdef bytes SAME_OBJECT = b"ERR source and destination objects are the same"


cdef int to_db(Context c, Key text) except -1:
    cdef int64_t db = to_integer(text)
    if not INT32_MIN <= db <= INT32_MAX:
        raise ReplyError(b"ERR value is out of range, value must between -2147483648 and 2147483647")
    if not 0 <= db < c.databases:
        raise ReplyError(b"ERR DB index is out of range")
    return <int>db


cdef bytes type_name(uint8_t key_type):
    return TYPE_NAMES[key_type]


cdef int delete(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t i, count = 0
    for i in range(1, arguments.count):
        if c.delete(arguments.at(i)):
            c.notify(arguments.at(i), EVENT_DEL)
            count += 1
    return c.reply.integer(count)


cdef int exists(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t i, count = 0
    for i in range(1, arguments.count):
        count += c.locate(arguments.at(i)) is not None
    return c.reply.integer(count)


cdef int type_of(Context c, Arguments arguments) except -1:
    cdef Value value = c.locate(arguments.at(1))
    return c.reply.status(b"none" if value is None else type_name(value.key_type))


cdef bint is_taken(Context c, Key target) except -1:
    """Return whether a destination exists. Like DEL, that needs only write permission."""
    c.access = KeyAccess.WRITES
    return c.locate(target) is not None


cdef bint rename_key(Context c, Key source, Key target, bint replace) except -1:
    cdef Value value = c.get(source)
    if value is None:
        raise ReplyError(NO_SUCH_KEY)
    if are_equal(source, target) or (not replace and is_taken(c, target)):
        return False
    c.detach(source)
    c.put(target, value.key_type, borrow(value.data), value.lease)
    c.notify(source, EVENT_RENAME_FROM)
    c.notify(target, EVENT_RENAME_TO)
    return True


cdef int rename(Context c, Arguments arguments) except -1:
    rename_key(c, arguments.at(1), arguments.at(2), True)
    return c.reply.ok()


cdef int renamenx(Context c, Arguments arguments) except -1:
    return c.reply.integer(rename_key(c, arguments.at(1), arguments.at(2), False))


cdef int move(Context c, Arguments arguments) except -1:
    cdef Key key = arguments.at(1)
    cdef uint8_t source_db = c.db, target_db = to_db(c, arguments.at(2))
    if source_db == target_db:
        raise ReplyError(SAME_OBJECT)
    cdef Value value = c.get(key)
    c.db = target_db
    cdef bint moves = value is not None and not is_taken(c, key)
    if moves:
        c.db = source_db
        c.detach(key)
        c.notify(key, EVENT_MOVE_FROM)
        c.db = target_db
        c.put(key, value.key_type, borrow(value.data), value.lease)
        c.notify(key, EVENT_MOVE_TO)
    c.db = source_db
    return c.reply.integer(moves)


cdef bint copy_key(Context c, Key source, uint8_t target_db, Key target, bint replace) except -1:
    """Copy a key, and return whether it was copied. This may leave `target_db` selected."""
    cdef Value value = c.get(source)
    if value is None:
        return False
    cdef Collection collection = open_collection(c, source, value.key_type) if is_collection(value.key_type) else None
    c.db = target_db
    if is_taken(c, target) and not replace:
        return False
    # A copy gets the deadline, but not the lease: a user who may write a lease's keys may renew and revoke it.
    cdef uint64_t expiry = value.lease if value.lease & TTL_FLAG else 0
    if collection is None:
        c.put(target, value.key_type, borrow(value.data), expiry)
    else:
        collection = copy_collection(c, collection, target)
        collection.lease = expiry
        collection.save()
    c.notify(target, EVENT_COPY_TO)
    return True


cdef int copy(Context c, Arguments arguments) except -1:
    cdef uint8_t source_db = c.db, target_db = c.db
    cdef bint copied, replace = False
    cdef Py_ssize_t i = 3
    while i < arguments.count:
        if is_option(arguments.at(i), "replace"):
            replace = True
        elif is_option(arguments.at(i), "db") and i + 1 < arguments.count:
            i += 1
            target_db = to_db(c, arguments.at(i))
        else:
            raise ReplyError(SYNTAX)
        i += 1
    if source_db == target_db and arguments[1] == arguments[2]:
        raise ReplyError(SAME_OBJECT)
    copied = copy_key(c, arguments.at(1), target_db, arguments.at(2), replace)
    c.db = source_db
    return c.reply.integer(copied)


cdef CommandGroup commands = CommandGroup("generic")
commands.add(
    delete, -2, WRITES | WRITE_ONLY,
    Spec(ALL_KEYS, "RM delete", flags="", tips="request_policy:multi_shard response_policy:agg_sum"),
    "DEL key …: delete keys and return how many existed.")
commands.add(
    delete, -2, WRITES | WRITE_ONLY,
    Spec(ALL_KEYS, "RM delete", flags="fast", tips="request_policy:multi_shard response_policy:agg_sum"),
    "UNLINK key …: the same as DEL.")
commands.add(
    exists, -2, NEVER_TOUCHES,
    Spec(ALL_KEYS, "RO", flags="fast", tips="request_policy:multi_shard response_policy:agg_sum"),
    "EXISTS key …: count the keys that exist. A repeated key counts each time.")
commands.add(
    exists, -2, ALWAYS_TOUCHES,
    Spec(ALL_KEYS, "RO", flags="fast", tips="request_policy:multi_shard response_policy:agg_sum"),
    "TOUCH key …: mark keys as used, and count those that exist.")
commands.add(type_of, 2, NEVER_TOUCHES, Spec(ONE_KEY, "RO", flags="fast"), "TYPE key.")
commands.add(
    rename, 3, WRITES, Spec(TWO_KEYS, "RW access delete", "OW update", flags=""),
    "RENAME key newkey: rename a key, keeping its expiry.")
commands.add(
    renamenx, 3, WRITES, Spec(TWO_KEYS, "RW access delete", "OW insert", flags="fast"),
    "RENAMENX key newkey: rename a key and return 1, or return 0 if newkey exists.")
commands.add(
    move, 3, WRITES, Spec(ONE_KEY, "RW access update", flags="fast"),
    "MOVE key index: move a key with its expiry and return 1, or return 0 if it is missing or the target exists.")
commands.add(
    copy, -3, WRITES, Spec(TWO_KEYS, "RO access", "OW update", flags="denyoom"),
    "COPY source destination [DB index] [REPLACE]: copy a key. Return 1 if it was copied, otherwise 0.")
