"""String commands: GET, SET and their variants, substrings, and the INCR family."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint64_t
from libc.string cimport memcpy, memset

from fastkv._core.codes cimport KeyType
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.arguments cimport (
    format_integer, format_long_double, is_option, to_integer, to_long_double, wrong_arity,
)
from fastkv._core.redis.command_table cimport register
from fastkv._core.redis.commands.expiry cimport (
    ABSOLUTE, IN_MS, lease_until, make_persistent, set_deadline, to_deadline_ms,
)
from fastkv._core.redis.context cimport Context, WRITES, WRITE_ONLY
from fastkv._core.redis.events cimport (
    EVENT_APPEND, EVENT_DEL, EVENT_EXPIRE, EVENT_INCRBY, EVENT_INCRBYFLOAT, EVENT_SET, EVENT_SETRANGE,
)
from fastkv._core.redis.workspace cimport Value

from fastkv._core.redis.command_table import ALL_KEYS, ONE_KEY
from fastkv._core.redis.errors import SYNTAX, ReplyError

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


cdef int update(Context c, bytes key, Value old, bytes data, int event) except -1:
    c.put(key, KeyType.TYPE_STRING, data, 0 if old is None else old.lease, True)
    return c.notify(key, event)


cdef bint clamp_span(int64_t* start, int64_t* stop, int64_t length) noexcept:
    start[0] = max(start[0] + length, 0) if start[0] < 0 else start[0]
    stop[0] = min(max(stop[0] + length, 0) if stop[0] < 0 else stop[0], length - 1) + 1
    return start[0] < stop[0]


# -- options -----------------------------------------------------------------------------------------------------------

cdef int option_flag(bytes option) noexcept:
    if len(option) == 2:
        if is_option(option, "nx"):
            return NX
        if is_option(option, "px"):
            return PX
        return EX if is_option(option, "ex") else XX if is_option(option, "xx") else 0
    if len(option) == 4:
        return EXAT if is_option(option, "exat") else PXAT if is_option(option, "pxat") else 0
    if is_option(option, "get"):
        return GET
    return KEEPTTL if is_option(option, "keepttl") else PERSIST if is_option(option, "persist") else 0


cdef int to_options(list arguments, Py_ssize_t at, int allowed, Py_ssize_t* time_at) except -1:
    """Parse the options from position `at`. Set `time_at` to the position of the time, if there is one."""
    cdef int flag, expiries, options = 0
    while at < len(arguments):
        flag = option_flag(arguments[at]) & allowed
        if flag & TIMED:
            at += 1
            time_at[0] = at
        if not flag or at == len(arguments):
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

cdef Value reply_with(Context c, bytes key):
    """Reply with a string or null, and return it."""
    cdef Value value = c.get_typed(key, KeyType.TYPE_STRING)
    c.reply.bulk(None if value is None else value.data)
    return value


cdef inline int write(Context c, bytes key, bytes data, uint64_t lease) except -1:
    c.put(key, KeyType.TYPE_STRING, data, lease)
    return c.notify(key, EVENT_SET)


cdef int write_until(Context c, bytes key, bytes data, int64_t deadline_ms) except -1:
    if deadline_ms <= <int64_t>c.workspace.now_ms:
        return c.notify(key, EVENT_DEL) if c.delete(key) else 0
    write(c, key, data, lease_until(deadline_ms))
    return c.notify(key, EVENT_EXPIRE)


cdef int get(Context c, list arguments) except -1:
    reply_with(c, arguments[1])
    return 0


cdef int store(Context c, list arguments) except -1:
    if len(arguments) > 3:
        return store_with_options(c, arguments)
    write(c, arguments[1], arguments[2], 0)
    return c.reply.ok()


cdef int store_with_options(Context c, list arguments) except -1:
    cdef bytes key = arguments[1]
    cdef Py_ssize_t time_at = 0
    cdef int options = to_options(arguments, 3, ~PERSIST, &time_at)
    cdef int64_t deadline_ms = to_deadline_ms(c, arguments[time_at], time_form(options), b"set") if time_at else 0
    cdef Value old = None
    if options & GET:
        c.access = KeyAccess.READS
        old = reply_with(c, key)
    elif options & (NX | XX | KEEPTTL):
        old = c.inspect(key)
    if options & (XX if old is None else NX):
        return 0 if options & GET else c.reply.null()
    if time_at:
        write_until(c, key, arguments[2], deadline_ms)
    else:
        write(c, key, arguments[2], old.lease if options & KEEPTTL and old is not None else 0)
    return 0 if options & GET else c.reply.ok()


cdef int setnx(Context c, list arguments) except -1:
    if c.inspect(arguments[1]) is not None:
        return c.reply.integer(0)
    write(c, arguments[1], arguments[2], 0)
    return c.reply.integer(1)


cdef int setex(Context c, list arguments) except -1:
    write_until(c, arguments[1], arguments[3], to_deadline_ms(c, arguments[2], 0, b"setex"))
    return c.reply.ok()


cdef int psetex(Context c, list arguments) except -1:
    write_until(c, arguments[1], arguments[3], to_deadline_ms(c, arguments[2], IN_MS, b"psetex"))
    return c.reply.ok()


cdef int getset(Context c, list arguments) except -1:
    reply_with(c, arguments[1])
    return write(c, arguments[1], arguments[2], 0)


cdef int getdel(Context c, list arguments) except -1:
    reply_with(c, arguments[1])
    return c.notify(arguments[1], EVENT_DEL) if c.delete(arguments[1]) else 0


cdef int getex(Context c, list arguments) except -1:
    cdef Py_ssize_t time_at = 0
    cdef int options = to_options(arguments, 2, TIMED | PERSIST, &time_at)
    cdef Value value = reply_with(c, arguments[1])
    if value is not None and time_at:
        set_deadline(c, arguments[1], value, to_deadline_ms(c, arguments[time_at], time_form(options), b"getex"))
    elif value is not None and options:
        make_persistent(c, arguments[1], value)
    return 0


# -- multiple keys -----------------------------------------------------------------------------------------------------

cdef int mget(Context c, list arguments) except -1:
    cdef Py_ssize_t i
    cdef Value value
    c.reply.array(len(arguments) - 1)
    for i in range(1, len(arguments)):
        value = c.get(arguments[i])
        c.reply.bulk(None if value is None or value.key_type else value.data)
    return 0


cdef int write_pairs(Context c, list arguments) except -1:
    cdef Py_ssize_t i
    for i in range(1, len(arguments), 2):
        write(c, arguments[i], arguments[i + 1], 0)
    return 0


cdef int mset(Context c, list arguments) except -1:
    if not len(arguments) % 2:
        raise wrong_arity(b"mset")
    write_pairs(c, arguments)
    return c.reply.ok()


cdef int msetnx(Context c, list arguments) except -1:
    cdef Py_ssize_t i
    if not len(arguments) % 2:
        raise wrong_arity(b"msetnx")
    for i in range(1, len(arguments), 2):
        if c.inspect(arguments[i]) is not None:
            return c.reply.integer(0)
    write_pairs(c, arguments)
    return c.reply.integer(1)


# -- substrings --------------------------------------------------------------------------------------------------------

cdef int length(Context c, list arguments) except -1:
    return c.reply.integer(len(text_of(c.get_typed(arguments[1], KeyType.TYPE_STRING))))


cdef int append(Context c, list arguments) except -1:
    cdef Value value = c.get_typed(arguments[1], KeyType.TYPE_STRING)
    cdef bytes data = text_of(value), more = arguments[2]
    c.check_length(len(data) + len(more))
    update(c, arguments[1], value, data + more, EVENT_APPEND)
    return c.reply.integer(len(data) + len(more))


cdef int getrange(Context c, list arguments) except -1:
    cdef int64_t start = to_integer(arguments[2]), stop = to_integer(arguments[3])
    cdef bytes data = text_of(c.get_typed(arguments[1], KeyType.TYPE_STRING))
    if stop < start < 0 or not clamp_span(&start, &stop, len(data)):
        return c.reply.bulk(b"")
    return c.reply.bulk(data[start:stop])


cdef int setrange(Context c, list arguments) except -1:
    cdef int64_t offset = to_integer(arguments[2])
    if offset < 0:
        raise ReplyError(b"ERR offset is out of range")
    cdef Value value = c.get_typed(arguments[1], KeyType.TYPE_STRING)
    cdef bytes data = text_of(value), part = arguments[3]
    if part:
        if offset > REDIS_VALUE_BYTES - len(part):
            raise ReplyError(b"ERR string exceeds maximum allowed size (proto-max-bulk-len)")
        data = padded_copy(c, data, offset + len(part))
        memcpy(<char*>data + offset, <const char*>part, len(part))
        update(c, arguments[1], value, data, EVENT_SETRANGE)
    return c.reply.integer(len(data))


# -- counters ----------------------------------------------------------------------------------------------------------

cdef int add(Context c, bytes key, int64_t increment) except -1:
    c.access = <int>KeyAccess.READS | <int>KeyAccess.WRITES     # so that a denial names all that is missing
    cdef Value value = c.get_typed(key, KeyType.TYPE_STRING)
    cdef int64_t number = 0 if value is None else to_integer(value.data)
    if number > INT64_MAX - increment if increment > 0 else number < INT64_MIN - increment:
        raise ReplyError(b"ERR increment or decrement would overflow")
    update(c, key, value, format_integer(number + increment), EVENT_INCRBY)
    return c.reply.integer(number + increment)


cdef int incr(Context c, list arguments) except -1:
    return add(c, arguments[1], 1)


cdef int decr(Context c, list arguments) except -1:
    return add(c, arguments[1], -1)


cdef int incrby(Context c, list arguments) except -1:
    return add(c, arguments[1], to_integer(arguments[2]))


cdef int decrby(Context c, list arguments) except -1:
    cdef int64_t decrement = to_integer(arguments[2])
    if decrement == INT64_MIN:      # its negation does not fit into 64 bits
        raise ReplyError(b"ERR decrement would overflow")
    return add(c, arguments[1], -decrement)


cdef int incrbyfloat(Context c, list arguments) except -1:
    cdef Value value = c.get_typed(arguments[1], KeyType.TYPE_STRING)
    cdef long double number = 0 if value is None else to_long_double(value.data)
    cdef bytes text = format_long_double(number + to_long_double(arguments[2]))
    c.workspace.spend(len(text))    # thousands of digits take long to format
    update(c, arguments[1], value, text, EVENT_INCRBYFLOAT)
    return c.reply.bulk(text)


register(get, 2, 0, ONE_KEY, "GET key.")
register(store, -3, WRITES | WRITE_ONLY, ONE_KEY, "SET key value [NX|XX] [GET] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL].")
register(setnx, 3, WRITES | WRITE_ONLY, ONE_KEY, "SETNX key value: set the key and return 1, or return 0 if it exists.")
register(setex, 4, WRITES | WRITE_ONLY, ONE_KEY, "SETEX key seconds value.")
register(psetex, 4, WRITES | WRITE_ONLY, ONE_KEY, "PSETEX key milliseconds value.")
register(getset, 3, WRITES, ONE_KEY, "GETSET key value: set the key and return its previous value.")
register(getdel, 2, WRITES, ONE_KEY, "GETDEL key: delete the key and return its value.")
register(
    getex, -2, WRITES, ONE_KEY,
    "GETEX key [EX s|PX ms|EXAT s|PXAT ms|PERSIST]: return the value and change its expiry.")
register(mget, -2, 0, ALL_KEYS, "MGET key ….")
register(mset, -3, WRITES | WRITE_ONLY, (1, -1, 2), "MSET key value ….")
register(
    msetnx, -3, WRITES | WRITE_ONLY, (1, -1, 2),
    "MSETNX key value …: set all keys and return 1, or set none and return 0 if any exists.")
register(length, 2, 0, ONE_KEY, "STRLEN key.")
register(append, 3, WRITES, ONE_KEY, "APPEND key value: append to the value and return its new length.")
register(
    getrange, 4, 0, ONE_KEY,
    "GETRANGE key start end: return a substring. Bounds are inclusive; negative ones count from the end.")
register(getrange, 4, 0, ONE_KEY, "SUBSTR key start end: the former name of GETRANGE.")
register(
    setrange, 4, WRITES, ONE_KEY,
    "SETRANGE key offset value: overwrite part of the value, padding with zero bytes. Return the new length.")
register(incr, 2, WRITES, ONE_KEY, "INCR key.")
register(decr, 2, WRITES, ONE_KEY, "DECR key.")
register(incrby, 3, WRITES, ONE_KEY, "INCRBY key increment.")
register(decrby, 3, WRITES, ONE_KEY, "DECRBY key decrement.")
register(incrbyfloat, 3, WRITES, ONE_KEY, "INCRBYFLOAT key increment: add to a float and return the new value.")
