"""List commands."""

from libc.stdint cimport int64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport Collection, open_collection, open_or_create
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, visit_range
from fastkv._core.redis.collections.tree_node cimport Node
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.context cimport Context, LAST, POPS_ELEMENTS, POPS_LEFT, POPS_RIGHT, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport NO_WAIT, clamp_range, timeout_of, to_count, to_integer, wrong_arity
from fastkv._core.redis.helpers.pops cimport (
    Keys, UNDO_LPUSH, UNDO_RPUSH, block_pop, copy_popped, open_first, to_positive,
)
from fastkv._core.redis.helpers.sampling cimport to_signed_count
from fastkv._core.redis.encoding.slices cimport are_equal, empty, is_option
from fastkv._core.state.changes.key_events cimport (
    EVENT_LINSERT, EVENT_LPOP, EVENT_LPUSH, EVENT_LREM, EVENT_LSET, EVENT_LTRIM, EVENT_RPOP, EVENT_RPUSH,
)

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import NO_SUCH_KEY, SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ALL_BUT_LAST, ONE_KEY, TWO_KEYS, CountedKeys

cdef enum Side:
    LEFT
    RIGHT


cdef inline Collection open_list(Context c, Key key):
    return open_collection(c, key, KeyType.TYPE_LIST)


cdef int to_side(Key text) except -1:
    if is_option(text, b"left"):
        return LEFT
    if is_option(text, b"right"):
        return RIGHT
    raise ReplyError(SYNTAX)


cdef inline int64_t magnitude(int64_t number) noexcept:
    return number if number >= 0 else -number


cdef inline TreeCursor visit_from(Tree items, int side, Py_ssize_t start, Py_ssize_t stop):
    """Return a cursor for [start, stop). The positions and the order are as seen from `side`."""
    if side == LEFT:
        return visit_range(items, start, stop)
    return visit_range(items, items.count - stop, items.count - start, True)


cdef int write_range(Context c, Tree items, int side, Py_ssize_t start, Py_ssize_t stop) except -1:
    cdef TreeCursor elements = visit_from(items, side, start, stop)
    c.reply.array(stop - start)
    while elements.advance():
        c.reply.string(elements.value())
    return 0


# -- pushing -----------------------------------------------------------------------------------------------------------

cdef inline int add(Tree items, int side, Key element) except -1:
    return items.insert(0 if side == LEFT else items.count, empty(), element)


cdef int push(Context c, Collection target, Arguments arguments, int side) except -1:
    cdef Py_ssize_t i
    if target is None:
        return c.reply.integer(0)
    for i in range(2, arguments.count):
        c.check_length(arguments.at(i).nbytes)
        add(target.items, side, arguments.at(i))
    c.notify(target.key, EVENT_LPUSH if side == LEFT else EVENT_RPUSH)
    target.save()
    return c.reply.integer(target.items.count)


cdef int lpush(Context c, Arguments arguments) except -1:
    return push(c, open_or_create(c, arguments.at(1), KeyType.TYPE_LIST), arguments, LEFT)


cdef int rpush(Context c, Arguments arguments) except -1:
    return push(c, open_or_create(c, arguments.at(1), KeyType.TYPE_LIST), arguments, RIGHT)


cdef int lpushx(Context c, Arguments arguments) except -1:
    return push(c, open_list(c, arguments.at(1)), arguments, LEFT)


cdef int rpushx(Context c, Arguments arguments) except -1:
    return push(c, open_list(c, arguments.at(1)), arguments, RIGHT)


# -- popping -----------------------------------------------------------------------------------------------------------

cdef Key take(Context c, Tree items, int side) except *:
    """Move an element to the reply, and return it from there."""
    cdef Node path = items.seek_at(0 if side == LEFT else items.count - 1)
    cdef Key element = items.value(path)
    c.reply.string(element)
    items.delete(path)
    return Key(c.reply.data + c.reply.length - 2 - element.nbytes, element.nbytes)


cdef int save_popped(Context c, Collection source, int side) except -1:
    c.notify(source.key, EVENT_LPOP if side == LEFT else EVENT_RPOP)
    return source.save()


cdef int pop_one(Context c, Collection source, int side) except -1:
    cdef Py_ssize_t start = c.reply.length
    take(c, source.items, side)
    copy_popped(c, source, UNDO_LPUSH if side == LEFT else UNDO_RPUSH, start)
    return save_popped(c, source, side)


cdef int pop_many(Context c, Collection source, int side, int64_t count) except -1:
    cdef Tree items = source.items
    cdef Py_ssize_t start = c.reply.length
    count = min(count, items.count)
    write_range(c, items, side, 0, count)
    if not count:
        return 0
    copy_popped(c, source, UNDO_LPUSH if side == LEFT else UNDO_RPUSH, start)
    if side == LEFT:
        items.delete_range(0, count)
    else:
        items.delete_range(items.count - count, items.count)
    return save_popped(c, source, side)


cdef int pop(Context c, Arguments arguments, int side) except -1:
    cdef Collection source
    cdef int64_t count
    if arguments.count > 3:
        raise wrong_arity(arguments[0])
    if arguments.count == 2:
        source = open_list(c, arguments.at(1))
        return c.reply.null() if source is None else pop_one(c, source, side)
    count = to_count(arguments.at(2))
    source = open_list(c, arguments.at(1))
    return c.reply.null_array() if source is None else pop_many(c, source, side, count)


cdef int lpop(Context c, Arguments arguments) except -1:
    return pop(c, arguments, LEFT)


cdef int rpop(Context c, Arguments arguments) except -1:
    return pop(c, arguments, RIGHT)


cdef int pop_first(Context c, Arguments arguments, Keys keys, int side, int64_t count) except -1:
    """Pop from the first of several lists. With a `count` of 0, reply with one element instead of an array."""
    cdef int64_t timeout_ms = timeout_of(c, arguments)
    cdef Collection source = open_first(c, arguments, keys, KeyType.TYPE_LIST)
    if source is not None:
        c.reply.array(2)
        c.reply.string(source.key)
        return pop_many(c, source, side, count) if count else pop_one(c, source, side)
    return block_pop(c, arguments, keys, KeyType.TYPE_LIST, timeout_ms)


cdef int blpop(Context c, Arguments arguments) except -1:
    return pop_first(c, arguments, Keys(1, arguments.count - 1), LEFT, 0)


cdef int brpop(Context c, Arguments arguments) except -1:
    return pop_first(c, arguments, Keys(1, arguments.count - 1), RIGHT, 0)


cdef int multi_pop(Context c, Arguments arguments, bint blocks) except -1:
    cdef Py_ssize_t first = 3 if blocks else 2, end
    cdef int64_t count = 1, key_count = to_positive(arguments.at(first - 1), b"ERR numkeys should be greater than 0")
    cdef int side
    if key_count >= arguments.count - first:
        raise ReplyError(SYNTAX)
    end = first + key_count
    side = to_side(arguments.at(end))
    if arguments.count >= end + 3 and is_option(arguments.at(end + 1), b"count"):
        count = to_positive(arguments.at(end + 2), b"ERR count should be greater than 0")
        if arguments.count > end + 3:
            raise ReplyError(SYNTAX)
    elif arguments.count > end + 1:
        raise ReplyError(SYNTAX)
    return pop_first(c, arguments, Keys(first, end), side, count)


cdef int lmpop(Context c, Arguments arguments) except -1:
    return multi_pop(c, arguments, False)


cdef int blmpop(Context c, Arguments arguments) except -1:
    return multi_pop(c, arguments, True)


# -- moving ------------------------------------------------------------------------------------------------------------

cdef int move(Context c, Arguments arguments, int pop_side, int push_side) except -1:
    cdef int64_t timeout_ms = timeout_of(c, arguments)
    cdef Collection target, source = open_first(c, arguments, Keys(1, 2), KeyType.TYPE_LIST)
    cdef Key destination = arguments.at(2)
    if source is None:
        if timeout_ms == NO_WAIT or not c.may_block:
            return c.reply.null()
        c.writable(destination)
        return block_pop(c, arguments, Keys(1, 2), KeyType.TYPE_LIST, timeout_ms)
    c.access = KeyAccess.WRITES     # the reply reveals nothing of the destination
    target = source if are_equal(destination, source.key) else open_or_create(c, destination, KeyType.TYPE_LIST)
    add(target.items, push_side, take(c, source.items, pop_side))
    c.notify(destination, EVENT_LPUSH if push_side == LEFT else EVENT_RPUSH)
    if target is not source:
        target.save()
    return save_popped(c, source, pop_side)


cdef int lmove(Context c, Arguments arguments) except -1:
    return move(c, arguments, to_side(arguments.at(3)), to_side(arguments.at(4)))


cdef int rpoplpush(Context c, Arguments arguments) except -1:
    return move(c, arguments, RIGHT, LEFT)


# -- by position -------------------------------------------------------------------------------------------------------

cdef Py_ssize_t to_position(Key text, Py_ssize_t length) except -2:
    """Parse an index, which counts from the end if it is negative. Return -1 if it is out of range."""
    cdef int64_t index = to_integer(text)
    if index < 0:
        index += length
    return index if 0 <= index < length else -1


cdef int llen(Context c, Arguments arguments) except -1:
    cdef Collection found = open_list(c, arguments.at(1))
    return c.reply.integer(0 if found is None else found.items.count)


cdef int lindex(Context c, Arguments arguments) except -1:
    cdef Collection found = open_list(c, arguments.at(1))
    cdef Py_ssize_t position = -1 if found is None else to_position(arguments.at(2), found.items.count)
    return c.reply.bulk(None if position < 0 else found.items.value_at(position))


cdef int lset(Context c, Arguments arguments) except -1:
    cdef Collection found = open_list(c, arguments.at(1))
    cdef Py_ssize_t position
    if found is None:
        raise ReplyError(NO_SUCH_KEY)
    position = to_position(arguments.at(2), found.items.count)
    if position < 0:
        raise ReplyError(b"ERR index out of range")
    c.check_length(arguments.at(3).nbytes)
    found.items.replace_at(position, arguments[3])
    c.notify(found.key, EVENT_LSET)
    found.save()
    return c.reply.ok()


cdef int lrange(Context c, Arguments arguments) except -1:
    cdef int64_t start = to_integer(arguments.at(2)), stop = to_integer(arguments.at(3))
    cdef Collection found = open_list(c, arguments.at(1))
    if found is None or not clamp_range(&start, &stop, found.items.count):
        return c.reply.array(0)
    return write_range(c, found.items, LEFT, start, stop)


cdef int ltrim(Context c, Arguments arguments) except -1:
    cdef int64_t start = to_integer(arguments.at(2)), stop = to_integer(arguments.at(3))
    cdef Collection found = open_list(c, arguments.at(1))
    if found is not None:
        clamp_range(&start, &stop, found.items.count)
        if stop < found.items.count:
            found.items.delete_range(stop, found.items.count)
        if start:
            found.items.delete_range(0, start)
        found.store.changed = True  # Redis reports a change even if it has removed nothing
        c.notify(found.key, EVENT_LTRIM)
        found.save()
    return c.reply.ok()


# -- by value ----------------------------------------------------------------------------------------------------------

cdef list search(Tree items, Key wanted, int side, int64_t skip, int64_t limit, int64_t max_length):
    """Return the positions of an element, in the order in which a search from `side` finds them.

    Ignore the first `skip`. Stop after `limit` positions or `max_length` comparisons, unless that is 0.
    """
    cdef list positions = []
    cdef Py_ssize_t offset = 0
    cdef TreeCursor elements = visit_from(items, side, 0, min(max_length, items.count) if max_length else items.count)
    while elements.advance():
        if are_equal(elements.value(), wanted):
            skip -= 1
            if skip < 0:
                positions.append(offset if side == LEFT else items.count - 1 - offset)
                if len(positions) == limit:
                    break
        offset += 1
    return positions


cdef int lpos(Context c, Arguments arguments) except -1:
    cdef int64_t rank = 1, count = -1, max_length = 0
    cdef Py_ssize_t i, position
    cdef Collection found
    cdef list positions = []
    for i in range(3, arguments.count, 2):
        if i + 1 == arguments.count:
            raise ReplyError(SYNTAX)
        if is_option(arguments.at(i), b"rank"):
            rank = to_signed_count(arguments.at(i + 1))
            if not rank:
                raise ReplyError(
                    b"ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... "
                    b"or use negative to start from the end of the list")
        elif is_option(arguments.at(i), b"count"):
            count = to_count(arguments.at(i + 1), b"ERR COUNT can't be negative")
        elif is_option(arguments.at(i), b"maxlen"):
            max_length = to_count(arguments.at(i + 1), b"ERR MAXLEN can't be negative")
        else:
            raise ReplyError(SYNTAX)
    found = open_list(c, arguments.at(1))
    if found is not None:
        positions = search(
            found.items, arguments.at(2), LEFT if rank > 0 else RIGHT, magnitude(rank) - 1, 1 if count < 0 else count,
            max_length)
    if count < 0:
        return c.reply.integer(positions[0]) if positions else c.reply.null()
    c.reply.array(len(positions))
    for position in positions:
        c.reply.integer(position)
    return 0


cdef int linsert(Context c, Arguments arguments) except -1:
    cdef bint after = is_option(arguments.at(2), b"after")
    cdef Collection found
    cdef list positions
    if not after and not is_option(arguments.at(2), b"before"):
        raise ReplyError(SYNTAX)
    found = open_list(c, arguments.at(1))
    if found is None:
        return c.reply.integer(0)
    positions = search(found.items, arguments.at(3), LEFT, 0, 1, 0)
    if not positions:
        return c.reply.integer(-1)
    c.check_length(arguments.at(4).nbytes)
    found.items.insert_at(<Py_ssize_t>positions[0] + after, b"", arguments[4])
    c.notify(found.key, EVENT_LINSERT)
    found.save()
    return c.reply.integer(found.items.count)


cdef int delete_positions(Tree items, list descending) except -1:
    """Delete elements, and adjacent ones in one step."""
    cdef Py_ssize_t position, start = <Py_ssize_t>descending[0] + 1, stop = start
    for position in descending:
        if position + 1 < start:
            items.delete_range(start, stop)
            stop = position + 1
        start = position
    return items.delete_range(start, stop)


cdef int lrem(Context c, Arguments arguments) except -1:
    cdef int64_t count = to_signed_count(arguments.at(2))
    cdef Collection found = open_list(c, arguments.at(1))
    cdef list positions
    if found is None:
        return c.reply.integer(0)
    positions = search(found.items, arguments.at(3), LEFT if count > 0 else RIGHT, 0, magnitude(count), 0)
    if count > 0:
        positions.reverse()
    if positions:
        delete_positions(found.items, positions)
        c.notify(found.key, EVENT_LREM)
        found.save()
    return c.reply.integer(len(positions))


cdef CommandGroup commands = CommandGroup("list")
commands.add(
    lmove, 6, WRITES, Spec(TWO_KEYS, "RW access delete", "RW insert", flags="denyoom"),
    "BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout.", timeout_at=LAST)
commands.add(
    blmpop, -5, WRITES | POPS_ELEMENTS, Spec(CountedKeys(at=2), "RW access delete", flags=""),
    "BLMPOP timeout numkeys key [key ...] LEFT|RIGHT [COUNT count].", timeout_at=1)
commands.add(
    blpop, -3, WRITES | POPS_LEFT, Spec(ALL_BUT_LAST, "RW access delete", flags=""),
    "BLPOP key [key ...] timeout.", timeout_at=LAST)
commands.add(
    brpop, -3, WRITES | POPS_RIGHT, Spec(ALL_BUT_LAST, "RW access delete", flags=""),
    "BRPOP key [key ...] timeout.", timeout_at=LAST)
commands.add(
    rpoplpush, 4, WRITES, Spec(TWO_KEYS, "RW access delete", "RW insert", flags="denyoom"),
    "BRPOPLPUSH source destination timeout.", timeout_at=LAST)
commands.add(lindex, 3, 0, Spec(ONE_KEY, "RO access", flags=""), "LINDEX key index.")
commands.add(
    linsert, 5, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW insert", flags="denyoom"),
    "LINSERT key BEFORE|AFTER pivot element.")
commands.add(llen, 2, 0, Spec(ONE_KEY, "RO", flags="fast"), "LLEN key.")
commands.add(
    lmove, 5, WRITES, Spec(TWO_KEYS, "RW access delete", "RW insert", flags="denyoom"),
    "LMOVE source destination LEFT|RIGHT LEFT|RIGHT.")
commands.add(
    lmpop, -4, WRITES | POPS_ELEMENTS, Spec(CountedKeys(at=1), "RW access delete", flags=""),
    "LMPOP numkeys key [key ...] LEFT|RIGHT [COUNT count].")
commands.add(lpop, -2, WRITES | POPS_LEFT, Spec(ONE_KEY, "RW access delete", flags="fast"), "LPOP key [count].")
commands.add(
    lpos, -3, 0, Spec(ONE_KEY, "RO access", flags=""),
    "LPOS key element [RANK rank] [COUNT count] [MAXLEN length].")
commands.add(
    lpush, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW insert", flags="denyoom fast"),
    "LPUSH key element [element ...].")
commands.add(
    lpushx, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW insert", flags="denyoom fast"),
    "LPUSHX key element [element ...].")
commands.add(lrange, 4, 0, Spec(ONE_KEY, "RO access", flags=""), "LRANGE key start stop.")
commands.add(lrem, 4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW delete", flags=""), "LREM key count element.")
commands.add(lset, 4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom"), "LSET key index element.")
commands.add(ltrim, 4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW delete", flags=""), "LTRIM key start stop.")
commands.add(rpop, -2, WRITES | POPS_RIGHT, Spec(ONE_KEY, "RW access delete", flags="fast"), "RPOP key [count].")
commands.add(
    rpoplpush, 3, WRITES, Spec(TWO_KEYS, "RW access delete", "RW insert", flags="denyoom"),
    "RPOPLPUSH source destination.")
commands.add(
    rpush, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW insert", flags="denyoom fast"),
    "RPUSH key element [element ...].")
commands.add(
    rpushx, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW insert", flags="denyoom fast"),
    "RPUSHX key element [element ...].")
