"""MULTI, EXEC, DISCARD, WATCH and UNWATCH.

The connection sends a short transaction of data commands to the engine itself. It passes the others on to this module.

EXEC sends the queued commands to the engine as one request, with the watched keys and the revisions at which they were
watched. Session commands, such as PUBLISH, run after the transaction has committed. SELECT runs in both places.
In a transaction with a script, the engine also executes PUBLISH, so that all messages keep their order.

Clients send a whole transaction before they read a reply. So any command rejected between WATCH and EXEC makes EXEC
fail.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext, suppress
from functools import partial

from fastkv._core.codes import EFFECTS_MIN_VERSION, MAX_KEY_BYTES, Status
from fastkv._core.limits import Limit, refusal
from fastkv._core.redis.requests import decode_list
from fastkv.api.redis import limits
from fastkv.api.redis.command_table import Command, with_session
from fastkv.api.redis.commands import tracking
from fastkv.api.redis.commands.cluster import redirect_to_primary
from fastkv.api.redis.errors import without_retry
from fastkv.api.redis.limits import LimitExceeded, ReplyBudget
from fastkv.api.redis.messaging.pubsub import SHARD_CHANNEL_MIN_VERSION
from fastkv.api.redis.replies import NULL_ARRAY, OK, CommandError, EncodedReply, Reply, SimpleString
from fastkv.api.redis.service_call import engine_error, to_reply
from fastkv.api.redis.session import DbKey, QueuedCommand, Session
from fastkv.service.command_request import CommandRequest
from fastkv.service.slices import pause

QUEUED = SimpleString("QUEUED")
UNKNOWN_KEY = (0, b"")
"""A placeholder in `Session.failed_watches` for keys that are not recorded. A WATCH of it can never succeed."""


async def begin(session: Session, arguments: Sequence[bytes]) -> Reply:
    """MULTI."""
    if session.queue is not None:
        raise CommandError("ERR MULTI calls can not be nested")
    return open_transaction(session)


def open_transaction(session: Session) -> Reply:
    """Queue the following commands."""
    session.queue = []
    return OK


def queue(session: Session, command: Command, arguments: list[bytes]) -> Reply:
    """Queue a command between MULTI and EXEC."""
    assert session.queue is not None, "called only after MULTI"
    if command.permission:      # as in Redis, the whole transaction then fails
        session.require_permission(command.permission)
    selects = command.name == "select"
    if command.in_engine:
        session.require_db()
    _count_queued(session, arguments)
    if not session.transaction_failed:
        on_session = None if command.in_engine else partial(command.run, session, arguments)
        for_engine = arguments if command.in_engine or selects else None
        publish = arguments if command.publishes else None
        changes_tracking = command.name in ("client|caching", "client|tracking")
        session.queue.append(
            QueuedCommand(for_engine, on_session, command.writes, command.may_publish, publish, changes_tracking)
        )
    if selects:
        with suppress(CommandError):        # EXEC reports the error
            session.queued_db = session.run_local(arguments)[1]
    return QUEUED


def _count_queued(session: Session, arguments: Sequence[bytes]) -> None:
    """Count a queued command. Raise CommandError if the transaction becomes too large."""
    session.queued_bytes += sum(map(len, arguments))
    session.queued_overhead_bytes += limits.QUEUED_COMMAND_BYTES + limits.QUEUED_ARGUMENT_BYTES * len(arguments)
    settings = session.service.config.limits
    for limit, measured, maximum in (
        (Limit.FRAME_SIZE, session.queued_bytes, settings.client_frame_bytes),
        (Limit.REQUEST_MEMORY, session.queued_bytes + session.queued_overhead_bytes, settings.request_memory_bytes),
    ):
        if measured > maximum:
            raise CommandError(f"ERR {refusal(limit, measured, maximum).decode()}")


def flag_transaction_error(session: Session, arguments: Sequence[bytes], error: CommandError) -> CommandError:
    """Record that a command was refused before it could run, so that EXEC does nothing. Return the error to send."""
    name = arguments[0].lower()
    if name == b"exec":
        session.reset_transaction()
        return aborted(error)
    if session.queue is not None:
        session.transaction_failed = True
        session.queue.clear()
        return without_retry(error)       # a client would retry on a new connection, outside the transaction
    if name == b"watch":
        _record_failed_watch(session, [b""] if error.code == "FRAME_TOO_LARGE" else arguments[1:])
    return error


def after_rejection(session: Session, name: bytes) -> None:
    """Account for commands that the connection rejected unseen, so that the rest of their transaction fails too.

    `name` is the last WATCH, MULTI, EXEC, DISCARD or RESET among them, in lower case, or empty. If one of them was
    SELECT, a call with that name comes first.
    """
    if name == b"select":
        session.db_unknown = True
    elif name in (b"exec", b"discard", b"reset"):
        session.reset_transaction()
    elif name == b"watch":
        session.reset_transaction()
        session.failed_watches.add(UNKNOWN_KEY)
    elif name == b"multi" or session.queue is not None:
        session.queue, session.transaction_failed = [], True


def _record_failed_watch(session: Session, keys: Sequence[bytes]) -> None:
    if len(keys) > limits.MAX_WATCHED_KEYS or session.db_unknown:
        keys = [b""]
    new = {(session.db, key) if 0 < len(key) <= MAX_KEY_BYTES else UNKNOWN_KEY for key in keys} - session.failed_watches
    nbytes = session.failed_watch_bytes + sum(len(key) for _, key in new)
    if _exceeds_watch_limits(len(session.failed_watches) + len(new), nbytes):
        session.failed_watches.add(UNKNOWN_KEY)
    else:
        session.failed_watches |= new
        session.failed_watch_bytes = nbytes


def _exceeds_watch_limits(count: int, nbytes: int) -> bool:
    return count > limits.MAX_WATCHED_KEYS or nbytes > limits.MAX_WATCHED_BYTES


async def discard(session: Session, arguments: Sequence[bytes]) -> Reply:
    """DISCARD."""
    if session.queue is None:
        raise CommandError("ERR DISCARD without MULTI")
    session.reset_transaction()
    return OK


async def watch(session: Session, arguments: Sequence[bytes]) -> Reply:
    """WATCH key …: make EXEC fail if one of the keys changes before it."""
    if session.queue is not None:
        raise CommandError("ERR WATCH inside MULTI is not allowed")
    try:
        # A cluster client that has lost its primary picks a node for each command, so EXEC could miss this WATCH.
        redirect_to_primary(session, arguments[0])
        db = session.require_db()
        names = dict.fromkeys((db, key) for key in arguments)
        new = [name for name in names if name not in session.watched]
        nbytes = session.watched_bytes + sum(len(key) for _, key in new)
        if _exceeds_watch_limits(len(session.watched) + len(new), nbytes):
            raise CommandError(
                f"ERR a connection can watch at most {limits.MAX_WATCHED_KEYS} keys, with "
                f"{limits.MAX_WATCHED_BYTES >> 20} MiB in total"
            )
        reply = to_reply(await session.read(CommandRequest([[b"watch", *arguments]], db)))
    except CommandError:
        _record_failed_watch(session, arguments)
        raise
    repeated = session.failed_watches.intersection(names) - {UNKNOWN_KEY}
    session.failed_watches -= repeated
    session.failed_watch_bytes -= sum(len(key) for _, key in repeated)
    session.watched |= dict.fromkeys(new, int(reply[1:]))
    session.watched_bytes = nbytes
    return OK


async def unwatch(session: Session, arguments: Sequence[bytes]) -> Reply:
    """UNWATCH."""
    session.unwatch()
    return OK


async def execute(session: Session, arguments: Sequence[bytes]) -> Reply:
    """EXEC: return the replies of all queued commands, including errors, or nil if a watched key has changed."""
    queue, watched = session.queue, session.watched
    changes_db = session.queued_db not in (None, session.db)
    transaction_failed = session.transaction_failed or bool(session.failed_watches)
    if queue is None:
        raise CommandError("ERR EXEC without MULTI")
    session.reset_transaction()
    if transaction_failed:
        raise CommandError("EXECABORT Transaction discarded because of previous errors.")
    with tracking.changing(session) if any(each.changes_tracking for each in queue) else nullcontext():
        return await _run(session, queue, watched, changes_db=changes_db)


async def _run(session: Session, queue: list[QueuedCommand], watched: dict[DbKey, int], *, changes_db: bool) -> Reply:
    has_script = session.service.protocol_version >= EFFECTS_MIN_VERSION and any(each.is_script for each in queue)
    if has_script:
        queue = [_publish_in_engine(session, queued) for queued in queue]
        await session.order_script()
    has_session_commands = any(queued.on_session for queued in queue)
    try:
        with session.shared_deadline():
            if has_session_commands:
                await session.confirm_permissions()
                if not has_script and any(queued.publish for queued in queue):
                    await session.order_publish()
            encoded = await _run_in_engine(session, queue, watched)
    except CommandError as error:
        if error.code == Status.PRECONDITION_FAILED.name:
            return NULL_ARRAY
        session.db_unknown |= changes_db and error.code == Status.OUTCOME_UNKNOWN.name
        raise without_retry(error) from None      # EXEC cannot be sent again without its commands
    if not has_session_commands:
        return EncodedReply(b"".join([b"*%d\r\n" % len(encoded), *encoded]))
    each = iter(encoded)
    replies: list[Reply] = [None if queued.arguments is None else EncodedReply(next(each, b"")) for queued in queue]
    budget = ReplyBudget(session.service.request_limits)
    with suppress(LimitExceeded):       # the engine has its own limit
        budget.spend(sum(map(len, encoded)))
    session.in_exec = True
    try:
        await _run_on_session(queue, replies, budget)
    finally:
        session.in_exec = False
    return replies


def _publish_in_engine(session: Session, queued: QueuedCommand) -> QueuedCommand:
    """Move a PUBLISH to the engine, unless the session must refuse it."""
    if queued.publish is None or queued.publish[1] in session.service.internal_channels:
        return queued
    if queued.publish[0].lower() == b"spublish" and session.service.protocol_version < SHARD_CHANNEL_MIN_VERSION:
        return queued       # an older leader does not know the command
    return QueuedCommand(queued.publish, None, writes=True)


async def _run_in_engine(session: Session, queue: Sequence[QueuedCommand], watched: dict[DbKey, int]) -> list[bytes]:
    """Execute the transaction, and return the encoded replies of the engine's commands."""
    if not watched and all(queued.on_session for queued in queue):
        return []
    commands = [queued.arguments for queued in queue if queued.arguments is not None]
    watches = [(db, key, revision) for (db, key), revision in watched.items()]
    request = CommandRequest(commands, session.db, session.protocol, watches, tracking=session.tracking)
    reply = await (session.write(request) if any(queued.writes for queued in queue) else session.read(request))
    if reply.status != Status.OK:
        raise aborted(engine_error(reply))
    return decode_list(reply.payload)


def aborted(error: CommandError) -> CommandError:
    """Return the reply of an EXEC that has done nothing because of an error."""
    reason = str(without_retry(error)).removeprefix("ERR ")
    return CommandError(f"EXECABORT Transaction discarded because of: {reason}", error.code)


async def _run_on_session(queue: Sequence[QueuedCommand], replies: list[Reply], budget: ReplyBudget) -> None:
    """Run the session commands after the transaction has committed, and store their results in `replies`."""
    dropped = CommandError("ERR the command was executed, but its reply exceeds the size limit of the EXEC reply")
    for index, queued in enumerate(queue):
        if queued.on_session is None:
            continue
        try:
            replies[index] = await queued.on_session()
        except CommandError as error:
            replies[index] = without_retry(error).with_traceback(None)
        try:
            budget.add(replies[index])
        except LimitExceeded:
            replies[index] = dropped
        await pause()


COMMANDS = (
    Command("multi", 1, on_session=begin, queueable=False),
    Command("exec", 1, on_session=execute, queueable=False),
    Command("discard", 1, on_session=discard, queueable=False),
    with_session("watch", watch)._replace(queueable=False, max_arguments=limits.MAX_WATCHED_KEYS),
    Command("unwatch", 1, on_session=unwatch),
)
