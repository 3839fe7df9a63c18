"""The EXPIRE and TTL families, for keys of any type.

A deadline in the past deletes the key immediately. A key that is attached to a lease has no deadline of its own.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint64_t

from fastkv._core.internal_key cimport Key
from fastkv._core.lease_field cimport TTL_FLAG
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.context cimport Context, NEVER_TOUCHES, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport to_integer
from fastkv._core.redis.encoding.slices cimport is_option
from fastkv._core.redis.staging.workspace cimport Value
from fastkv._core.state.changes.key_events cimport EVENT_DEL, EVENT_EXPIRE, EVENT_PERSIST

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.errors import ReplyError
from fastkv._core.redis.declarations.key_specs import ONE_KEY

cdef int64_t LAST_DEADLINE_MS = 253_402_300_799_999     # the end of the year 9999

cdef enum:
    NX = 0x01
    XX = 0x02
    GT = 0x04
    LT = 0x08


cdef object invalid_time(Context c):
    return ReplyError(b"ERR invalid expire time in '%b' command" % c.command.name)


cdef int64_t deadline_for(Context c, int64_t time, int form) except? -1:
    cdef int64_t base_ms = 0 if form & ABSOLUTE else c.workspace.now_ms
    if not form & IN_MS:
        if not -(INT64_MAX // 1000) <= time <= INT64_MAX // 1000:
            raise invalid_time(c)
        time *= 1000
    if time > INT64_MAX - base_ms:
        raise invalid_time(c)
    return c.workspace.from_unix(time) if form & ABSOLUTE else time + base_ms


cdef int64_t to_deadline_ms(Context c, Key text, int form) except -1:
    cdef int64_t time = to_integer(text)
    if time <= 0:
        raise invalid_time(c)
    return deadline_for(c, time, form)


cdef uint64_t lease_until(int64_t deadline_ms) noexcept:
    return TTL_FLAG | <uint64_t>min(deadline_ms, LAST_DEADLINE_MS)


cdef inline int64_t deadline_of(Value value) noexcept:
    """Return a key's own deadline, or 0."""
    return value.lease & ~TTL_FLAG if value.lease & TTL_FLAG else 0


cdef int set_deadline(Context c, Key key, Value value, int64_t deadline_ms) except -1:
    if deadline_ms <= <int64_t>c.workspace.now_ms:
        c.delete(key)
        return c.notify(key, EVENT_DEL)
    c.set_lease(key, value, lease_until(deadline_ms))
    return c.notify(key, EVENT_EXPIRE)


cdef bint make_persistent(Context c, Key key, Value value) except -1:
    if not value.lease:
        return False
    c.set_lease(key, value, 0)
    c.notify(key, EVENT_PERSIST)
    return True


# -- setting an expiry -------------------------------------------------------------------------------------------------

cdef int to_conditions(Arguments arguments) except -1:
    cdef int found = 0
    cdef Py_ssize_t i
    cdef Key option
    for i in range(3, arguments.count):
        option = arguments.at(i)
        if is_option(option, "nx"):
            found |= NX
        elif is_option(option, "xx"):
            found |= XX
        elif is_option(option, "gt"):
            found |= GT
        elif is_option(option, "lt"):
            found |= LT
        else:
            raise ReplyError(b"ERR Unsupported option " + arguments[i][:128].partition(b"\0")[0])
    if found & NX and found != NX:
        raise ReplyError(b"ERR NX and XX, GT or LT options at the same time are not compatible")
    if found & GT and found & LT:
        raise ReplyError(b"ERR GT and LT options at the same time are not compatible")
    return found


cdef bint is_allowed(int conditions, int64_t deadline_ms, int64_t current_ms) noexcept:
    """Return whether the conditions allow the new deadline. A key without a deadline counts as expiring last."""
    if not current_ms:
        return not conditions & (XX | GT)
    if conditions & GT:
        return deadline_ms > current_ms
    return deadline_ms < current_ms if conditions & LT else not conditions & NX


cdef int expire_as(Context c, Arguments arguments, int form) except -1:
    cdef int conditions = to_conditions(arguments)
    cdef int64_t deadline_ms = deadline_for(c, to_integer(arguments.at(2)), form)
    cdef Value value = c.locate(arguments.at(1))
    if value is None or not is_allowed(conditions, deadline_ms, deadline_of(value)):
        return c.reply.integer(0)
    set_deadline(c, arguments.at(1), value, deadline_ms)
    return c.reply.integer(1)


cdef int expire(Context c, Arguments arguments) except -1:
    return expire_as(c, arguments, 0)


cdef int pexpire(Context c, Arguments arguments) except -1:
    return expire_as(c, arguments, IN_MS)


cdef int expireat(Context c, Arguments arguments) except -1:
    return expire_as(c, arguments, ABSOLUTE)


cdef int pexpireat(Context c, Arguments arguments) except -1:
    return expire_as(c, arguments, IN_MS | ABSOLUTE)


cdef int persist(Context c, Arguments arguments) except -1:
    cdef Value value = c.locate(arguments.at(1))
    return c.reply.integer(value is not None and make_persistent(c, arguments.at(1), value))


# -- reading an expiry -------------------------------------------------------------------------------------------------

cdef int report(Context c, Key key, int form) except -1:
    """Reply with a key's deadline: -2 if the key does not exist, and -1 if it has no deadline."""
    cdef Value value = c.locate(key)
    cdef int64_t time_ms
    if value is None:
        return c.reply.integer(-2)
    time_ms = deadline_of(value)
    if not time_ms:
        return c.reply.integer(-1)
    if form & ABSOLUTE:
        time_ms = c.workspace.to_unix(time_ms)
    else:
        time_ms = max(time_ms - <int64_t>c.workspace.now_ms, 0)
    return c.reply.integer(time_ms if form & IN_MS else (time_ms + 500) // 1000)


cdef int ttl(Context c, Arguments arguments) except -1:
    return report(c, arguments.at(1), 0)


cdef int pttl(Context c, Arguments arguments) except -1:
    return report(c, arguments.at(1), IN_MS)


cdef int expiretime(Context c, Arguments arguments) except -1:
    return report(c, arguments.at(1), ABSOLUTE)


cdef int pexpiretime(Context c, Arguments arguments) except -1:
    return report(c, arguments.at(1), IN_MS | ABSOLUTE)


cdef CommandGroup commands = CommandGroup("generic")
commands.add(
    expire, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="fast"),
    "EXPIRE key seconds [NX|XX|GT|LT].")
commands.add(
    pexpire, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="fast"),
    "PEXPIRE key milliseconds [NX|XX|GT|LT].")
commands.add(
    expireat, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="fast"),
    "EXPIREAT key unix-seconds [NX|XX|GT|LT].")
commands.add(
    pexpireat, -3, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="fast"),
    "PEXPIREAT key unix-milliseconds [NX|XX|GT|LT].")
commands.add(
    persist, 2, WRITES | WRITE_ONLY, Spec(ONE_KEY, "RW update", flags="fast"),
    "PERSIST key: remove the expiry. Return 1 if the key had one.")
commands.add(
    ttl, 2, NEVER_TOUCHES, Spec(ONE_KEY, "RO access", flags="fast", tips="nondeterministic_output"),
    "TTL key: return the seconds until the key expires.")
commands.add(
    pttl, 2, NEVER_TOUCHES, Spec(ONE_KEY, "RO access", flags="fast", tips="nondeterministic_output"),
    "PTTL key: return the milliseconds until the key expires.")
commands.add(
    expiretime, 2, NEVER_TOUCHES, Spec(ONE_KEY, "RO access", flags="fast"),
    "EXPIRETIME key: return the deadline in seconds since the Unix epoch.")
commands.add(
    pexpiretime, 2, NEVER_TOUCHES, Spec(ONE_KEY, "RO access", flags="fast"),
    "PEXPIRETIME key: return the deadline in milliseconds since the Unix epoch.")
