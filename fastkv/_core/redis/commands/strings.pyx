"""String commands: GET, SET and their variants, substrings, and the INCR family."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint64_t, uint8_t
from libc.string cimport memcpy, memset

from fastkv._core.codes cimport KeyType
from fastkv._core.decimal cimport write_decimal
from fastkv._core.internal_key cimport Key
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.argument_list cimport Arguments
from fastkv._core.redis.arguments cimport format_long_double, to_integer, to_long_double, wrong_arity
from fastkv._core.redis.command_table cimport CommandGroup
from fastkv._core.redis.commands.expiry cimport (
    ABSOLUTE, IN_MS, lease_until, make_persistent, set_deadline, to_deadline_ms,
)
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.slices cimport borrow, is_option, nothing
from fastkv._core.redis.workspace cimport Value
from fastkv._core.state.changes.key_events cimport (
    EVENT_APPEND, EVENT_DEL, EVENT_EXPIRE, EVENT_INCRBY, EVENT_INCRBYFLOAT, EVENT_SET, EVENT_SETRANGE,
)

from fastkv._core.redis.errors import SYNTAX, ReplyError
from fastkv._core.redis.key_specs import ALL_KEYS, ONE_KEY, KeyRange

# The options of SET and GETEX.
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
    TIMED = EX | PX | EXAT | PXAT


cdef bytes padded_copy(Context c, bytes data, Py_ssize_t nbytes):
    nbytes = max(nbytes, len(data))
    c.check_length(nbytes)
    c.workspace.spend(nbytes >> 9)
    cdef bytes copy = PyBytes_FromStringAndSize(NULL, nbytes)
    memcpy(<char*>copy, <const char*>data, len(data))
    memset(<char*>copy + len(data), 0, nbytes - len(data))
    return copy


cdef int update(Context c, Key key, Value old, Key data, int event) except -1:
    c.update(key, KeyType.TYPE_STRING, data, 0 if old is None else old.lease)
    return c.notify(key, event)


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
        return EXAT if is_option(option, "exat") else PXAT if is_option(option, "pxat") else 0
    if is_option(option, "get"):
        return GET
    return KEEPTTL if is_option(option, "keepttl") else PERSIST if is_option(option, "persist") else 0


cdef int to_options(Arguments arguments, Py_ssize_t at, int allowed, Py_ssize_t* time_at) except -1:
    """Parse the options from position `at`. Set `time_at` to the position of the time, if there is one."""
    cdef int flag, expiries, options = 0
    while at < arguments.count:
        flag = option_flag(arguments.at(at)) & allowed
        if flag & TIMED:
            at += 1
            time_at[0] = at
        if not flag or at == arguments.count:
            raise ReplyError(SYNTAX)
        options |= flag
        at += 1
    expiries = options & (TIMED | KEEPTTL | PERSIST)
    if expiries & (expiries - 1) or (options & NX and options & XX):
        raise ReplyError(SYNTAX)
    return options


cdef inline int time_form(int options) noexcept:
    return (IN_MS if options & (PX | PXAT) else 0) | (ABSOLUTE if options & (EXAT | PXAT) else 0)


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


cdef int get(Context c, Arguments arguments) except -1:
    reply_with(c, arguments.at(1))
    return 0


cdef int store(Context c, Arguments arguments) except -1:
    cdef Key key = arguments.at(1)
    cdef Py_ssize_t time_at = 0
    cdef int options = to_options(arguments, 3, ~PERSIST, &time_at)
    cdef int64_t deadline_ms = to_deadline_ms(c, arguments.at(time_at), time_form(options)) if time_at else 0
    cdef Value old = None
    if options & GET:
        c.access = KeyAccess.READS
        old = reply_with(c, key)
    elif options & (NX | XX | KEEPTTL):
        old = c.inspect(key)
    if options & (XX if old is None else NX):
        return 0 if options & GET else c.reply.null()
    if time_at:
        write_until(c, key, arguments.at(2), deadline_ms)
    else:
        write(c, key, arguments.at(2), old.lease if options & KEEPTTL and old is not None else 0)
    return 0 if options & GET else c.reply.ok()


cdef int setnx(Context c, Arguments arguments) except -1:
    if c.inspect(arguments.at(1)) is not None:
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
    cdef Py_ssize_t time_at = 0
    cdef int options = to_options(arguments, 2, TIMED | PERSIST, &time_at)
    cdef Value value = reply_with(c, arguments.at(1))
    if value is not None and time_at:
        set_deadline(c, arguments.at(1), value, to_deadline_ms(c, arguments.at(time_at), time_form(options)))
    elif value is not None and options:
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
        if c.inspect(arguments.at(i)) is not None:
            return c.reply.integer(0)
    write_pairs(c, arguments)
    return c.reply.integer(1)


# -- substrings --------------------------------------------------------------------------------------------------------

cdef int length(Context c, Arguments arguments) except -1:
    return c.reply.integer(len(text_of(c.get_typed(arguments.at(1), KeyType.TYPE_STRING))))


cdef int append(Context c, Arguments arguments) except -1:
    cdef Value value = c.get_typed(arguments.at(1), KeyType.TYPE_STRING)
    cdef bytes data = text_of(value), more = arguments[2]
    c.check_length(len(data) + len(more))
    data += more
    update(c, arguments.at(1), value, borrow(data), EVENT_APPEND)
    return c.reply.integer(len(data))


cdef int getrange(Context c, Arguments arguments) except -1:
    cdef int64_t start = to_integer(arguments.at(2)), stop = to_integer(arguments.at(3))
    cdef bytes data = text_of(c.get_typed(arguments.at(1), KeyType.TYPE_STRING))
    if stop < start < 0 or not clamp_span(&start, &stop, len(data)):
        return c.reply.bulk(b"")
    return c.reply.bulk(data[start:stop])


cdef int setrange(Context c, Arguments arguments) except -1:
    cdef int64_t offset = to_integer(arguments.at(2))
    if offset < 0:
        raise ReplyError(b"ERR offset is out of range")
    cdef Value value = c.get_typed(arguments.at(1), KeyType.TYPE_STRING)
    cdef bytes data = text_of(value), part = arguments[3]
    if part:
        if offset > REDIS_VALUE_BYTES - len(part):
            raise ReplyError(b"ERR string exceeds maximum allowed size (proto-max-bulk-len)")
        data = padded_copy(c, data, offset + len(part))
        memcpy(<char*>data + offset, <const char*>part, len(part))
        update(c, arguments.at(1), value, borrow(data), EVENT_SETRANGE)
    return c.reply.integer(len(data))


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


cdef CommandGroup commands = CommandGroup("string")
commands.add(get, 2, 0, ONE_KEY, "GET key.")
commands.add(
    store, -3, WRITES | WRITE_ONLY, ONE_KEY, "SET key value [NX|XX] [GET] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL].")
commands.add(
    setnx, 3, WRITES | WRITE_ONLY, ONE_KEY, "SETNX key value: set the key and return 1, or return 0 if it exists.")
commands.add(setex, 4, WRITES | WRITE_ONLY, ONE_KEY, "SETEX key seconds value.")
commands.add(psetex, 4, WRITES | WRITE_ONLY, ONE_KEY, "PSETEX key milliseconds value.")
commands.add(getset, 3, WRITES, ONE_KEY, "GETSET key value: set the key and return its previous value.")
commands.add(getdel, 2, WRITES, ONE_KEY, "GETDEL key: delete the key and return its value.")
commands.add(
    getex, -2, WRITES, ONE_KEY,
    "GETEX key [EX s|PX ms|EXAT s|PXAT ms|PERSIST]: return the value and change its expiry.")
commands.add(mget, -2, 0, ALL_KEYS, "MGET key ….")
commands.add(mset, -3, WRITES | WRITE_ONLY, KeyRange(1, -1, 2), "MSET key value ….")
commands.add(
    msetnx, -3, WRITES | WRITE_ONLY, KeyRange(1, -1, 2),
    "MSETNX key value …: set all keys and return 1, or set none and return 0 if any exists.")
commands.add(length, 2, 0, ONE_KEY, "STRLEN key.")
commands.add(append, 3, WRITES, ONE_KEY, "APPEND key value: append to the value and return its new length.")
commands.add(
    getrange, 4, 0, ONE_KEY,
    "GETRANGE key start end: return a substring. Bounds are inclusive; negative ones count from the end.")
commands.add(getrange, 4, 0, ONE_KEY, "SUBSTR key start end: the former name of GETRANGE.")
commands.add(
    setrange, 4, WRITES, ONE_KEY,
    "SETRANGE key offset value: overwrite part of the value, padding with zero bytes. Return the new length.")
commands.add(incr, 2, WRITES, ONE_KEY, "INCR key.")
commands.add(decr, 2, WRITES, ONE_KEY, "DECR key.")
commands.add(incrby, 3, WRITES, ONE_KEY, "INCRBY key increment.")
commands.add(decrby, 3, WRITES, ONE_KEY, "DECRBY key decrement.")
commands.add(incrbyfloat, 3, WRITES, ONE_KEY, "INCRBYFLOAT key increment: add to a float and return the new value.")
