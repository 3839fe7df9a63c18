"""The table of all Redis commands, and their dispatch.

The commands of a connection execute in order: `dispatch` is called for a command only after the previous one has its
reply. The connection sends most commands to the engine itself, as far as `Session.choose_fast_path` allows.
"""

import time
from collections.abc import Sequence

from fastkv._core.redis.connection.activity import (
    MONITORED_ARGUMENT_BYTES,
    MONITORED_ARGUMENTS,
    SLOW_ARGUMENT_BYTES,
    SLOW_ARGUMENTS,
    abbreviate,
)
from fastkv._core.redis.context import CommandTrait
from fastkv._core.redis.encoding.argument_list import Arguments
from fastkv.api.redis.acl.catalog import build_catalog
from fastkv.api.redis.all_shards import table as all_shards
from fastkv.api.redis.command_table import ENGINE_COMMANDS, Command, find, help_command, subcommands_of
from fastkv.api.redis.commands import (
    acl,
    client_commands,
    cluster,
    command_info,
    config_command,
    connection_commands,
    databases,
    diagnosis,
    info,
    many_slots,
    multi,
    replication,
    scripts,
    sentinel,
    server_commands,
    sync,
    tracking,
)
from fastkv.api.redis.diagnostics.slow_commands import redact
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.messaging import pubsub
from fastkv.api.redis.paused_commands import hold, is_write
from fastkv.api.redis.replies import OK, CommandError, Reply, ReplySequence
from fastkv.api.redis.service_call import to_reply
from fastkv.api.redis.session import Session
from fastkv.api.redis.topology import proxied
from fastkv.api.redis.topology.planned_failover import redirect
from fastkv.service.access.principal import ANONYMOUS
from fastkv.service.requests.command_request import MANY_SLOTS, CommandRequest

TOPICS = {
    "cluster": (cluster,),
    "connection": (connection_commands, client_commands, tracking),
    "pubsub": (pubsub,),
    "scripting": (scripts,),
    "sentinel": (sentinel,),
    "server": (server_commands, databases, info, replication, config_command, sync, diagnosis),
}
COMMANDS = ENGINE_COMMANDS | {
    command.name.encode(): command._replace(topic=topic)
    for topic, modules in TOPICS.items()
    for module in modules
    for command in module.COMMANDS
}
"""All commands by name."""
COMMANDS |= all_shards.wrap_session_commands(COMMANDS)
for _module in (multi, acl, command_info):
    COMMANDS |= {each.name.encode(): each for each in _module.build_commands(COMMANDS)}
COMMANDS |= {
    name + b"|help": help_command(each.name, subcommands_of(COMMANDS, each.name), categories=each.spec.categories)
    for name, each in COMMANDS.items()
    if each.group and name + b"|help" not in COMMANDS
}
CATALOG = build_catalog(COMMANDS)

SUBSCRIBER_MODE_ERROR = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
NEVER_LIMITED = frozenset({b"multi", b"discard", b"unwatch", b"select", b"reset", b"quit"})
"""Commands that rate limits count but do not refuse, because that would change what the following commands mean."""
RESUBMITTED = ReplySequence()
"""The empty result for a command that has gone back to its connection, which replies to it and counts it."""


async def dispatch(session: Session, arguments: list[bytes], over_limit: CommandError | None = None) -> Reply:
    """Execute a command, or queue it after MULTI, and return its reply, which may be a `CommandError`.

    The first argument is the command's name, in any case. `over_limit` is the error if the command exceeds a limit.
    """
    skipped, session.state.skip_next_reply = session.state.skip_next_reply, False
    try:
        result = await _execute(session, arguments, over_limit)
        if result is RESUBMITTED:
            session.connection.resubmit(arguments, skipped or session.state.replies_off)
            return result
    except CommandError as error:
        result = error.with_traceback(None)     # a cycle through this frame would keep the arguments
        session.log_if_denied(error, arguments[0], is_queued=session.queue.is_open)
        if arguments[0].lower() == b"select":
            _after_failed_select(session, arguments)
    finally:
        tracking.after_command(session, arguments[0])
    if skipped or session.state.replies_off:
        result = _silence(session, result)
    return result


def _silence(session: Session, reply: Reply) -> Reply:
    """Return what is sent despite CLIENT REPLY OFF or SKIP: the reply to ON, and the confirmations of subscriptions."""
    if reply is OK and session.state.last_command == b"client|reply":
        return reply
    parts = reply if isinstance(reply, list) else [reply]       # those of EXEC
    return ReplySequence(each for each in parts if isinstance(each, ReplySequence))


def observe(session: Session, arguments: list[bytes]) -> None:
    """Pass a command that is starting, on either path, to MONITOR."""
    try:
        command = find(COMMANDS, arguments)
    except CommandError:
        return          # `dispatch` reports it. Any of its words may be a password
    is_allowed = (session.caller is not ANONYMOUS or not command.requires_auth) and not command.remedy
    if session.clients.monitor.is_recording and is_allowed and command.name != "monitor":
        words = abbreviate(Arguments(redact(arguments)), MONITORED_ARGUMENTS, MONITORED_ARGUMENT_BYTES)
        session.clients.monitor.record(session.state.db, words, session.info.peer)


def _after_failed_select(session: Session, arguments: Sequence[bytes]) -> None:
    """Keep a new connection out of database 0, which Redis would leave selected.

    ioredis sends SELECT when it connects and only logs a failure, so it would use another application's keys.
    """
    if not session.state.used_db and not session.queue.is_open and list(arguments[1:]) != [b"0"]:
        session.forget_db()


async def _execute(session: Session, arguments: list[bytes], over_limit: CommandError | None) -> Reply:
    try:
        if over_limit is not None and arguments[0].lower() not in NEVER_LIMITED:
            proxied.note_refusal(session, arguments)
            raise over_limit
        command = find(COMMANDS, arguments)
        session.state.last_command = command.name.encode()
        if session.caller is ANONYMOUS and command.requires_auth:
            await connection_commands.authenticate_by_certificate(session)
        _check_allowed(session, command)
        session.require_command(command.name.encode(), arguments[1] if command.engine and arguments[1:] else b"")
        if session.info.proxy_stage:
            proxied.check(session, command, arguments)
        if session.clients.pause.mode and (executed := await hold(session, command, arguments)):
            return to_reply(executed)
        if session.clients.is_redirecting:
            redirect(session, command, arguments)
        session.command.writes = command.name == "exec" or is_write(session, command, arguments)
        if session.queue.is_open or command.on_session is None:
            slot = multi.check_command_slot(session, command, arguments)
        if command.has(CommandTrait.NAMES_SCRIPT):
            await session.clients.scripts.fetch(arguments[1:2])
        if session.queue.is_open and command.queueable:
            return multi.queue(session, command, arguments, slot)
    except CommandError as error:
        raise await multi.flag_transaction_error(session, arguments, error) from None
    if command.name in all_shards.FOR_ENGINE and session.spans_shards:
        return await all_shards.FOR_ENGINE[command.name](session, arguments)
    if command.on_session is None:
        return await _execute_in_engine(session, command, arguments, slot)
    began_s = time.monotonic()
    reply = await command.run(session, arguments)
    _log_if_slow(session, command, arguments, time.monotonic() - began_s)
    # Commands with side effects are bounded before they act, since this error would imply that nothing was done.
    if command.name != "exec" and not isinstance(reply, ReplySequence):
        ReplyBudget(session.service.request_limits).add(reply)
    return reply


def _log_if_slow(session: Session, command: Command, arguments: list[bytes], seconds: float) -> None:
    """Log a session command that does work of its own. Most others only wait, for the engine or for other nodes."""
    works = (command.topic == "server" and command.name != "sync") or command.has(CommandTrait.LOCAL)
    if works and session.clients.stats.sessions.is_slow(seconds):
        words = abbreviate(Arguments(redact(arguments)), SLOW_ARGUMENTS, SLOW_ARGUMENT_BYTES)
        session.clients.stats.sessions.slow.on_slow(session.state.label, session.state.db, words, int(1e6 * seconds))


def _check_allowed(session: Session, command: Command) -> None:
    """Raise CommandError if the command is not allowed in the session's current state."""
    if session.caller is ANONYMOUS and command.requires_auth:
        raise CommandError("NOAUTH Authentication required.", "UNAUTHENTICATED")
    if command.remedy:
        raise CommandError(f"ERR {' is '.join(command.documentation)}")
    if command.topic == "sentinel" and session.service.local_shard.slots is not None:
        raise CommandError("ERR this cluster is sharded, so it has no single master; use a Redis Cluster client")
    if session.subscriber.is_restricted and not command.while_subscribed:
        raise CommandError(f"ERR Can't execute '{command.name}': {SUBSCRIBER_MODE_ERROR}")
    if session.queue.is_open and command.no_multi:
        raise CommandError("ERR Command not allowed inside a transaction")


async def _execute_in_engine(session: Session, command: Command, arguments: list[bytes], slot: int) -> Reply:
    if slot == MANY_SLOTS:
        return await many_slots.execute(session, command, arguments[1:])
    db, protocol = session.require_db(), session.state.protocol
    request = CommandRequest([arguments], db, protocol, tracking=session.tracking, slot=slot)
    is_kept = command.has(CommandTrait.POPS) and session.service.config.server.redis_pop_recovery
    if is_kept or command.find_timeout(arguments):
        return RESUBMITTED
    if command.may_publish:
        await session.order_script()
    if command.writes:
        ticket = session.connection.take_ticket(request.commands)
        return to_reply(await session.write(request._replace(ticket=ticket)))
    stale = session.state.stale and not command.has(CommandTrait.SCANS)
    return to_reply(await session.read(request, stale=stale))
