"""String commands: GET, SET and their variants, substrings, and the INCR family."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT32_MAX, INT64_MAX, INT64_MIN, int64_t, uint64_t, uint8_t
from libc.string cimport memcpy, memset

from fastkv._core.codes cimport KeyType
from fastkv._core.decimal cimport write_decimal
from fastkv._core.internal_key cimport Key, key_bytes, to_internal
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.expiry cimport (
    ABSOLUTE, IN_MS, lease_until, make_persistent, set_deadline, to_deadline_ms,
)
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport format_long_double, to_integer, to_long_double, wrong_arity
from fastkv._core.redis.encoding.slices cimport are_equal, borrow, empty, is_option, nothing
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport (
    EVENT_APPEND, EVENT_DEL, EVENT_EXPIRE, EVENT_INCRBY, EVENT_INCRBYFLOAT, EVENT_SET, EVENT_SETRANGE,
)

from xxhash import xxh3_64_intdigest

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import SYNTAX, WRONG_TYPE, ReplyError
from fastkv._core.redis.declarations.key_specs import ALL_KEYS, ONE_KEY, CountedKeys, KeyRange

# The options of SET and its variants.
cdef enum:
    NX = 0x001
    XX = 0x002
    GET = 0x004
    KEEPTTL = 0x008
    PERSIST = 0x010
    EX = 0x020
    PX = 0x040
    EXAT = 0x080
    PXAT = 0x100
    IFEQ = 0x200
    IFNE = 0x400
    IFDEQ = 0x800
    IFDNE = 0x1000
    TIMED = EX | PX | EXAT | PXAT
    COMPARES = IFEQ | IFNE | IFDEQ | IFDNE

cdef enum:
    DIGEST_LENGTH = 16

cdef struct Options:
    int flags
    Key time                        # with TIMED
    Key operand                     # with COMPARES


cdef int update(Context c, Key key, Value old, Key data, int event) except -1:
    c.update(key, KeyType.TYPE_STRING, data, 0 if old is None else old.lease)
    return c.notify(key, event)


cdef Py_ssize_t open_string(Context c, Key key) except -2:
    cdef Value value = c.locate(key)
    if value is not None and value.key_type:
        raise ReplyError(WRONG_TYPE)
    return -1 if value is None else value.stored.nbytes


cdef Key read_part(Context c, Key key, Py_ssize_t offset, Py_ssize_t nbytes) except *:
    key = to_internal(c.db, key.at, key.nbytes, &c.key_buffer)
    cdef Value value = c.workspace.locate(key) if key.nbytes else None
    if value is None or offset >= value.stored.nbytes:
        return empty()
    return c.workspace.read_part(key, value, offset, min(nbytes, value.stored.nbytes - offset))


cdef int write_part(Context c, Key key, Py_ssize_t offset, Key data) except -1:
    key = c.writable(key)
    cdef Value value = c.workspace.locate(key)
    cdef Py_ssize_t old_length = 0 if value is None else value.stored.nbytes
    cdef Py_ssize_t new_length = max(old_length, offset + data.nbytes)
    cdef uint64_t lease = 0 if value is None else value.lease
    c.check_length(new_length)
    if c.workspace.should_edit(value, data.nbytes + max(0, offset - old_length)):
        return c.workspace.edit(key, value, offset, data, lease)
    cdef bytes copy = PyBytes_FromStringAndSize(NULL, new_length)
    if old_length:
        memcpy(<char*>copy, c.workspace.read_part(key, value, 0, old_length).at, old_length)
    memset(<char*>copy + old_length, 0, new_length - old_length)
    memcpy(<char*>copy + offset, data.at, data.nbytes)
    c.workspace.spend(new_length >> 8)
    return c.workspace.set(key, KeyType.TYPE_STRING, borrow(copy), lease, True)


cdef bint clamp_span(int64_t* start, int64_t* stop, int64_t length) noexcept:
    start[0] = max(start[0] + length, 0) if start[0] < 0 else start[0]
    stop[0] = min(max(stop[0] + length, 0) if stop[0] < 0 else stop[0], length - 1) + 1
    return start[0] < stop[0]


# -- options -----------------------------------------------------------------------------------------------------------

cdef int option_flag(Key option) noexcept:
    if option.nbytes == 2:
        if is_option(option, "nx"):
            return NX
        if is_option(option, "px"):
            return PX
        return EX if is_option(option, "ex") else XX if is_option(option, "xx") else 0
    if option.nbytes == 4:
        return (
            EXAT * is_option(option, "exat") | PXAT * is_option(option, "pxat")
            | IFEQ * is_option(option, "ifeq") | IFNE * is_option(option, "ifne"))
    if option.nbytes == 5:
        return IFDEQ if is_option(option, "ifdeq") else IFDNE if is_option(option, "ifdne") else 0
    if is_option(option, "get"):
        return GET
    return KEEPTTL if is_option(option, "keepttl") else PERSIST if is_option(option, "persist") else 0


cdef inline int parse_options(Arguments arguments, Py_ssize_t at, int allowed, Options* options) except -1:
    """Parse the options from position `at`."""
    cdef int flag, expiries
    options[0] = Options(0, nothing(), nothing())
    while at < arguments.count:
        flag = option_flag(arguments.at(at)) & allowed
        if flag & (TIMED | COMPARES):
            at += 1
        if not flag or at == arguments.count or (flag & COMPARES and options.flags & (NX | XX | COMPARES) & ~flag):
            raise ReplyError(SYNTAX)
        if flag & TIMED:
            options.time = arguments.at(at)
        elif flag & COMPARES:
            options.operand = arguments.at(at)
        options.flags |= flag
        at += 1
    expiries = options.flags & (TIMED | KEEPTTL | PERSIST)
    if expiries & (expiries - 1) or (options.flags & NX and options.flags & XX):
        raise ReplyError(SYNTAX)
    return 0


cdef inline int64_t deadline_in(Context c, const Options* options) except -1:
    """Return the deadline that the options give, or 0."""
    cdef int form = (IN_MS if options.flags & (PX | PXAT) else 0) | (ABSOLUTE if options.flags & (EXAT | PXAT) else 0)
    return to_deadline_ms(c, options.time, form) if options.flags & TIMED else 0


# -- comparisons -------------------------------------------------------------------------------------------------------

cdef bytes digest_of(Context c, Value value):
    cdef bytes data = key_bytes(value.stored)
    c.workspace.spend(len(data) >> 9)
    return b"%016x" % xxh3_64_intdigest(data)


cdef bint satisfies(Context c, Value value, int flags, Key operand) except -1:
    """Return whether a string, which has just been read, passes one of COMPARES. A missing one equals nothing."""
    cdef bint is_equal
    if value is None or flags & (IFEQ | IFNE):
        is_equal = value is not None and are_equal(value.stored, operand)
    elif operand.nbytes == DIGEST_LENGTH:
        is_equal = digest_of(c, value) == key_bytes(operand).lower()
    else:
        raise ReplyError(b"ERR must be exactly %d hexadecimal characters" % DIGEST_LENGTH)
    return is_equal if flags & (IFEQ | IFDEQ) else not is_equal


cdef int digest(Context c, Arguments arguments) except -1:
    cdef Value value = c.inspect_typed(arguments.at(1), KeyType.TYPE_STRING)
    return c.reply.bulk(None if value is None else digest_of(c, value))


cdef int delete_if(Context c, Key key, bint condition) except -1:
    if condition and c.delete(key):
        c.notify(key, EVENT_DEL)
        return c.reply.integer(1)
    return c.reply.integer(0)


cdef int delifeq(Context c, Arguments arguments) except -1:
    c.access = <int>KeyAccess.READS | <int>KeyAccess.WRITES
    cdef Value value = c.inspect_typed(arguments.at(1), KeyType.TYPE_STRING)
    return delete_if(c, arguments.at(1), satisfies(c, value, IFEQ, arguments.at(2)))


cdef int delex(Context c, Arguments arguments) except -1:
    if arguments.count == 2:
        return delete_if(c, arguments.at(1), True)
    if arguments.count != 4:
        raise wrong_arity(b"delex")
    c.access |= KeyAccess.READS     # a comparison reveals the value
    cdef Value value = c.inspect(arguments.at(1))
    cdef int flag = option_flag(arguments.at(2)) & COMPARES
    if value is None:
        return c.reply.integer(0)
    if value.key_type != KeyType.TYPE_STRING:
        raise ReplyError(b"ERR Key should be of string type if conditions are specified")
    if not flag:
        raise ReplyError(b"ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
    return delete_if(c, arguments.at(1), satisfies(c, value, flag, arguments.at(3)))


# -- whole values ------------------------------------------------------------------------------------------------------

cdef Value reply_with(Context c, Key key):
    """Reply with a string or null, and return it."""
    cdef Value value = c.inspect_typed(key, KeyType.TYPE_STRING)
    c.reply.string(nothing() if value is None else value.stored)
    return value


cdef inline int write(Context c, Key key, Key data, uint64_t lease) except -1:
    c.put(key, KeyType.TYPE_STRING, data, lease)
    return c.notify(key, EVENT_SET)


cdef int write_until(Context c, Key key, Key data, int64_t deadline_ms) except -1:
    if deadline_ms <= <int64_t>c.workspace.now_ms:
        return c.notify(key, EVENT_DEL) if c.delete(key) else 0
    write(c, key, data, lease_until(deadline_ms))
    return c.notify(key, EVENT_EXPIRE)


cdef inline int write_with(Context c, Key key, Key data, int flags, int64_t deadline_ms) except -1:
    """Write a string with the expiry that the options give."""
    if flags & TIMED:
        return write_until(c, key, data, deadline_ms)
    cdef Value old = c.inspect(key) if flags & KEEPTTL else None
    return write(c, key, data, 0 if old is None else old.lease)


cdef inline bint may_write(Context c, Key key, const Options* options) except -1:
    """Return whether a key meets the conditions among the options."""
    if options.flags & (NX | XX) and options.flags & (XX if c.locate(key) is None else NX):
        return False
    return not options.flags & COMPARES or satisfies(
        c, c.inspect_typed(key, KeyType.TYPE_STRING), options.flags, options.operand)


cdef int get(Context c, Arguments arguments) except -1:
    reply_with(c, arguments.at(1))
    return 0


cdef int store(Context c, Arguments arguments) except -1:
    cdef Key key = arguments.at(1)
    cdef Options options
    parse_options(arguments, 3, ~PERSIST, &options)
    cdef int64_t deadline_ms = deadline_in(c, &options)
    if options.flags & COMPARES:    # which reveals the value
        c.access |= KeyAccess.READS
    elif options.flags & GET:
        c.access = KeyAccess.READS
    if options.flags & GET:
        reply_with(c, key)
    if not may_write(c, key, &options):
        return 0 if options.flags & GET else c.reply.null()
    write_with(c, key, arguments.at(2), options.flags, deadline_ms)
    return 0 if options.flags & GET else c.reply.ok()


cdef int setnx(Context c, Arguments arguments) except -1:
    if c.locate(arguments.at(1)) is not None:
        return c.reply.integer(0)
    write(c, arguments.at(1), arguments.at(2), 0)
    return c.reply.integer(1)


cdef int setex(Context c, Arguments arguments) except -1:
    write_until(c, arguments.at(1), arguments.at(3), to_deadline_ms(c, arguments.at(2), 0))
    return c.reply.ok()


cdef int psetex(Context c, Arguments arguments) except -1:
    write_until(c, arguments.at(1), arguments.at(3), to_deadline_ms(c, arguments.at(2), IN_MS))
    return c.reply.ok()


cdef int getset(Context c, Arguments arguments) except -1:
    reply_with(c, arguments.at(1))
    return write(c, arguments.at(1), arguments.at(2), 0)


cdef int getdel(Context c, Arguments arguments) except -1:
    reply_with(c, arguments.at(1))
    return c.notify(arguments.at(1), EVENT_DEL) if c.delete(arguments.at(1)) else 0


cdef int getex(Context c, Arguments arguments) except -1:
    cdef Options options
    parse_options(arguments, 2, TIMED | PERSIST, &options)
    cdef Value value = reply_with(c, arguments.at(1))
    if value is not None and options.flags & TIMED:
        set_deadline(c, arguments.at(1), value, deadline_in(c, &options))
    elif value is not None and options.flags:
        make_persistent(c, arguments.at(1), value)
    return 0


# -- multiple keys -----------------------------------------------------------------------------------------------------

cdef int mget(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t i
    cdef Value value
    c.reply.array(arguments.count - 1)
    for i in range(1, arguments.count):
        value = c.inspect(arguments.at(i))
        c.reply.string(nothing() if value is None or value.key_type else value.stored)
    return 0


cdef int write_pairs(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t i
    for i in range(1, arguments.count, 2):
        write(c, arguments.at(i), arguments.at(i + 1), 0)
    return 0


cdef int mset(Context c, Arguments arguments) except -1:
    if not arguments.count % 2:
        raise wrong_arity(b"mset")
    write_pairs(c, arguments)
    return c.reply.ok()


cdef int msetnx(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t i
    if not arguments.count % 2:
        raise wrong_arity(b"msetnx")
    for i in range(1, arguments.count, 2):
        if c.locate(arguments.at(i)) is not None:
            return c.reply.integer(0)
    write_pairs(c, arguments)
    return c.reply.integer(1)


cdef int msetex(Context c, Arguments arguments) except -1:
    cdef bytes invalid_count = b"ERR invalid numkeys value"
    cdef int64_t i, count = to_integer(arguments.at(1), invalid_count)
    cdef Options options
    if not 0 < count <= INT32_MAX:
        raise ReplyError(invalid_count)
    cdef int64_t stop = 2 + 2 * count
    if stop > arguments.count:
        raise ReplyError(b"ERR wrong number of key-value pairs")
    parse_options(arguments, stop, NX | XX | TIMED | KEEPTTL, &options)
    cdef int64_t deadline_ms = deadline_in(c, &options)
    for i in range(2, stop, 2):
        if not may_write(c, arguments.at(i), &options):
            return c.reply.integer(0)
    for i in range(2, stop, 2):
        write_with(c, arguments.at(i), arguments.at(i + 1), options.flags, deadline_ms)
    return c.reply.integer(1)


# -- substrings --------------------------------------------------------------------------------------------------------

cdef int length(Context c, Arguments arguments) except -1:
    return c.reply.integer(max(0, open_string(c, arguments.at(1))))


cdef int append(Context c, Arguments arguments) except -1:
    cdef Py_ssize_t nbytes = max(0, open_string(c, arguments.at(1)))
    write_part(c, arguments.at(1), nbytes, arguments.at(2))
    c.notify(arguments.at(1), EVENT_APPEND)
    return c.reply.integer(nbytes + arguments.at(2).nbytes)


cdef int getrange(Context c, Arguments arguments) except -1:
    cdef int64_t start = to_integer(arguments.at(2)), stop = to_integer(arguments.at(3))
    cdef Py_ssize_t nbytes = max(0, open_string(c, arguments.at(1)))
    if stop < start < 0 or not clamp_span(&start, &stop, nbytes):
        return c.reply.bulk(b"")
    c.workspace.spend((stop - start) >> 9)
    return c.reply.string(read_part(c, arguments.at(1), start, stop - start))


cdef int setrange(Context c, Arguments arguments) except -1:
    cdef int64_t offset = to_integer(arguments.at(2))
    cdef Key part = arguments.at(3)
    if offset < 0:
        raise ReplyError(b"ERR offset is out of range")
    cdef Py_ssize_t nbytes = max(0, open_string(c, arguments.at(1)))
    if not part.nbytes:
        return c.reply.integer(nbytes)
    if offset > REDIS_VALUE_BYTES - part.nbytes:
        raise ReplyError(b"ERR string exceeds maximum allowed size (proto-max-bulk-len)")
    write_part(c, arguments.at(1), offset, part)
    c.notify(arguments.at(1), EVENT_SETRANGE)
    return c.reply.integer(max(nbytes, offset + part.nbytes))


# -- counters ----------------------------------------------------------------------------------------------------------

cdef int add(Context c, Key key, int64_t increment) except -1:
    c.access = <int>KeyAccess.READS | <int>KeyAccess.WRITES     # so that a denial names all that is missing
    cdef Value value = c.inspect_typed(key, KeyType.TYPE_STRING)
    cdef int64_t number = 0 if value is None else to_integer(value.stored)
    cdef uint8_t[24] text
    if number > INT64_MAX - increment if increment > 0 else number < INT64_MIN - increment:
        raise ReplyError(b"ERR increment or decrement would overflow")
    update(c, key, value, Key(&text[0], write_decimal(number + increment, text)), EVENT_INCRBY)
    return c.reply.integer(number + increment)


cdef int incr(Context c, Arguments arguments) except -1:
    return add(c, arguments.at(1), 1)


cdef int decr(Context c, Arguments arguments) except -1:
    return add(c, arguments.at(1), -1)


cdef int incrby(Context c, Arguments arguments) except -1:
    return add(c, arguments.at(1), to_integer(arguments.at(2)))


cdef int decrby(Context c, Arguments arguments) except -1:
    cdef int64_t decrement = to_integer(arguments.at(2))
    if decrement == INT64_MIN:      # its negation does not fit into 64 bits
        raise ReplyError(b"ERR decrement would overflow")
    return add(c, arguments.at(1), -decrement)


cdef int incrbyfloat(Context c, Arguments arguments) except -1:
    cdef Value value = c.get_typed(arguments.at(1), KeyType.TYPE_STRING)
    cdef long double number = 0 if value is None else to_long_double(value.data)
    cdef bytes text = format_long_double(number + to_long_double(arguments[2]))
    c.workspace.spend(len(text))    # thousands of digits take long to format
    update(c, arguments.at(1), value, borrow(text), EVENT_INCRBYFLOAT)
    return c.reply.bulk(text)


def _key_flags_of_set(arguments):
    options = {word.lower() for word in arguments[3:]}
    return "RW access update" if options & {b"get", b"ifeq", b"ifne", b"ifdeq", b"ifdne"} else "OW update"


def _key_flags_of_delex(arguments):
    return "RM delete" if len(arguments) == 2 else "RW delete"


cdef CommandGroup commands = CommandGroup("string")
commands.add(get, 2, 0, Spec(ONE_KEY, "RO access", flags="fast"), "GET key.")
commands.add(
    store, -3, WRITES | WRITE_ONLY,
    Spec(ONE_KEY, "RW access update variable_flags", flags="denyoom", key_flags_for=_key_flags_of_set),
    "SET key value [NX|XX] [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest] [GET]"
    " [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL].")
commands.add(
    setnx, 3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "OW insert", flags="denyoom fast"),
    "SETNX key value: set the key and return 1, or return 0 if it exists.")
commands.add(setex, 4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "OW update", flags="denyoom"), "SETEX key seconds value.")
commands.add(
    psetex, 4, WRITES | WRITE_ONLY, Spec(ONE_KEY, "OW update", flags="denyoom"),
    "PSETEX key milliseconds value.")
commands.add(
    getset, 3, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom fast"),
    "GETSET key value: set the key and return its previous value.")
commands.add(
    getdel, 2, WRITES, Spec(ONE_KEY, "RW access delete", flags="fast"),
    "GETDEL key: delete the key and return its value.")
commands.add(
    getex, -2, WRITES, Spec(ONE_KEY, "RW access update", flags="fast"),
    "GETEX key [EX s|PX ms|EXAT s|PXAT ms|PERSIST]: return the value and change its expiry.")
commands.add(
    digest, 2, 0, Spec(ONE_KEY, "RO access", flags="fast"),
    "DIGEST key: return the value's XXH3 hash, for IFDEQ and IFDNE.")
commands.add(
    delex, -2, WRITES | WRITE_ONLY,
    Spec(ONE_KEY, "RW delete variable_flags", flags="fast", key_flags_for=_key_flags_of_delex),
    "DELEX key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest].")
commands.add(
    delifeq, 3, WRITES, Spec(ONE_KEY, "RM delete", flags="fast"),
    "DELIFEQ key value: delete the key if it has this value.")
commands.add(mget, -2, 0, Spec(ALL_KEYS, "RO access", flags="fast", tips="request_policy:multi_shard"), "MGET key ….")
commands.add(
    mset, -3, WRITES | WRITE_ONLY,
    Spec(
        KeyRange(1, -1, 2), "OW update", flags="denyoom",
        tips="request_policy:multi_shard response_policy:all_succeeded"),
    "MSET key value ….")
commands.add(
    msetnx, -3, WRITES | WRITE_ONLY, Spec(KeyRange(1, -1, 2), "OW insert", flags="denyoom"),
    "MSETNX key value …: set all keys and return 1, or set none and return 0 if any exists.")
commands.add(
    msetex, -4, WRITES | WRITE_ONLY,
    Spec(
        CountedKeys(at=1, stride=2), "OW update", flags="denyoom",
        tips="request_policy:multi_shard response_policy:all_succeeded"),
    "MSETEX numkeys key value … [NX|XX] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL]: set all keys and return 1, or none.")
commands.add(length, 2, 0, Spec(ONE_KEY, "RO", flags="fast"), "STRLEN key.")
commands.add(
    append, 3, WRITES, Spec(ONE_KEY, "RW insert", flags="denyoom fast"),
    "APPEND key value: append to the value and return its new length.")
commands.add(
    getrange, 4, 0, Spec(ONE_KEY, "RO access", flags=""),
    "GETRANGE key start end: return a substring. Bounds are inclusive; negative ones count from the end.")
commands.add(getrange, 4, 0, Spec(ONE_KEY, "RO access", flags=""), "SUBSTR key start end: the former name of GETRANGE.")
commands.add(
    setrange, 4, WRITES, Spec(ONE_KEY, "RW update", flags="denyoom"),
    "SETRANGE key offset value: overwrite part of the value, padding with zero bytes. Return the new length.")
commands.add(incr, 2, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom fast"), "INCR key.")
commands.add(decr, 2, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom fast"), "DECR key.")
commands.add(incrby, 3, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom fast"), "INCRBY key increment.")
commands.add(decrby, 3, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom fast"), "DECRBY key decrement.")
commands.add(
    incrbyfloat, 3, WRITES, Spec(ONE_KEY, "RW access update", flags="denyoom fast"),
    "INCRBYFLOAT key increment: add to a float and return the new value.")
