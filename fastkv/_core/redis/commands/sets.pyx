"""Set commands."""

cimport cython
from libc.stdint cimport int64_t, uint64_t

from fastkv._core.codes cimport KeyType
from fastkv._core.decimal cimport read_strict_decimal
from fastkv._core.internal_key cimport Key, key_bytes
from fastkv._core.limits cimport Limit
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.collections.collection cimport (
    Collection, HASH_BYTES, create_collection, hashed, open_collection, open_or_create, read_hashed, with_hash,
)
from fastkv._core.redis.collections.tree cimport Tree, TreeCursor, visit_all
from fastkv._core.redis.collections.tree_merge cimport PATH_BYTES, TreeMerge, merge_trees
from fastkv._core.redis.collections.tree_node cimport Node
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.context cimport Context, POPS_AT_RANDOM, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport to_count, to_cursor, to_integer
from fastkv._core.redis.helpers.hashed_items cimport delete_names, write_name, write_names
from fastkv._core.redis.helpers.pops cimport UNDO_SADD, copy_popped
from fastkv._core.redis.helpers.sampling cimport begin_scan_reply, random_positions, scan_page, to_signed_count
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, empty, is_option
from fastkv._core.state.changes.key_events cimport (
    EVENT_DEL, EVENT_SADD, EVENT_SDIFFSTORE, EVENT_SINTERSTORE, EVENT_SPOP, EVENT_SREM, EVENT_SUNIONSTORE,
)

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.declarations.key_specs import ALL_KEYS, ONE_KEY, TWO_KEYS, CountedKeys

cdef enum:
    MAX_INTSET_MEMBERS = 512        # Redis returns a set of up to this many integers in ascending order


cdef inline Tree read_set(Context c, Key key):
    cdef Collection found = open_collection(c, key, KeyType.TYPE_SET)
    return None if found is None else found.items


cdef inline Py_ssize_t size_of(Tree members) noexcept:
    return 0 if members is None else members.count


cdef inline bint contains(Context c, Tree members, Key member) except -1:
    return members is not None and members.seek(with_hash(c, member)).found


cdef bint add_integer(dict integers, Key key) except -1:
    """Add a hashed member to `integers` under its number. Return False if Redis could not keep it in an intset."""
    cdef int64_t number = 0
    if len(integers) == MAX_INTSET_MEMBERS or key.nbytes <= HASH_BYTES:
        return False
    if not read_strict_decimal(key.at + HASH_BYTES, key.nbytes - HASH_BYTES, &number):
        return False
    integers[number] = key_bytes(key)
    return True


cdef dict read_intset(Tree members):
    """Return the hashed members by number if Redis would keep them in an intset, or else None."""
    if not 0 < size_of(members) <= MAX_INTSET_MEMBERS:
        return None
    cdef TreeCursor cursor = visit_all(members)
    cdef dict integers = {}
    while cursor.advance():
        if not add_integer(integers, cursor.key()):
            return None
    return integers


cdef int write_integers(Context c, dict integers) except -1:
    cdef bytes key
    c.workspace.spend(2 * len(integers))
    for number in sorted(integers):
        key = integers[number]
        write_name(c, borrow(key))
    return 0


cdef int write_members(Context c, Tree members) except -1:
    cdef dict integers = read_intset(members)
    return write_names(c, members) if integers is None else write_integers(c, integers)


# -- writing -----------------------------------------------------------------------------------------------------------

cdef int sadd(Context c, Arguments arguments) except -1:
    cdef Collection target = open_or_create(c, arguments.at(1), KeyType.TYPE_SET)
    cdef Py_ssize_t i, added = 0
    cdef Key member
    for i in range(2, arguments.count):
        c.check_length(arguments.at(i).nbytes)
        member = with_hash(c, arguments.at(i))
        added += target.items.set(target.items.seek(member), member, empty())
    if added:
        c.notify(target.key, EVENT_SADD)
        target.save()
    return c.reply.integer(added)


cdef int srem(Context c, Arguments arguments) except -1:
    return delete_names(c, arguments, KeyType.TYPE_SET, EVENT_SREM)


cdef int smove(Context c, Arguments arguments) except -1:
    cdef Collection target, source = open_collection(c, arguments.at(1), KeyType.TYPE_SET)
    cdef bytes key = hashed(arguments[3])
    if source is None:
        return c.reply.integer(0)
    if are_equal(source.key, arguments.at(2)):
        return c.reply.integer(contains(c, source.items, arguments.at(3)))
    c.access = KeyAccess.WRITES     # the reply reveals nothing of the destination
    target = open_or_create(c, arguments.at(2), KeyType.TYPE_SET)
    if source.items.pop(key) is None:
        return c.reply.integer(0)
    c.notify(source.key, EVENT_SREM)
    source.save()
    if target.items.put(key, b"") is None:
        c.notify(target.key, EVENT_SADD)
        target.save()
    return c.reply.integer(1)


cdef int spop(Context c, Arguments arguments) except -1:
    cdef Collection source
    cdef Py_ssize_t _, start = c.reply.length
    cdef Node path
    cdef int64_t count
    if arguments.count > 3:
        raise ReplyError(SYNTAX)
    count = to_count(arguments.at(2)) if arguments.count == 3 else 1
    source = open_collection(c, arguments.at(1), KeyType.TYPE_SET)
    if source is None or not count:
        return c.reply.set(0) if arguments.count == 3 else c.reply.null()
    if arguments.count == 3:
        c.reply.set(min(count, source.items.count))
    c.notify(source.key, EVENT_SPOP)
    if count >= source.items.count:
        write_members(c, source.items)
        copy_popped(c, source, UNDO_SADD, start)
        c.workspace.vacate(c.writable(source.key), 0)       # `delete` would also drop the copies of earlier pops
        c.detach(source.key)
        return c.notify(source.key, EVENT_DEL)
    for _ in range(count):
        path = source.items.seek_at(<Py_ssize_t>(c.random() % <uint64_t>source.items.count))
        write_name(c, source.items.key(path))
        source.items.delete(path)
    copy_popped(c, source, UNDO_SADD, start)
    return source.save()


# -- reading -----------------------------------------------------------------------------------------------------------

cdef int scard(Context c, Arguments arguments) except -1:
    return c.reply.integer(size_of(read_set(c, arguments.at(1))))


cdef int sismember(Context c, Arguments arguments) except -1:
    value = c.inspect_typed(arguments.at(1), KeyType.TYPE_SET)
    return c.reply.integer(read_hashed(c, arguments.at(1), value, 0, arguments.at(2)).at != NULL)


cdef int smismember(Context c, Arguments arguments) except -1:
    cdef Tree members = read_set(c, arguments.at(1))
    cdef Py_ssize_t i
    c.reply.array(arguments.count - 2)
    for i in range(2, arguments.count):
        c.reply.integer(contains(c, members, arguments.at(i)))
    return 0


cdef int smembers(Context c, Arguments arguments) except -1:
    cdef Tree members = read_set(c, arguments.at(1))
    c.reply.set(size_of(members))
    return 0 if members is None else write_members(c, members)


cdef int srandmember(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t position
    cdef int64_t count
    cdef Tree members
    cdef Node path
    if arguments.count > 3:
        raise ReplyError(SYNTAX)
    count = to_signed_count(arguments.at(2)) if arguments.count == 3 else 1
    members = read_set(c, arguments.at(1))
    positions = random_positions(c, size_of(members), count)
    if arguments.count == 3:
        c.reply.array(len(positions))
    elif members is None:
        c.reply.null()
    if positions and count >= members.count:
        return write_members(c, members)
    for position in positions:
        path = members.seek_at(position)
        write_name(c, members.key(path))
    return 0


cdef int sscan(Context c, Arguments arguments) except -1:
    cdef uint64_t cursor = to_cursor(arguments[2])
    cdef Tree members = read_set(c, arguments.at(1))
    if read_intset(members) is None:
        found = scan_page(c, members, arguments, &cursor)[::2]
    else:
        found = sorted(scan_page(c, members, arguments, &cursor, MAX_INTSET_MEMBERS)[::2], key=int)
    begin_scan_reply(c, cursor, len(found))
    return c.reply.bulks(found)


# -- intersection, union and difference --------------------------------------------------------------------------------

@cython.final
cdef class Result:
    """Receives the hashed members of an operation in the order of a tree: for a reply, a new set, or to count them."""

    cdef Context c
    cdef bint is_reply
    cdef dict integers              # the members of a reply while they could be an intset; otherwise None
    cdef Tree stored                # for a new set
    cdef int64_t count
    cdef int64_t limit              # an operation stops at this `count`, unless it is 0

    def __cinit__(self, Context c):
        self.c = c

    cdef int add(self, Key key) except -1:
        self.count += 1
        if self.stored is not None:
            self.stored.append(key, empty())
        elif self.is_reply:
            write_name(self.c, key)
            if self.integers is not None and not add_integer(self.integers, key):
                self.integers = None
        return 0


# `sets` has a Tree for each key, or None if the key is missing.
ctypedef int (*Operation)(list sets, Result result) except -1


cdef int select(Tree members, list others, bint in_others, Result result) except -1:
    """Add the members that are in all of the other sets, or in none of them."""
    if members is None:
        return 0
    cdef TreeCursor other, cursor = visit_all(members)
    cdef list cursors = [visit_all(each) for each in others if each is not None]
    cdef Key key
    while (not result.limit or result.count < result.limit) and cursor.advance():
        key = result.c.join(cursor.key(), empty())      # the other cursors use the workspace
        for other in cursors:
            if other.skip_to(key) != in_others:
                break
        else:
            result.add(key)
    return 0


cdef int intersection(list sets, Result result) except -1:
    cdef Py_ssize_t i, smallest = 0
    for i in range(len(sets)):
        if size_of(sets[i]) < size_of(sets[smallest]):
            smallest = i
    return select(sets[smallest], sets[:smallest] + sets[smallest + 1:], True, result)


cdef int union_(list sets, Result result) except -1:
    cdef TreeMerge merge = merge_trees(sets)
    while merge.advance():
        if not merge.is_repeated:
            result.add(merge.key)
    return 0


cdef int difference(list sets, Result result) except -1:
    return select(sets[0], sets[1:], False, result)


cdef list read_sets(Context c, list keys):
    cdef list sets = [read_set(c, borrow(key)) for key in keys]
    cdef Py_ssize_t held_bytes = 0
    cdef Tree members
    for members in sets:
        held_bytes += PATH_BYTES if members is not None and members.store.collection else 0
    c.workspace.check(Limit.INTERMEDIATE_MEMORY, held_bytes)
    return sets


cdef int write_result(Context c, Arguments arguments, Operation operation) except -1:
    cdef Result result = Result(c)
    cdef Py_ssize_t end, start = c.reply.length
    result.is_reply, result.integers = True, {}
    operation(read_sets(c, arguments[1:]), result)
    if result.integers:
        c.reply.length = start
        write_integers(c, result.integers)
    end = c.reply.length
    c.reply.set(result.count)
    return c.reply.move_header(start, end)


cdef int store_result(Context c, Arguments arguments, Operation operation, int event) except -1:
    cdef list sets = read_sets(c, arguments[2:])
    cdef Result result = Result(c)
    cdef Collection target
    c.access = KeyAccess.WRITES     # the reply reveals nothing of the destination
    target = create_collection(c, arguments.at(1), KeyType.TYPE_SET)
    result.stored = target.items
    operation(sets, result)
    if result.count:
        c.notify(target.key, event)
    target.save()
    return c.reply.integer(target.items.count)


cdef int sinter(Context c, Arguments arguments) except -1:
    return write_result(c, arguments, intersection)


cdef int sunion(Context c, Arguments arguments) except -1:
    return write_result(c, arguments, union_)


cdef int sdiff(Context c, Arguments arguments) except -1:
    return write_result(c, arguments, difference)


cdef int sinterstore(Context c, Arguments arguments) except -1:
    return store_result(c, arguments, intersection, EVENT_SINTERSTORE)


cdef int sunionstore(Context c, Arguments arguments) except -1:
    return store_result(c, arguments, union_, EVENT_SUNIONSTORE)


cdef int sdiffstore(Context c, Arguments arguments) except -1:
    return store_result(c, arguments, difference, EVENT_SDIFFSTORE)


cdef int sintercard(Context c, Arguments arguments) except -1:
    cdef bytes no_keys = b"ERR numkeys should be greater than 0"
    cdef int64_t key_count = to_integer(arguments.at(1), no_keys)
    cdef Result result = Result(c)
    cdef Py_ssize_t i
    if key_count < 1:
        raise ReplyError(no_keys)
    if key_count > arguments.count - 2:
        raise ReplyError(b"ERR Number of keys can't be greater than number of args")
    for i in range(2 + key_count, arguments.count, 2):
        if i + 1 == arguments.count or not is_option(arguments.at(i), b"limit"):
            raise ReplyError(SYNTAX)
        result.limit = to_count(arguments.at(i + 1), b"ERR LIMIT can't be negative")
    intersection(read_sets(c, arguments[2:2 + key_count]), result)
    return c.reply.integer(result.count)


cdef CommandGroup commands = CommandGroup("set")
commands.add(
    sadd, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW insert", flags="denyoom fast"),
    "SADD key member [member ...].")
commands.add(scard, 2, 0, Spec(ONE_KEY, "RO", flags="fast"), "SCARD key.")
commands.add(
    sdiff, -2, 0, Spec(ALL_KEYS, "RO access", flags="", tips="nondeterministic_output_order"),
    "SDIFF key [key ...].")
commands.add(
    sdiffstore, -3, WRITES, Spec(ALL_KEYS, "OW update", "RO access", flags="denyoom"),
    "SDIFFSTORE destination key [key ...].")
commands.add(
    sinter, -2, 0, Spec(ALL_KEYS, "RO access", flags="", tips="nondeterministic_output_order"),
    "SINTER key [key ...].")
commands.add(
    sintercard, -3, 0, Spec(CountedKeys(at=1), "RO access", flags=""),
    "SINTERCARD numkeys key [key ...] [LIMIT limit].")
commands.add(
    sinterstore, -3, WRITES, Spec(ALL_KEYS, "OW update", "RO access", flags="denyoom"),
    "SINTERSTORE destination key [key ...].")
commands.add(sismember, 3, 0, Spec(ONE_KEY, "RO", flags="fast"), "SISMEMBER key member.")
commands.add(
    smembers, 2, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output_order"),
    "SMEMBERS key.")
commands.add(smismember, -3, 0, Spec(ONE_KEY, "RO access", flags="fast"), "SMISMEMBER key member [member ...].")
commands.add(
    smove, 4, WRITES, Spec(TWO_KEYS, "RW access delete", "RW insert", flags="fast"),
    "SMOVE source destination member.")
commands.add(
    spop, -2, WRITES | POPS_AT_RANDOM, Spec(ONE_KEY, "RW access delete", flags="fast", tips="nondeterministic_output"),
    "SPOP key [count].")
commands.add(
    srandmember, -2, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output"),
    "SRANDMEMBER key [count].")
commands.add(srem, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW delete", flags="fast"), "SREM key member [member ...].")
commands.add(
    sscan, -3, 0, Spec(ONE_KEY, "RO access", flags="", tips="nondeterministic_output"),
    "SSCAN key cursor [MATCH pattern] [COUNT count].")
commands.add(
    sunion, -2, 0, Spec(ALL_KEYS, "RO access", flags="", tips="nondeterministic_output_order"),
    "SUNION key [key ...].")
commands.add(
    sunionstore, -3, WRITES, Spec(ALL_KEYS, "OW update", "RO access", flags="denyoom"),
    "SUNIONSTORE destination key [key ...].")
