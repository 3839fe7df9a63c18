"""Sorted-set commands on a range of ranks, scores or members. Each first turns its range into positions in tree 0."""

cimport cython
from libc.math cimport INFINITY, isnan, nextafter
from libc.stdint cimport int64_t
from libc.stdlib cimport strtod

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport key_bytes
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport (
    Collection, SCORE_BYTES, create_collection, encode_score, open_collection,
)
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, visit_range
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.sorted_sets cimport (
    FLAT, Layout, append_entry, layout_for, remove_range, save_result, write_header, write_range,
)
from fastkv._core.redis.context cimport Context, REMOVES_MEMBERS, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport clamp_range, to_integer
from fastkv._core.redis.helpers.pops cimport UNDO_ZADD, copy_popped
from fastkv._core.redis.encoding.slices cimport borrow, is_option
from fastkv._core.state.changes.key_events cimport (
    EVENT_ZRANGESTORE, EVENT_ZREMRANGEBYLEX, EVENT_ZREMRANGEBYRANK, EVENT_ZREMRANGEBYSCORE,
)

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ONE_KEY, TWO_KEYS

cdef enum:
    MANY_MEMBERS = 1024             # a removal of more may copy the remaining members instead

cdef enum Kind:
    BY_OPTION                       # ZRANGE and ZRANGESTORE take the kind and the direction as options
    BY_RANK
    BY_SCORE
    BY_MEMBER


# -- bounds ------------------------------------------------------------------------------------------------------------
# A bound is parsed into the least string that follows it, or None if nothing does. So every range is [low, high).

cdef bytes to_score_bound(bytes text, bint is_upper):
    """Unlike a score, a bound may be empty, start with spaces or overflow."""
    cdef const char* at = text
    cdef char* end = NULL
    cdef bint exclusive = at[0] == c"("
    cdef double score = strtod(at + exclusive, &end)
    if end[0] or isnan(score):
        raise ReplyError(b"ERR min or max is not a float")
    if exclusive == is_upper:
        return encode_score(score)
    return None if score == INFINITY else encode_score(nextafter(score, INFINITY))


cdef bytes to_member_bound(bytes text, bint is_upper):
    cdef const char* at = text
    if at[0] in b"+-" and not at[1]:
        return b"" if at[0] == c"-" else None
    if at[0] not in b"([":
        raise ReplyError(b"ERR min or max not valid string range item")
    return text[1:] if (at[0] == c"(") == is_upper else text[1:] + b"\0"


cdef Py_ssize_t locate_score(Tree entries, bytes bound) except -1:
    return entries.count if bound is None else entries.lower_bound(bound)


cdef Py_ssize_t locate_member(Tree entries, bytes bound) except -1:
    cdef Py_ssize_t low = 0, high = entries.count, middle
    if not bound:
        return high if bound is None else low
    cdef bytes score = entries.key_at(0)[:SCORE_BYTES]
    if entries.key_at(high - 1).startswith(score):
        return entries.lower_bound(score + bound)
    # Redis specifies only equal scores, but also gives the right answer whenever the members are in order.
    while low < high:
        middle = (low + high) // 2
        if entries.key_at(middle)[SCORE_BYTES:] < bound:
            low = middle + 1
        else:
            high = middle
    return low


@cython.final
cdef class Selection:
    """The members that a command selects: those at the positions [start, stop) of `zset`, which may be None."""

    cdef Collection zset
    cdef int64_t start
    cdef int64_t stop
    cdef bint reverse
    cdef bint with_scores


cdef Selection select_range(Context c, Arguments arguments, Py_ssize_t at, Kind kind, bint reverse):
    """Select the range that is given by the key at `arguments[at]` and the two bounds after it."""
    cdef Selection found = Selection.__new__(Selection)
    cdef bytes low = arguments[at + 1], high = arguments[at + 2]
    cdef int64_t start = 0, stop = 0
    cdef Tree entries
    if kind == BY_RANK:
        start, stop = to_integer(borrow(low)), to_integer(borrow(high))
    elif kind == BY_SCORE:
        low, high = to_score_bound(high if reverse else low, False), to_score_bound(low if reverse else high, True)
    else:
        low, high = to_member_bound(high if reverse else low, False), to_member_bound(low if reverse else high, True)
    found.zset, found.reverse = open_collection(c, arguments.at(at), KeyType.TYPE_SORTED_SET), reverse
    if found.zset is None:
        return found
    entries = found.zset.items
    if kind == BY_RANK:
        clamp_range(&start, &stop, entries.count)
        if reverse:
            start, stop = entries.count - stop, entries.count - start
    elif kind == BY_SCORE:
        start, stop = locate_score(entries, low), locate_score(entries, high)
    else:
        start, stop = locate_member(entries, low), locate_member(entries, high)
    found.start, found.stop = start, max(start, stop)
    return found


cdef void apply_limit(Selection found, int64_t offset, int64_t count) noexcept:
    """A negative offset selects nothing, and a negative count the rest."""
    cdef int64_t length = found.stop - found.start
    offset = length if offset < 0 else min(offset, length)
    count = length - offset if count < 0 else min(count, length - offset)
    found.start = found.stop - offset - count if found.reverse else found.start + offset
    found.stop = found.start + count


cdef Selection select_with_options(Context c, Arguments arguments, bint stores, Kind kind, bint reverse):
    cdef bint flexible = kind == BY_OPTION, with_scores = False
    cdef Py_ssize_t i = 4 + stores
    cdef int64_t offset = 0, count = -1
    cdef Selection found
    while i < arguments.count:
        if not stores and is_option(arguments.at(i), b"withscores"):
            with_scores = True
        elif i + 2 < arguments.count and is_option(arguments.at(i), b"limit"):
            offset, count = to_integer(arguments.at(i + 1)), to_integer(arguments.at(i + 2))
            i += 2
        elif flexible and not reverse and is_option(arguments.at(i), b"rev"):
            reverse = True
        elif kind == BY_OPTION and is_option(arguments.at(i), b"byscore"):
            kind = BY_SCORE
        elif kind == BY_OPTION and is_option(arguments.at(i), b"bylex"):
            kind = BY_MEMBER
        else:
            raise ReplyError(SYNTAX)
        i += 1
    if kind == BY_OPTION:
        kind = BY_RANK
    if kind == BY_RANK and count != -1:
        raise ReplyError(b"ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
    if kind == BY_MEMBER and with_scores:
        raise ReplyError(b"ERR syntax error, WITHSCORES not supported in combination with BYLEX")
    found = select_range(c, arguments, 1 + stores, kind, reverse)
    found.with_scores = with_scores
    if kind != BY_RANK:
        apply_limit(found, offset, count)
    return found


# -- reading -----------------------------------------------------------------------------------------------------------

cdef int read_range(Context c, Arguments arguments, Kind kind, bint reverse) except -1:
    cdef Selection found = select_with_options(c, arguments, False, kind, reverse)
    cdef Layout layout = layout_for(c, found.with_scores)
    write_header(c, found.stop - found.start, layout)
    return write_range(c, found.zset, found.start, found.stop, found.reverse, layout)


cdef int zrange(Context c, Arguments arguments) except -1:
    return read_range(c, arguments, BY_OPTION, False)


cdef int zrevrange(Context c, Arguments arguments) except -1:
    return read_range(c, arguments, BY_RANK, True)


cdef int zrangebyscore(Context c, Arguments arguments) except -1:
    return read_range(c, arguments, BY_SCORE, False)


cdef int zrevrangebyscore(Context c, Arguments arguments) except -1:
    return read_range(c, arguments, BY_SCORE, True)


cdef int zrangebylex(Context c, Arguments arguments) except -1:
    return read_range(c, arguments, BY_MEMBER, False)


cdef int zrevrangebylex(Context c, Arguments arguments) except -1:
    return read_range(c, arguments, BY_MEMBER, True)


cdef int zcount(Context c, Arguments arguments) except -1:
    cdef Selection found = select_range(c, arguments, 1, BY_SCORE, False)
    return c.reply.integer(found.stop - found.start)


cdef int zlexcount(Context c, Arguments arguments) except -1:
    cdef Selection found = select_range(c, arguments, 1, BY_MEMBER, False)
    return c.reply.integer(found.stop - found.start)


# -- writing -----------------------------------------------------------------------------------------------------------

cdef int copy_range(Collection source, Py_ssize_t start, Py_ssize_t stop, Collection target) except -1:
    if start >= stop:
        return 0
    cdef TreeCursor entries = visit_range(source.items, start, stop)
    cdef bytes entry
    while entries.advance():
        entry = key_bytes(entries.key())
        append_entry(target, borrow(entry))
    return 0


cdef int zrangestore(Context c, Arguments arguments) except -1:
    cdef Selection found = select_with_options(c, arguments, True, BY_OPTION, False)
    cdef Collection result = create_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    copy_range(found.zset, found.start, found.stop, result)
    return save_result(c, result, EVENT_ZRANGESTORE)


cdef int copy_selected(Context c, Selection found) except -1:
    """Copy the members that a script is about to remove, if it can have read them."""
    cdef Py_ssize_t start = c.reply.length
    if found.stop - found.start > c.workspace.work - c.request_work:
        c.popped = None
        return 0
    write_range(c, found.zset, found.start, found.stop, False, FLAT)
    copy_popped(c, found.zset, UNDO_ZADD, start)
    c.reply.length = start
    return 0


cdef int remove_selected(Context c, Arguments arguments, Kind kind, int event) except -1:
    cdef Selection found = select_range(c, arguments, 1, kind, False)
    cdef Collection zset = found.zset
    cdef Py_ssize_t count = found.stop - found.start
    if not count:
        return c.reply.integer(0)
    if c.popped is not None:
        copy_selected(c, found)
    if count > max(<Py_ssize_t>MANY_MEMBERS, zset.items.count - count):
        # Copy the smaller part, and leave the old pages to the garbage collector.
        zset = create_collection(c, zset.key, KeyType.TYPE_SORTED_SET)
        zset.lease = found.zset.lease
        copy_range(found.zset, 0, found.start, zset)
        copy_range(found.zset, found.stop, found.zset.items.count, zset)
    else:
        remove_range(zset, found.start, found.stop)
    c.notify(zset.key, event)
    zset.save()
    return c.reply.integer(count)


cdef int zremrangebyrank(Context c, Arguments arguments) except -1:
    return remove_selected(c, arguments, BY_RANK, EVENT_ZREMRANGEBYRANK)


cdef int zremrangebyscore(Context c, Arguments arguments) except -1:
    return remove_selected(c, arguments, BY_SCORE, EVENT_ZREMRANGEBYSCORE)


cdef int zremrangebylex(Context c, Arguments arguments) except -1:
    return remove_selected(c, arguments, BY_MEMBER, EVENT_ZREMRANGEBYLEX)


cdef CommandGroup commands = CommandGroup("sorted-set")
commands.add(
    zrange, -4, 0, Spec(ONE_KEY, "RO access", flags=""),
    "ZRANGE key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES].")
commands.add(zrevrange, -4, 0, Spec(ONE_KEY, "RO access", flags=""), "ZREVRANGE key start stop [WITHSCORES].")
commands.add(
    zrangebyscore, -4, 0, Spec(ONE_KEY, "RO access", flags=""),
    "ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count].")
commands.add(
    zrevrangebyscore, -4, 0, Spec(ONE_KEY, "RO access", flags=""),
    "ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count].")
commands.add(zrangebylex, -4, 0, Spec(ONE_KEY, "RO access", flags=""), "ZRANGEBYLEX key min max [LIMIT offset count].")
commands.add(
    zrevrangebylex, -4, 0, Spec(ONE_KEY, "RO access", flags=""),
    "ZREVRANGEBYLEX key max min [LIMIT offset count].")
commands.add(zcount, 4, 0, Spec(ONE_KEY, "RO access", flags="fast"), "ZCOUNT key min max.")
commands.add(zlexcount, 4, 0, Spec(ONE_KEY, "RO access", flags="fast"), "ZLEXCOUNT key min max.")
commands.add(
    zrangestore, -5, WRITES, Spec(TWO_KEYS, "OW update", "RO access", flags="denyoom"),
    "ZRANGESTORE destination source start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count].")
commands.add(
    zremrangebyrank, 4, WRITES | WRITE_ONLY | REMOVES_MEMBERS, Spec(ONE_KEY, "RW delete", flags=""),
    "ZREMRANGEBYRANK key start stop.")
commands.add(
    zremrangebyscore, 4, WRITES | WRITE_ONLY | REMOVES_MEMBERS, Spec(ONE_KEY, "RW delete", flags=""),
    "ZREMRANGEBYSCORE key min max.")
commands.add(
    zremrangebylex, 4, WRITES | WRITE_ONLY | REMOVES_MEMBERS, Spec(ONE_KEY, "RW delete", flags=""),
    "ZREMRANGEBYLEX key min max.")
