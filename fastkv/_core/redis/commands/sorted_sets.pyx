"""Sorted-set commands on single members, and the pops. `collection.pxd` describes the trees of a sorted set."""

from libc.math cimport isnan
from libc.stdint cimport INT64_MAX, int64_t, uint64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport (
    Collection, SCORE_BYTES, decode_score, encode_score, open_collection, open_or_create,
)
from fastkv._core.redis.collections.member_index cimport (
    add_member, has_index, put_member, read_index, read_score, remove_member, seek_member, unindex,
)
from fastkv._core.redis.collections.tree cimport TreeCursor, visit_range
from fastkv._core.redis.collections.tree_node cimport Node
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.context cimport Context, LAST, POPS_MEMBERS, REMOVES_MEMBERS, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport timeout_of, to_count, to_cursor, to_double, wrong_arity
from fastkv._core.redis.helpers.pops cimport Keys, UNDO_ZADD, block_pop, copy_popped, open_first, to_positive
from fastkv._core.redis.helpers.sampling cimport begin_scan_reply, random_positions, scan_page, to_signed_count
from fastkv._core.redis.encoding.reply cimport format_double
from fastkv._core.redis.encoding.slices cimport is_option, skip
from fastkv._core.state.changes.key_events cimport EVENT_ZADD, EVENT_ZINCR, EVENT_ZPOPMAX, EVENT_ZPOPMIN, EVENT_ZREM

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ALL_BUT_LAST, ONE_KEY, CountedKeys

cdef enum:
    MAX_LISTPACK_MEMBERS = 128      # Redis scans a sorted set up to this size by score, and applications rely on it

# The options of ZADD.
cdef enum:
    NX = 0x01
    XX = 0x02
    GT = 0x04
    LT = 0x08
    CH = 0x10
    INCR = 0x20

# What ZADD did with a member.
cdef enum Outcome:
    SKIPPED
    UNCHANGED
    UPDATED
    ADDED


# -- shared with the other modules -------------------------------------------------------------------------------------

cdef Layout layout_for(Context c, bint with_scores) noexcept:
    if not with_scores:
        return MEMBERS
    return PAIRS if c.reply.protocol == 3 else FLAT


cdef int write_header(Context c, Py_ssize_t count, Layout layout) except -1:
    return c.reply.array(2 * count if layout == FLAT else count)


cdef int write_entry(Context c, Key entry, Layout layout) except -1:
    c.workspace.work += layout != MEMBERS       # a pause would invalidate the entry
    if layout == PAIRS:
        c.reply.array(2)
    c.reply.string(skip(entry, SCORE_BYTES))
    return 0 if layout == MEMBERS else c.reply.number(decode_score(entry.at))


cdef int write_range(
    Context c, Collection zset, Py_ssize_t start, Py_ssize_t stop, bint reverse, Layout layout,
) except -1:
    if start >= stop:
        return 0
    cdef TreeCursor entries = visit_range(zset.items, start, stop, reverse)
    while entries.advance():
        write_entry(c, entries.key(), layout)
    return 0


cdef int append_entry(Collection zset, Key entry) except -1:
    return add_member(zset, skip(entry, SCORE_BYTES), decode_score(entry.at))


cdef int remove_range(Collection zset, Py_ssize_t start, Py_ssize_t stop) except -1:
    cdef TreeCursor entries = visit_range(zset.items, start, stop)
    while has_index(zset) and entries.advance():
        unindex(zset, skip(entries.key(), SCORE_BYTES))
    return zset.items.delete_range(start, stop)


cdef int save_result(Context c, Collection result, int event) except -1:
    if result.items.count:
        c.notify(result.key, event)
    c.reply.integer(result.items.count)
    return result.save()


# -- adding and removing -----------------------------------------------------------------------------------------------

cdef int add_option(Key argument) noexcept:
    """Return the flag for an option of ZADD, or 0."""
    if not argument.nbytes or argument.at[0] <= c"9":
        return 0
    return (
        NX * is_option(argument, b"nx") | XX * is_option(argument, b"xx") | GT * is_option(argument, b"gt")
        | LT * is_option(argument, b"lt") | CH * is_option(argument, b"ch") | INCR * is_option(argument, b"incr")
    )


cdef int check_add_options(int options, Py_ssize_t remaining) except -1:
    """Check the options of ZADD against each other, and against the number of arguments after them."""
    if not remaining or remaining % 2:
        raise ReplyError(SYNTAX)
    if options & NX and options & XX:
        raise ReplyError(b"ERR XX and NX options at the same time are not compatible")
    if options & NX and options & (GT | LT) or options & GT and options & LT:
        raise ReplyError(b"ERR GT, LT, and/or NX options at the same time are not compatible")
    if options & INCR and remaining > 2:
        raise ReplyError(b"ERR INCR option supports a single increment-element pair")
    return 0


cdef int set_score(Context c, Collection zset, Key member, double* score, int options) except -1:
    """Add or update a member, and return the Outcome. With INCR, `score` becomes the sum."""
    cdef double current = 0
    cdef Node path = seek_member(zset, member, &current)
    cdef bint is_new = not path.found
    if options & (XX if is_new else NX):
        return SKIPPED
    if is_new:
        c.check_length(member.nbytes)
    else:
        if options & INCR:
            score[0] += current
            if isnan(score[0]):
                raise ReplyError(b"ERR resulting score is not a number (NaN)")
        if options & GT and score[0] <= current or options & LT and score[0] >= current:
            return SKIPPED
        if score[0] == current:
            return UNCHANGED
    put_member(zset, path, member, current, score[0])
    return ADDED if is_new else UPDATED


cdef int add(Context c, Arguments arguments, int options) except -1:
    cdef Py_ssize_t first = 2, added = 0, updated = 0, i
    cdef int outcome = SKIPPED
    cdef double score = 0
    cdef Collection zset
    while first < arguments.count and add_option(arguments.at(first)):
        options |= add_option(arguments.at(first))
        first += 1
    check_add_options(options, arguments.count - first)
    for i in range(first, arguments.count, 2):       # an invalid score is reported before WRONGTYPE
        c.workspace.spend(1)
        to_double(arguments.at(i))
    if options & INCR:
        c.access = KeyAccess.READS
    zset = open_or_create(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    for i in range(first, arguments.count, 2):
        c.workspace.spend(1)
        score = to_double(arguments.at(i))
        outcome = set_score(c, zset, arguments.at(i + 1), &score, options)
        added += outcome == ADDED
        updated += outcome == UPDATED
    if added or updated:
        c.notify(zset.key, EVENT_ZINCR if options & INCR else EVENT_ZADD)
        zset.save()
    if options & INCR:
        return c.reply.null() if outcome == SKIPPED else c.reply.number(score)
    return c.reply.integer(added + updated if options & CH else added)


cdef int zadd(Context c, Arguments arguments) except -1:
    return add(c, arguments, 0)


cdef int zincrby(Context c, Arguments arguments) except -1:
    return add(c, arguments, INCR)


cdef int copy_member(Context c, Collection zset, Key member) except -1:
    """Copy a member that a script is about to remove, and may return."""
    cdef Py_ssize_t start = c.reply.length
    cdef double score = 0
    if seek_member(zset, member, &score).found:
        c.reply.string(member)
        c.reply.number(score)
        copy_popped(c, zset, UNDO_ZADD, start)
        c.reply.length = start
    return 0


cdef int zrem(Context c, Arguments arguments) except -1:
    cdef Collection zset = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    cdef Py_ssize_t i, removed = 0
    if zset is None:
        return c.reply.integer(0)
    for i in range(2, arguments.count):
        c.workspace.spend(1)
        if c.popped is not None:
            copy_member(c, zset, arguments.at(i))
        removed += remove_member(zset, arguments.at(i))
    if removed:
        c.notify(zset.key, EVENT_ZREM)
        zset.save()
    return c.reply.integer(removed)


# -- reading -----------------------------------------------------------------------------------------------------------

cdef int zcard(Context c, Arguments arguments) except -1:
    cdef Collection zset = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    return c.reply.integer(0 if zset is None else zset.items.count)


cdef int zscore(Context c, Arguments arguments) except -1:
    cdef double score = 0
    return c.reply.number(score) if read_score(c, arguments.at(1), arguments.at(2), &score) else c.reply.null()


cdef int zmscore(Context c, Arguments arguments) except -1:
    cdef Collection zset = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    cdef double score = 0
    cdef Py_ssize_t i
    c.reply.array(arguments.count - 2)
    for i in range(2, arguments.count):
        if zset is not None and seek_member(zset, arguments.at(i), &score).found:
            c.reply.number(score)
        else:
            c.reply.null()
    return 0


cdef int rank(Context c, Arguments arguments, bint reverse) except -1:
    cdef bint with_score = arguments.count > 3
    if arguments.count > 4:
        raise wrong_arity(c.command.name)
    if with_score and not is_option(arguments.at(3), b"withscore"):
        raise ReplyError(SYNTAX)
    cdef Collection zset = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    cdef double score = 0
    if zset is None or not seek_member(zset, arguments.at(2), &score).found:
        return c.reply.null_array() if with_score else c.reply.null()
    cdef Py_ssize_t position = zset.items.lower_bound(encode_score(score) + arguments[2])
    if with_score:
        c.reply.array(2)
    c.reply.integer(zset.items.count - 1 - position if reverse else position)
    return c.reply.number(score) if with_score else 0


cdef int zrank(Context c, Arguments arguments) except -1:
    return rank(c, arguments, False)


cdef int zrevrank(Context c, Arguments arguments) except -1:
    return rank(c, arguments, True)


cdef int64_t to_sample_size(Arguments arguments) except? -1:
    """Parse `count [WITHSCORES]`."""
    cdef int64_t count = to_signed_count(arguments.at(2))
    if arguments.count > 4 or arguments.count == 4 and not is_option(arguments.at(3), b"withscores"):
        raise ReplyError(SYNTAX)
    if arguments.count == 4 and max(count, -count) > INT64_MAX // 2:
        raise ReplyError(b"ERR value is out of range")
    return count


cdef int zrandmember(Context c, Arguments arguments) except -1:
    cdef bint has_count = arguments.count > 2
    cdef int64_t count = to_sample_size(arguments) if has_count else 1
    cdef Collection zset = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    cdef Layout layout = layout_for(c, arguments.count == 4)
    cdef Node path
    if zset is None:
        return c.reply.array(0) if has_count else c.reply.null()
    positions = random_positions(c, zset.items.count, count)
    if has_count:
        write_header(c, len(positions), layout)
    for position in positions:
        path = zset.items.seek_at(position)
        write_entry(c, zset.items.key(path), layout)
    return 0


cdef int zscan(Context c, Arguments arguments) except -1:
    cdef uint64_t cursor = to_cursor(arguments[2])
    cdef Collection zset = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    cdef list found = scan_page(c, None if zset is None else read_index(zset), arguments, &cursor)
    cdef list entries = list(zip(found[1::2], found[::2]))
    cdef bytes score, member
    if entries and zset.items.count <= MAX_LISTPACK_MEMBERS:
        entries.sort()
    begin_scan_reply(c, cursor, len(found))
    for score, member in entries:
        c.workspace.spend(2)
        c.reply.bulk(member)
        c.reply.bulk(format_double(decode_score(score)))
    return 0


# -- popping -----------------------------------------------------------------------------------------------------------

cdef int pop_members(Context c, Collection zset, Py_ssize_t count, bint highest, Layout layout) except -1:
    """Remove at least one member from an end, and write them without a header."""
    cdef Py_ssize_t start = zset.items.count - count if highest else 0, reply_start = c.reply.length
    cdef Node path
    cdef Key entry
    if count == 1:                  # the usual case reads its entry only once
        path = zset.items.seek_at(start)
        entry = zset.items.key(path)
        write_entry(c, entry, layout)
        unindex(zset, skip(entry, SCORE_BYTES))
        zset.items.delete(path)
    else:
        write_range(c, zset, start, start + count, highest, layout)
        remove_range(zset, start, start + count)
    copy_popped(c, zset, UNDO_ZADD, reply_start)
    c.notify(zset.key, EVENT_ZPOPMAX if highest else EVENT_ZPOPMIN)
    return zset.save()


cdef int pop(Context c, Arguments arguments, bint highest) except -1:
    cdef int64_t count = 1
    cdef Layout layout = FLAT
    cdef Collection zset
    if arguments.count > 3:
        raise ReplyError(SYNTAX)
    if arguments.count == 3:
        count, layout = to_count(arguments.at(2)), layout_for(c, True)
    zset = open_collection(c, arguments.at(1), KeyType.TYPE_SORTED_SET)
    count = 0 if zset is None else min(count, zset.items.count)
    write_header(c, count, layout)
    return pop_members(c, zset, count, highest, layout) if count else 0


cdef int zpopmin(Context c, Arguments arguments) except -1:
    return pop(c, arguments, False)


cdef int zpopmax(Context c, Arguments arguments) except -1:
    return pop(c, arguments, True)


cdef int blocking_pop(Context c, Arguments arguments, bint highest) except -1:
    cdef int64_t timeout_ms = timeout_of(c, arguments)
    cdef Keys keys = Keys(1, arguments.count - 1)
    cdef Collection zset = open_first(c, arguments, keys, KeyType.TYPE_SORTED_SET)
    if zset is None:
        return block_pop(c, arguments, keys, KeyType.TYPE_SORTED_SET, timeout_ms)
    c.reply.array(3)
    c.reply.string(zset.key)
    return pop_members(c, zset, 1, highest, FLAT)


cdef int bzpopmin(Context c, Arguments arguments) except -1:
    return blocking_pop(c, arguments, False)


cdef int bzpopmax(Context c, Arguments arguments) except -1:
    return blocking_pop(c, arguments, True)


cdef int multi_pop(Context c, Arguments arguments, bint blocking) except -1:
    cdef Py_ssize_t first = 2 + blocking, end
    cdef int64_t key_count = to_positive(arguments.at(first - 1), b"ERR numkeys should be greater than 0")
    cdef int64_t count = 1, timeout_ms
    cdef bint highest
    cdef Collection zset
    if key_count >= arguments.count - first:
        raise ReplyError(SYNTAX)
    end = first + key_count
    highest = is_option(arguments.at(end), b"max")
    if not highest and not is_option(arguments.at(end), b"min"):
        raise ReplyError(SYNTAX)
    if arguments.count > end + 2 and is_option(arguments.at(end + 1), b"count"):
        count = to_positive(arguments.at(end + 2), b"ERR count should be greater than 0")
        end += 2
    if arguments.count > end + 1:
        raise ReplyError(SYNTAX)
    timeout_ms = timeout_of(c, arguments)
    cdef Keys keys = Keys(first, first + key_count)
    zset = open_first(c, arguments, keys, KeyType.TYPE_SORTED_SET)
    if zset is None:
        return block_pop(c, arguments, keys, KeyType.TYPE_SORTED_SET, timeout_ms)
    count = min(count, zset.items.count)
    c.reply.array(2)
    c.reply.string(zset.key)
    c.reply.array(count)
    return pop_members(c, zset, count, highest, PAIRS)


cdef int zmpop(Context c, Arguments arguments) except -1:
    return multi_pop(c, arguments, False)


cdef int bzmpop(Context c, Arguments arguments) except -1:
    return multi_pop(c, arguments, True)


cdef CommandGroup commands = CommandGroup("sorted-set")
commands.add(
    zadd, -4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="denyoom fast"),
    "ZADD key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...].")
commands.add(
    zincrby, 4, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom fast"),
    "ZINCRBY key increment member.")
commands.add(
    zrem, -3, WRITES | WRITE_ONLY | REMOVES_MEMBERS, Spec(ONE_KEY, "RW delete", flags="fast"),
    "ZREM key member [member ...].")
commands.add(zcard, 2, 0, Spec(ONE_KEY, "RO", flags="fast"), "ZCARD key.")
commands.add(zscore, 3, 0, Spec(ONE_KEY, "RO access", flags="fast"), "ZSCORE key member.")
commands.add(zmscore, -3, 0, Spec(ONE_KEY, "RO access", flags="fast"), "ZMSCORE key member [member ...].")
commands.add(zrank, -3, 0, Spec(ONE_KEY, "RO access", flags="fast"), "ZRANK key member [WITHSCORE].")
commands.add(zrevrank, -3, 0, Spec(ONE_KEY, "RO access", flags="fast"), "ZREVRANK key member [WITHSCORE].")
commands.add(
    zrandmember, -2, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output"),
    "ZRANDMEMBER key [count [WITHSCORES]].")
commands.add(
    zscan, -3, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output"),
    "ZSCAN key cursor [MATCH pattern] [COUNT count].")
commands.add(
    zpopmin, -2, WRITES | POPS_MEMBERS, Spec(ONE_KEY, "RW access delete", flags="fast"),
    "ZPOPMIN key [count].")
commands.add(
    zpopmax, -2, WRITES | POPS_MEMBERS, Spec(ONE_KEY, "RW access delete", flags="fast"),
    "ZPOPMAX key [count].")
commands.add(
    zmpop, -4, WRITES | POPS_MEMBERS, Spec(CountedKeys(at=1), "RW access delete", flags=""),
    "ZMPOP numkeys key [key ...] MIN|MAX [COUNT count].")
commands.add(
    bzpopmin, -3, WRITES | POPS_MEMBERS, Spec(ALL_BUT_LAST, "RW access delete", flags="fast"),
    "BZPOPMIN key [key ...] timeout.", timeout_at=LAST)
commands.add(
    bzpopmax, -3, WRITES | POPS_MEMBERS, Spec(ALL_BUT_LAST, "RW access delete", flags="fast"),
    "BZPOPMAX key [key ...] timeout.", timeout_at=LAST)
commands.add(
    bzmpop, -5, WRITES | POPS_MEMBERS, Spec(CountedKeys(at=2), "RW access delete", flags=""),
    "BZMPOP timeout numkeys key [key ...] MIN|MAX [COUNT count].", timeout_at=1)
