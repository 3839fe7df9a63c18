"""Unions, intersections and differences of sorted sets. A set counts as a sorted set whose scores are all 1."""

cimport cython
from libc.math cimport isnan
from libc.stdint cimport int64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport (
    Collection, HASH_BYTES, create_collection, decode_score, encode_score, open_collection,
)
from fastkv._core.redis.collections.member_index cimport has_index, read_index
from fastkv._core.redis.collections.tree cimport Tree, root_of
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.sorted_sets cimport (
    BATCH_ENTRIES, Layout, MEMBERS, PAIRS, append_entry, layout_for, save_result, write_header,
)
from fastkv._core.redis.context cimport Context, WRITES
from fastkv._core.redis.helpers.arguments cimport to_count, to_double, to_integer
from fastkv._core.redis.helpers.sorting cimport count_row, sort_rows
from fastkv._core.redis.encoding.slices cimport borrow, is_option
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


@cython.final
cdef class Source:
    """An input key. Sets and sorted sets both have a tree by hashed member, so members stay hashed until the end."""

    cdef Tree members               # None for a missing key
    cdef Py_ssize_t count
    cdef double weight

    cdef list read_batch(self, Py_ssize_t start):
        return self.members.items(start, min(start + BATCH_ENTRIES, self.count))

    cdef bytes find(self, bytes name):
        return self.members.get(name) if self.count else None

    cdef double weigh(self, bytes value) noexcept:
        """Return the weighted score for a value of the tree. It is NaN for infinity times zero."""
        return self.weight * decode_score(value) if value else self.weight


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
            count_row(c.workspace, held_bytes, root_of(zset.items).nbytes + HASH_BYTES * zset.items.count)
    source.count = source.members.count
    return source


@cython.final
cdef class Query:
    """The inputs and options of a command."""

    cdef list sources
    cdef Aggregate aggregate
    cdef bint with_scores
    cdef int64_t limit              # 0 is unlimited
    cdef Py_ssize_t result_bytes

    cdef double combine(self, double total, double score) noexcept:
        if self.aggregate == SUM:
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
    raise ReplyError(SYNTAX)


cdef Query parse_query(Context c, Arguments arguments, Py_ssize_t at, int accepted):
    """Parse the arguments from `numkeys`, which is `arguments[at]`."""
    cdef Query query = Query.__new__(Query)
    cdef int64_t key_count = to_integer(arguments.at(at))
    cdef Py_ssize_t remaining
    cdef Source source
    if key_count < 1:
        raise ReplyError(b"ERR at least 1 input key is needed for '%b' command" % arguments[0].lower())
    if key_count >= arguments.count - at:
        raise ReplyError(SYNTAX)
    query.sources = [open_source(c, borrow(key), &query.result_bytes) for key in arguments[at + 1:at + 1 + key_count]]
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
    return query


cdef list smallest_first(Context c, list sources):
    """Order the sources as Redis does. The order decides how a sum is rounded."""
    cdef Py_ssize_t i
    cdef list rows = [((<Source>sources[i]).count, i) for i in range(len(sources))]
    return [sources[i] for _, i in sort_rows(c.workspace, rows)]


# -- the operations, which return scores by hashed member --------------------------------------------------------------

cdef dict unite(Context c, Query query, list sources):
    cdef dict result = {}
    cdef Source source
    cdef Py_ssize_t start, i
    cdef list batch
    cdef double score
    for source in sources:
        for start in range(0, source.count, BATCH_ENTRIES):
            batch = source.read_batch(start)
            c.workspace.spend(len(batch))
            for i in range(0, len(batch), 2):
                score, total = zero_if_nan(source.weigh(batch[i + 1])), result.get(batch[i])
                if total is None:
                    count_row(c.workspace, &query.result_bytes, len(batch[i]))
                result[batch[i]] = score if total is None else query.combine(total, score)
    return result


cdef dict union_of(Context c, Query query):
    return unite(c, query, smallest_first(c, query.sources))


cdef dict intersection_of(Context c, Query query):
    cdef dict result = {}
    cdef list others = smallest_first(c, query.sources), batch
    cdef Source smallest = others.pop(0), source
    cdef Py_ssize_t start, i
    cdef bytes value
    cdef double score
    for start in range(0, smallest.count, BATCH_ENTRIES):
        batch = smallest.read_batch(start)
        c.workspace.spend(len(batch))
        for i in range(0, len(batch), 2):
            score = zero_if_nan(smallest.weigh(batch[i + 1]))
            for source in others:
                value = source.find(batch[i])
                if value is None:
                    break
                score = query.combine(score, source.weigh(value))
            else:
                count_row(c.workspace, &query.result_bytes, len(batch[i]))
                result[batch[i]] = score
                if len(result) == query.limit:
                    return result
    return result


cdef dict difference_of(Context c, Query query):
    cdef dict result = unite(c, query, query.sources[:1])
    cdef Source source
    cdef Py_ssize_t start
    for source in query.sources[1:]:
        if source.count < len(result):
            for start in range(0, source.count, BATCH_ENTRIES):
                c.workspace.spend(BATCH_ENTRIES)
                for name in source.read_batch(start)[::2]:
                    result.pop(name, None)
        else:
            for name in list(result):
                if source.find(name) is not None:
                    del result[name]
    return result


# -- results -----------------------------------------------------------------------------------------------------------

cdef list in_order(Context c, dict result):
    """Return a result as sorted pairs of score and member, and empty it."""
    cdef list rows = []
    cdef bytes name
    while result:
        c.workspace.spend(2)
        name, score = result.popitem()
        rows.append((score, name[HASH_BYTES:]))
    return sort_rows(c.workspace, rows)


cdef int write_result(Context c, dict result, bint with_scores) except -1:
    cdef Layout layout = layout_for(c, with_scores)
    write_header(c, len(result), layout)
    for score, member in in_order(c, result):
        c.workspace.spend(2)
        if layout == PAIRS:
            c.reply.array(2)
        c.reply.bulk(member)
        if layout != MEMBERS:
            c.reply.number(score)
    return 0


cdef int store_result(Context c, dict result, Key key, int event) except -1:
    cdef Collection zset = create_collection(c, key, KeyType.TYPE_SORTED_SET)
    for score, member in in_order(c, result):
        append_entry(zset, encode_score(score) + member)
    return save_result(c, zset, event)


cdef int zunion(Context c, Arguments arguments) except -1:
    cdef Query query = parse_query(c, arguments, 1, WEIGHTED | WITH_SCORES)
    return write_result(c, union_of(c, query), query.with_scores)


cdef int zinter(Context c, Arguments arguments) except -1:
    cdef Query query = parse_query(c, arguments, 1, WEIGHTED | WITH_SCORES)
    return write_result(c, intersection_of(c, query), query.with_scores)


cdef int zdiff(Context c, Arguments arguments) except -1:
    cdef Query query = parse_query(c, arguments, 1, WITH_SCORES)
    return write_result(c, difference_of(c, query), query.with_scores)


cdef int zintercard(Context c, Arguments arguments) except -1:
    return c.reply.integer(len(intersection_of(c, parse_query(c, arguments, 1, LIMITED))))


cdef int zunionstore(Context c, Arguments arguments) except -1:
    return store_result(c, union_of(c, parse_query(c, arguments, 2, WEIGHTED)), arguments.at(1), EVENT_ZUNIONSTORE)


cdef int zinterstore(Context c, Arguments arguments) except -1:
    members = intersection_of(c, parse_query(c, arguments, 2, WEIGHTED))
    return store_result(c, members, arguments.at(1), EVENT_ZINTERSTORE)


cdef int zdiffstore(Context c, Arguments arguments) except -1:
    return store_result(c, difference_of(c, parse_query(c, arguments, 2, 0)), arguments.at(1), EVENT_ZDIFFSTORE)


cdef str WEIGHTED_KEYS = "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX]"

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
