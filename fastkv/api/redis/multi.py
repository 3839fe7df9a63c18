"""MULTI, EXEC, DISCARD, WATCH and UNWATCH.

EXEC runs all queued key handlers on one `TxnBuffer`, and commits only if the watched keys still have the revisions that
WATCH saw. A key that was created and deleted again has no revision to compare. So for keys that did not exist, EXEC
checks the history, and the transaction requires that they were not deleted since (docs/adr/0043). Session commands,
such as PUBLISH, run after the transaction has committed. So does SELECT, but each key handler is bound to its database
when it is queued.

Clients send a whole transaction before they read a reply. So any command rejected between WATCH and EXEC makes EXEC
fail.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Sequence
from contextlib import suppress

from fastkv._core.codes import COMPARE_DELETION_MIN_VERSION, MAX_KEY_BYTES, Status
from fastkv.api.redis import limits
from fastkv.api.redis.command_table import ALL_KEYS, Command
from fastkv.api.redis.databases import parse_db
from fastkv.api.redis.errors import without_retry
from fastkv.api.redis.limits import LimitExceeded, ReplyBudget
from fastkv.api.redis.replies import NULL_ARRAY, OK, CommandError, Reply, SimpleString
from fastkv.api.redis.session import BoundCommand, Session
from fastkv.api.redis.txn_buffer import DbKey, StorageLimitError, TxnBuffer, WatchedKeyChanged

QUEUED = SimpleString("QUEUED")
UNKNOWN_KEY = (0, b"")
"""A placeholder in `Session.failed_watches` for keys that are not recorded. A WATCH of it can never succeed."""
YIELD_AFTER_S = 0.01


async def begin(session: Session, arguments: Sequence[bytes]) -> Reply:
    """MULTI."""
    if session.queue is not None:
        raise CommandError("ERR MULTI calls can not be nested")
    session.queue = []
    return OK


def queue(session: Session, bound: BoundCommand, arguments: Sequence[bytes]) -> Reply:
    """Queue a command between MULTI and EXEC."""
    assert session.queue is not None, "called only after MULTI"
    session.queued_bytes += sum(map(len, arguments))
    session.queued_arguments += len(arguments)
    if session.queued_bytes > session.service.config.limits.client_frame_bytes:
        raise CommandError("ERR the transaction exceeds limits.client_frame_bytes")
    if len(session.queue) >= limits.MAX_QUEUED_COMMANDS or session.queued_arguments > limits.MAX_QUEUED_ARGUMENTS:
        raise CommandError(
            f"ERR the transaction exceeds {limits.MAX_QUEUED_COMMANDS} commands or {limits.MAX_QUEUED_ARGUMENTS} "
            "arguments; split it"
        )
    if not session.transaction_failed:
        session.queue.append(bound)
    if arguments[0].lower() == b"select":
        with suppress(CommandError):        # EXEC reports the error
            session.queued_db = parse_db(arguments[1], session.service.config.limits.databases)
    return QUEUED


def flag_transaction_error(session: Session, arguments: Sequence[bytes], error: CommandError) -> CommandError:
    """Record that a command was refused before it could run, so that EXEC does nothing. Return the error to send."""
    name = arguments[0].lower()
    if name == b"exec":
        session.reset_transaction()
        reason = str(without_retry(error)).removeprefix("ERR ")
        return CommandError(f"EXECABORT Transaction discarded because of: {reason}", error.code)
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
    names = {(session.db, key) if 0 < len(key) <= MAX_KEY_BYTES else UNKNOWN_KEY for key in keys}
    too_many = _exceeds_watch_limits(session.failed_watches | names)
    session.failed_watches |= {UNKNOWN_KEY} if too_many or session.db_unknown else names


def _exceeds_watch_limits(names: Collection[DbKey]) -> bool:
    return len(names) > limits.MAX_WATCHED_KEYS or sum(len(key) for _, key in names) > limits.MAX_WATCHED_BYTES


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

    def read_revisions(keys: TxnBuffer) -> dict[DbKey, int]:
        keys.db = session.db
        keys.get_many(arguments)
        return keys.read_revisions | dict.fromkeys(keys.expired, 0)

    try:
        db = session.require_db()
        names = [(db, key) for key in arguments]
        if _exceeds_watch_limits({*session.watched, *names}):
            raise CommandError(
                f"ERR a connection can watch at most {limits.MAX_WATCHED_KEYS} keys, with "
                f"{limits.MAX_WATCHED_BYTES >> 20} MiB in total"
            )
        seen = await session.execute(read_revisions, names, writes=False)
    except CommandError:
        _record_failed_watch(session, arguments)
        raise
    session.failed_watches.difference_update(name for name in names if name != UNKNOWN_KEY)
    session.watched = seen | session.watched
    if absent := [key for key in seen if not seen[key]]:
        session.watched_absent = dict.fromkeys(absent, session.service.status().revision) | session.watched_absent
    return OK


async def unwatch(session: Session, arguments: Sequence[bytes]) -> Reply:
    """UNWATCH."""
    session.watched, session.watched_absent, session.failed_watches = {}, {}, set()
    return OK


async def execute(session: Session, arguments: Sequence[bytes]) -> Reply:
    """EXEC: return the replies of all queued commands, including errors, or nil if a watched key has changed."""
    queue, watched, absent = session.queue, session.watched, session.watched_absent
    changes_db = session.queued_db not in (None, session.db)
    transaction_failed = session.transaction_failed or bool(session.failed_watches)
    if queue is None:
        raise CommandError("ERR EXEC without MULTI")
    session.reset_transaction()
    if transaction_failed:
        raise CommandError("EXECABORT Transaction discarded because of previous errors.")
    spent = ReplyBudget()
    read_keys = [*watched, *(key for bound in queue for key in bound.keys)]

    def run_all(keys: TxnBuffer) -> list[Reply]:
        nonlocal spent
        spent = ReplyBudget()
        keys.require(watched)
        revision = session.service.unchanged_until(absent)
        if revision is None:
            raise WatchedKeyChanged
        if session.service.protocol_version >= COMPARE_DELETION_MIN_VERSION:
            keys.not_deleted |= dict.fromkeys(absent, revision)
        with keys.rolled_back_if_too_large():
            return _run_on_keys(keys, queue, spent)

    try:
        with session.shared_deadline():
            if any(bound.on_session for bound in queue):
                await session.confirm_permissions()
            replies = await session.execute(run_all, read_keys, writes=any(bound.writes for bound in queue))
    except WatchedKeyChanged:
        return NULL_ARRAY
    except LimitExceeded as error:
        raise CommandError(f"EXECABORT Transaction discarded because of: {str(error).removeprefix('ERR ')}") from None
    except CommandError as error:
        session.db_unknown |= changes_db and error.code == Status.OUTCOME_UNKNOWN.name
        raise without_retry(error) from None      # EXEC cannot be sent again without its commands
    session.in_exec = True
    try:
        await _run_on_session(queue, replies, spent)
    finally:
        session.in_exec = False
    return replies


def _run_on_keys(keys: TxnBuffer, queue: Sequence[BoundCommand], budget: ReplyBudget) -> list[Reply]:
    """Run the key handlers and return their replies, with None for session commands."""
    replies: list[Reply] = []
    until_s = time.thread_time() + limits.MAX_TRANSACTION_S
    for number, bound in enumerate(queue, 1):
        try:
            reply = bound.on_keys(keys) if bound.on_keys else None
        except LimitExceeded:
            raise
        except CommandError as error:
            if bound.writes and isinstance(error, StorageLimitError):
                raise LimitExceeded(str(error)) from None
            reply = error.with_traceback(None)
        budget.add(reply)
        replies.append(reply)
        if number % 8 == 0 and time.thread_time() > until_s:
            raise LimitExceeded(f"ERR the transaction ran for more than {limits.MAX_TRANSACTION_S:g} s; split it")
    return replies


async def _run_on_session(queue: Sequence[BoundCommand], replies: list[Reply], budget: ReplyBudget) -> None:
    """Run the session commands after the transaction has committed, and store their results in `replies`."""
    yield_at_s = time.monotonic() + YIELD_AFTER_S
    dropped = CommandError("ERR the command was executed, but its reply exceeds the size limit of the EXEC reply")
    for index, bound in enumerate(queue):
        if bound.on_session is None:
            continue
        try:
            replies[index] = await bound.on_session()
        except CommandError as error:
            replies[index] = without_retry(error).with_traceback(None)
        try:
            budget.add(replies[index])
        except LimitExceeded:
            replies[index] = dropped
        if time.monotonic() > yield_at_s:
            await asyncio.sleep(0)
            yield_at_s = time.monotonic() + YIELD_AFTER_S


COMMANDS = (
    Command("multi", 1, on_session=begin, queueable=False),
    Command("exec", 1, on_session=execute, queueable=False),
    Command("discard", 1, on_session=discard, queueable=False),
    Command("watch", -2, on_session=watch, keys=ALL_KEYS, queueable=False),
    Command("unwatch", 1, on_session=unwatch),
)
