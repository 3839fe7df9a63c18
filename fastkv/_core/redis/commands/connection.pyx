"""Commands of a connection, as a transaction or script executes them. `api/redis` has their direct forms."""

from libc.stdint cimport int64_t

from fastkv._core.codes cimport MAX_KEY_BYTES, Status
from fastkv._core.operations cimport KeyAccess
from fastkv._core.redis.encoding.argument_list cimport Arguments
from fastkv._core.redis.declarations.command_table cimport CommandGroup
from fastkv._core.redis.commands.keys cimport to_db
from fastkv._core.redis.context cimport Context, LOCAL, NESTED, NEVER_TOUCHES, NO_SCRIPT, WRITES, WRITE_ONLY
from fastkv._core.redis.helpers.arguments cimport format_integer, wrong_arity

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.context import DENIAL
from fastkv._core.redis.errors import Abort, ReplyError
from fastkv._core.redis.declarations.key_specs import ALL_KEYS, ONE_KEY


cdef int select(Context c, Arguments arguments) except -1:
    c.db = to_db(c, arguments.at(1))
    return c.reply.ok()


cdef int ping(Context c, Arguments arguments) except -1:
    if arguments.count > 2:
        raise wrong_arity(b"ping")
    return c.reply.bulk(arguments[1]) if arguments.count == 2 else c.reply.status(b"PONG")


cdef int echo(Context c, Arguments arguments) except -1:
    return c.reply.bulk(arguments[1])


cdef int time(Context c, Arguments arguments) except -1:
    """Read the clock for each call: all requests of an entry share `now_ms`, but scripts use TIME as a unique ID."""
    cdef int64_t now_us = c.workspace.unix_ms() * 1000 if c.shared.clock is None else c.shared.clock()
    c.workspace.uses_time = True    # the entry carries the time, so that the next leader continues after it
    c.reply.array(2)
    c.reply.bulk(format_integer(now_us // 1_000_000))
    return c.reply.bulk(format_integer(now_us % 1_000_000))


cdef int publish(Context c, Arguments arguments) except -1:
    cdef bytes channel = arguments[1]
    cdef bint sharded = c.command.name == b"spublish"
    if c.read_only:
        raise ReplyError(b"ERR Write commands are not allowed from read-only scripts.")
    if sharded:
        c.check_slot(arguments.at(1))
    if c.grants is not None and not c.grants.covers_channels(KeyAccess.WRITES, channel, channel + b"\0"):
        shown = channel[:MAX_KEY_BYTES]
        denial = DENIAL.pack(KeyAccess.WRITES, 0, False, len(shown))
        raise Abort(denial + shown, Status.PERMISSION_DENIED)
    c.workspace.publish(arguments.at(1), arguments.at(2), sharded)
    return c.reply.integer(0 if c.shared.count_subscribers is None else c.shared.count_subscribers(channel, sharded))


cdef int watch(Context c, Arguments arguments) except -1:
    """Check that the keys may be read and have not expired, and reply with the revision from which they are watched."""
    cdef Py_ssize_t i
    for i in range(1, arguments.count):
        c.inspect(arguments.at(i))
    return c.reply.integer(c.workspace.table.revision)


cdef CommandGroup commands = CommandGroup("connection")
commands.add(select, 2, LOCAL, Spec(flags="loading stale fast"), "SELECT index: use this database for later commands.")
commands.add(
    ping, -1, LOCAL, Spec(flags="fast", tips="request_policy:all_shards response_policy:all_succeeded"),
    "PING [message].")
commands.add(echo, 2, LOCAL, Spec(flags="loading stale fast"), "ECHO message.")
commands.add(
    time, 1, 0, Spec(flags="loading stale fast", tips="nondeterministic_output", categories=""),
    "TIME: return the cluster time in seconds and microseconds.")
commands.add(publish, 3, NESTED | WRITES | WRITE_ONLY, Spec(flags="loading stale fast"), "PUBLISH channel message.")
commands.add(
    publish, 3, NESTED | WRITES | WRITE_ONLY, Spec(ONE_KEY, "not_key", flags="loading stale fast"),
    "SPUBLISH channel message.")
commands.add(
    watch, -2, NESTED | NEVER_TOUCHES | NO_SCRIPT, Spec(ALL_KEYS, "RO", flags="noscript loading stale fast allow_busy"),
    "WATCH key ….")
