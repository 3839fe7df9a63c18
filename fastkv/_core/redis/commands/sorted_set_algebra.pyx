"""Unions, intersections and differences of sorted sets. A set counts as a sorted set whose scores are all 1."""

cimport cython
from libc.math cimport isnan
from libc.stdint cimport int64_t, uint8_t

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key
from fastkv._core.limits cimport Limit
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport (
    Collection, HASH_BYTES, SCORE_BYTES, create_collection, decode_score, open_collection, store_score,
)
from fastkv._core.redis.collections.member_index cimport has_index, read_index
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, root_of, visit_all
from fastkv._core.redis.collections.tree_merge cimport PATH_BYTES, TreeMerge, merge_trees
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.sorted_sets cimport (
    Layout, MEMBERS, PAIRS, append_entry, layout_for, save_result, write_header,
)
from fastkv._core.redis.context cimport Context, WRITES
from fastkv._core.redis.helpers.arguments cimport to_count, to_double, to_integer
from fastkv._core.redis.helpers.sorting cimport Rows, new_rows
from fastkv._core.redis.encoding.slices cimport borrow, empty, is_option, skip
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport EVENT_ZDIFFSTORE, EVENT_ZINTERSTORE, EVENT_ZUNIONSTORE

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import CountedKeys

# The options that a command accepts.
cdef enum:
    WEIGHTED = 0x01                 # WEIGHTS and AGGREGATE
    WITH_SCORES = 0x02
    LIMITED = 0x04

cdef enum Aggregate:
    SUM
    MINIMUM
    MAXIMUM
    COUNT                           # a sum in which every score is 1


@cython.final
cdef class Source:
    """An input key. Sets and sorted sets both have a tree by hashed member, so members stay hashed until the end."""

    cdef Tree members               # None for a missing key
    cdef TreeCursor cursor          # likewise
    cdef Py_ssize_t count
    cdef double weight
    cdef bint ignores_scores

    cdef double weigh(self, TreeCursor cursor) except? -1:
        """Return the weighted score at a cursor. It is NaN for infinity times zero."""
        cdef Key value = cursor.value()
        return self.weight * decode_score(value.at) if value.nbytes and not self.ignores_scores else self.weight


cdef Source open_source(Context c, Key key, Py_ssize_t* held_bytes):
    cdef Collection zset
    cdef Source source = Source.__new__(Source)
    cdef Value value = c.inspect(key)
    source.weight = 1
    if value is None:
        return source
    if value.key_type == KeyType.TYPE_SET:
        source.members = open_collection(c, key, KeyType.TYPE_SET).items
    else:
        zset = open_collection(c, key, KeyType.TYPE_SORTED_SET)
        source.members = read_index(zset)
        if not has_index(zset):
            held_bytes[0] += root_of(zset.items).nbytes + HASH_BYTES * zset.items.count
    held_bytes[0] += PATH_BYTES if source.members.store.collection else 0
    c.workspace.check(Limit.INTERMEDIATE_MEMORY, held_bytes[0])
    source.count, source.cursor = source.members.count, visit_all(source.members)
    return source


@cython.final
cdef class Query:
    """The inputs and options of a command."""

    cdef list sources
    cdef Aggregate aggregate
    cdef bint with_scores
    cdef int64_t limit              # 0 is unlimited
    cdef Rows result                # its entries, and their scores with the sign of zero; None if they are only counted
    cdef int64_t count

    cdef int add(self, Key name, double score) except -1:
        cdef uint8_t[SCORE_BYTES] encoded
        self.count += 1
        return 0 if self.result is None else self.result.add(store_score(encoded, score), skip(name, HASH_BYTES), score)

    cdef double combine(self, double total, double score) noexcept:
        if self.aggregate in (SUM, COUNT):
            return zero_if_nan(total + score)
        return score if (score < total if self.aggregate == MINIMUM else score > total) else total


cdef inline double zero_if_nan(double score) noexcept:
    return 0 if isnan(score) else score


cdef int to_aggregate(Key text) except -1:
    if is_option(text, b"sum"):
        return SUM
    if is_option(text, b"min"):
        return MINIMUM
    if is_option(text, b"max"):
        return MAXIMUM
    if is_option(text, b"count"):
        return COUNT
    raise ReplyError(SYNTAX)


cdef Query parse_query(Context c, Arguments arguments, Py_ssize_t at, int accepted):
    """Parse the arguments from `numkeys`, which is `arguments[at]`."""
    cdef Query query = Query.__new__(Query)
    cdef int64_t key_count = to_integer(arguments.at(at))
    cdef Py_ssize_t remaining, held_bytes = 0
    cdef Source source
    if key_count < 1:
        raise ReplyError(b"ERR at least 1 input key is needed for '%b' command" % arguments[0].lower())
    if key_count >= arguments.count - at:
        raise ReplyError(SYNTAX)
    query.sources = [open_source(c, borrow(key), &held_bytes) for key in arguments[at + 1:at + 1 + key_count]]
    query.result = None if accepted & LIMITED else new_rows(c.workspace)
    at += 1 + key_count
    while at < arguments.count:
        remaining = arguments.count - at - 1
        if accepted & WEIGHTED and remaining >= key_count and is_option(arguments.at(at), b"weights"):
            for source in query.sources:
                at += 1
                c.workspace.spend(1)
                source.weight = to_double(arguments.at(at), b"ERR weight value is not a float")
        elif accepted & WEIGHTED and remaining and is_option(arguments.at(at), b"aggregate"):
            at += 1
            query.aggregate = <Aggregate>to_aggregate(arguments.at(at))
        elif accepted & LIMITED and remaining and is_option(arguments.at(at), b"limit"):
            at += 1
            query.limit = to_count(arguments.at(at), b"ERR LIMIT can't be negative")
        elif accepted & WITH_SCORES and is_option(arguments.at(at), b"withscores"):
            query.with_scores = True
        else:
            raise ReplyError(SYNTAX)
        at += 1
    for source in query.sources if query.aggregate == COUNT else ():
        source.ignores_scores = True
    return query


cdef list smallest_first(Context c, list sources):
    """Order the sources as Redis does. The order decides how a sum is rounded."""
    cdef Rows rows = new_rows(c.workspace)
    cdef uint8_t[SCORE_BYTES] encoded
    cdef Py_ssize_t i
    for i in range(len(sources)):
        rows.add(store_score(encoded, (<Source>sources[i]).count), empty(), i)
    rows.sort()
    return [sources[<Py_ssize_t>rows.row(i).number] for i in range(rows.count)]


# -- the operations, which fill the result of a query and return it ----------------------------------------------------

cdef Query union_of(Context c, Query query):
    cdef list sources = smallest_first(c, query.sources)
    cdef TreeMerge merge = merge_trees([(<Source>source).members for source in sources])
    cdef Key name = empty()
    cdef double score, total = 0
    while merge.advance():
        score = zero_if_nan((<Source>sources[merge.source]).weigh(merge.cursor))
        if merge.is_repeated:
            total = query.combine(total, score)
            continue
        if name.nbytes:
            query.add(name, total)
        name, total = c.join(merge.key, empty()), score
    if name.nbytes:
        query.add(name, total)
    return query


cdef Query intersection_of(Context c, Query query):
    cdef list others = smallest_first(c, query.sources)
    cdef Source smallest = others.pop(0), source
    cdef double score
    cdef Key name
    while smallest.count and (not query.limit or query.count < query.limit) and smallest.cursor.advance():
        name, score = c.join(smallest.cursor.key(), empty()), zero_if_nan(smallest.weigh(smallest.cursor))
        for source in others:
            if not source.cursor.skip_to(name):
                break
            score = query.combine(score, source.weigh(source.cursor))
        else:
            query.add(name, score)
    return query


cdef Query difference_of(Context c, Query query):
    cdef Source source, first = query.sources[0]
    cdef list others = [source for source in query.sources[1:] if source.count]
    cdef Key name
    while first.count and first.cursor.advance():
        name = c.join(first.cursor.key(), empty())
        for source in others:
            if source.cursor.skip_to(name):
                break
        else:
            query.add(name, first.weigh(first.cursor))
    return query


# -- results -----------------------------------------------------------------------------------------------------------

cdef int write_result(Context c, Query query) except -1:
    cdef Layout layout = layout_for(c, query.with_scores)
    cdef Py_ssize_t i
    query.result.sort()
    write_header(c, query.count, layout)
    for i in range(query.count):
        c.workspace.spend(1)
        if layout == PAIRS:
            c.reply.array(2)
        c.reply.string(skip(query.result.text(i), SCORE_BYTES))
        if layout != MEMBERS:
            c.reply.number(query.result.row(i).number)
    return 0


cdef int store_result(Context c, Query query, Key key, int event) except -1:
    cdef Collection zset = create_collection(c, key, KeyType.TYPE_SORTED_SET)
    cdef Py_ssize_t i
    query.result.sort()
    for i in range(query.count):
        append_entry(zset, query.result.text(i))
    return save_result(c, zset, event)


cdef int zunion(Context c, Arguments arguments) except -1:
    return write_result(c, union_of(c, parse_query(c, arguments, 1, WEIGHTED | WITH_SCORES)))


cdef int zinter(Context c, Arguments arguments) except -1:
    return write_result(c, intersection_of(c, parse_query(c, arguments, 1, WEIGHTED | WITH_SCORES)))


cdef int zdiff(Context c, Arguments arguments) except -1:
    return write_result(c, difference_of(c, parse_query(c, arguments, 1, WITH_SCORES)))


cdef int zintercard(Context c, Arguments arguments) except -1:
    return c.reply.integer(intersection_of(c, parse_query(c, arguments, 1, LIMITED)).count)


cdef int zunionstore(Context c, Arguments arguments) except -1:
    return store_result(c, union_of(c, parse_query(c, arguments, 2, WEIGHTED)), arguments.at(1), EVENT_ZUNIONSTORE)


cdef int zinterstore(Context c, Arguments arguments) except -1:
    cdef Query query = intersection_of(c, parse_query(c, arguments, 2, WEIGHTED))
    return store_result(c, query, arguments.at(1), EVENT_ZINTERSTORE)


cdef int zdiffstore(Context c, Arguments arguments) except -1:
    return store_result(c, difference_of(c, parse_query(c, arguments, 2, 0)), arguments.at(1), EVENT_ZDIFFSTORE)


cdef str WEIGHTED_KEYS = "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX|COUNT]"

cdef CommandGroup commands = CommandGroup("sorted-set")
commands.add(zunion, -3, 0, Spec(CountedKeys(at=1), "RO access", flags=""), f"ZUNION {WEIGHTED_KEYS} [WITHSCORES].")
commands.add(zinter, -3, 0, Spec(CountedKeys(at=1), "RO access", flags=""), f"ZINTER {WEIGHTED_KEYS} [WITHSCORES].")
commands.add(zdiff, -3, 0, Spec(CountedKeys(at=1), "RO access", flags=""), "ZDIFF numkeys key [key ...] [WITHSCORES].")
commands.add(
    zintercard, -3, 0, Spec(CountedKeys(at=1), "RO access", flags=""),
    "ZINTERCARD numkeys key [key ...] [LIMIT limit].")
commands.add(
    zunionstore, -4, WRITES, Spec(CountedKeys(1, 1, 1, at=2), "OW update", "RO access", flags="denyoom"),
    f"ZUNIONSTORE destination {WEIGHTED_KEYS}.")
commands.add(
    zinterstore, -4, WRITES, Spec(CountedKeys(1, 1, 1, at=2), "OW update", "RO access", flags="denyoom"),
    f"ZINTERSTORE destination {WEIGHTED_KEYS}.")
commands.add(
    zdiffstore, -4, WRITES, Spec(CountedKeys(1, 1, 1, at=2), "OW update", "RO access", flags="denyoom"),
    "ZDIFFSTORE destination numkeys key [key ...].")
