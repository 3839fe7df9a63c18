"""MULTI and what belongs to it: the commands of a connection from there to EXEC are one transaction.

EXEC runs all functions about keys on one `Keyspace`, and `attempts` requires of the watched keys that they still have
the revisions that WATCH saw. A key that was made and deleted again has no revision to show for it, so the history is
asked about those that were not there, and the transaction requires that none was deleted since then (docs/adr/0043).
Commands about the connection, such as PUBLISH, are done behind the transaction, if it was carried out.

Clients send a whole transaction before they read a reply. So whatever is refused from WATCH to EXEC makes EXEC fail.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv.api.redis import limits
from fastkv.api.redis.command_table import ALL, Command
from fastkv.api.redis.errors import without_retry
from fastkv.api.redis.limits import ReplyBudget, TooLarge
from fastkv.api.redis.replies import NO_ARRAY, OK, Answer, Refused, Status
from fastkv.api.redis.session import Ready, Session
from fastkv.api.redis.txn_buffer import Changed, Keyspace, Unstorable

QUEUED = Status("QUEUED")
DELETIONS_SINCE = 5
"""The version of the protocol from which a transaction can ask when a key was deleted."""
UNKNOWN_KEY = b""
"""Stands in `Session.unwatched` for keys that are not remembered. No WATCH of it can succeed."""
YIELD_AFTER_S = 0.01


async def begin(session: Session, arguments: Sequence[bytes]) -> Answer:
    """MULTI."""
    if session.queue is not None:
        raise Refused("ERR MULTI calls can not be nested")
    session.queue = []
    return OK


def queue(session: Session, ready: Ready, arguments: Sequence[bytes]) -> Answer:
    """Take a command between MULTI and EXEC."""
    assert session.queue is not None, "there was MULTI"
    session.queued_bytes += sum(map(len, arguments))
    session.queued_arguments += len(arguments)
    if session.queued_bytes > session.service.config.limits.client_frame_bytes:
        raise Refused("ERR the transaction is longer than limits.client_frame_bytes")
    if len(session.queue) >= limits.MAX_QUEUED_COMMANDS or session.queued_arguments > limits.MAX_QUEUED_ARGUMENTS:
        raise Refused(
            f"ERR the transaction exceeds {limits.MAX_QUEUED_COMMANDS} commands or {limits.MAX_QUEUED_ARGUMENTS} "
            "arguments; split it"
        )
    if not session.spoilt:
        session.queue.append(ready)
    return QUEUED


def spoil(session: Session, arguments: Sequence[bytes], refusal: Refused) -> Refused:
    """Record that a command was refused before it could run, so that EXEC does nothing. Return the error to send."""
    name = arguments[0].lower()
    if name == b"exec":
        session.forget_transaction()
        reason = str(without_retry(refusal)).removeprefix("ERR ")
        return Refused(f"EXECABORT Transaction discarded because of: {reason}", refusal.code)
    if session.queue is not None:
        session.spoilt = True
        session.queue.clear()
        return without_retry(refusal)       # a client would retry on a new connection, outside the transaction
    if name == b"watch":
        _note_unwatched(session, [UNKNOWN_KEY] if refusal.code == "FRAME_TOO_LARGE" else arguments[1:])
    return refusal


def after_rejection(session: Session, name: bytes) -> None:
    """Account for commands that the connection rejected unseen, so that the rest of their transaction fails too.

    `name` is the last WATCH, MULTI, EXEC, DISCARD or RESET among them, in lower case, or empty.
    """
    if name in (b"exec", b"discard", b"reset"):
        session.forget_transaction()
    elif name == b"watch":
        session.forget_transaction()
        session.unwatched.add(UNKNOWN_KEY)
    elif name == b"multi" or session.queue is not None:
        session.queue, session.spoilt = [], True


def _note_unwatched(session: Session, keys: Sequence[bytes]) -> None:
    if len(session.unwatched) + len(keys) > limits.MAX_WATCHED_KEYS:
        keys = [UNKNOWN_KEY]
    session.unwatched.update(key if len(key) <= MAX_KEY_BYTES else UNKNOWN_KEY for key in keys)


async def discard(session: Session, arguments: Sequence[bytes]) -> Answer:
    """DISCARD."""
    if session.queue is None:
        raise Refused("ERR DISCARD without MULTI")
    session.forget_transaction()
    return OK


async def watch(session: Session, arguments: Sequence[bytes]) -> Answer:
    """WATCH key …: EXEC does nothing if one of them has changed by then."""
    if session.queue is not None:
        raise Refused("ERR WATCH inside MULTI is not allowed")

    def look(keys: Keyspace) -> dict[bytes, int]:
        keys.get_many(arguments)
        return keys.relied_on | dict.fromkeys(keys.due, 0)

    try:
        if len(session.watched) + len(set(arguments) - session.watched.keys()) > limits.MAX_WATCHED_KEYS:
            raise Refused(f"ERR a connection can watch at most {limits.MAX_WATCHED_KEYS} keys")
        seen = await session.carry_out(look, arguments, writes=False)
    except Refused:
        _note_unwatched(session, arguments)
        raise
    session.unwatched.difference_update(arguments)
    session.watched = seen | session.watched
    if missed := [key for key in seen if not seen[key]]:
        session.missed = dict.fromkeys(missed, session.service.status().revision) | session.missed
    return OK


async def unwatch(session: Session, arguments: Sequence[bytes]) -> Answer:
    """UNWATCH."""
    session.watched, session.missed, session.unwatched = {}, {}, set()
    return OK


async def execute(session: Session, arguments: Sequence[bytes]) -> Answer:
    """EXEC: the answers of all commands, errors among them. Nil if a watched key has changed."""
    queue, watched, missed = session.queue, session.watched, session.missed
    spoilt = session.spoilt or bool(session.unwatched)
    if queue is None:
        raise Refused("ERR EXEC without MULTI")
    session.forget_transaction()
    if spoilt:
        raise Refused("EXECABORT Transaction discarded because of previous errors.")
    spent = ReplyBudget()
    looked_at = [*watched, *(key for ready in queue for key in ready.keys)]

    def all_of_them(keys: Keyspace) -> list[Answer]:
        nonlocal spent
        spent = ReplyBudget()
        keys.require(watched)
        revision = session.service.unchanged_until(missed)
        if revision is None:
            raise Changed
        if session.service.protocol_version >= DELETIONS_SINCE:
            keys.not_deleted |= dict.fromkeys(missed, revision)
        with keys.rolled_back_if_too_large():
            return _run_on_keys(keys, queue, spent)

    try:
        if any(ready.on_session for ready in queue):
            await session.confirm_permissions()
        answers = await session.carry_out(all_of_them, looked_at, writes=any(ready.writes for ready in queue))
    except Changed:
        return NO_ARRAY
    except TooLarge as error:
        raise Refused(f"EXECABORT Transaction discarded because of: {str(error).removeprefix('ERR ')}") from None
    except Refused as refusal:
        raise without_retry(refusal) from None      # EXEC cannot be sent again without its commands
    session.in_exec = True
    try:
        await _run_on_session(queue, answers, spent)
    finally:
        session.in_exec = False
    return answers


def _run_on_keys(keys: Keyspace, queue: Sequence[Ready], budget: ReplyBudget) -> list[Answer]:
    """Run the commands about keys, and return their replies, with None for the other commands."""
    answers: list[Answer] = []
    until_s = time.thread_time() + limits.MAX_TRANSACTION_S
    for number, ready in enumerate(queue, 1):
        try:
            answer = ready.on_keys(keys) if ready.on_keys else None
        except TooLarge:
            raise
        except Refused as refusal:
            if ready.writes and isinstance(refusal, Unstorable):
                raise TooLarge(str(refusal)) from None
            answer = refusal.with_traceback(None)
        budget.add(answer)
        answers.append(answer)
        if number % 8 == 0 and time.thread_time() > until_s:
            raise TooLarge(f"ERR the transaction ran for more than {limits.MAX_TRANSACTION_S:g} s; split it")
    return answers


async def _run_on_session(queue: Sequence[Ready], answers: list[Answer], budget: ReplyBudget) -> None:
    """Run the other commands, after the transaction has committed, and put their replies into `answers`."""
    yield_at_s = time.monotonic() + YIELD_AFTER_S
    dropped = Refused("ERR the command was executed, but its reply does not fit into that of EXEC")
    for place, ready in enumerate(queue):
        if ready.on_session is None:
            continue
        try:
            answers[place] = await ready.on_session()
        except Refused as refusal:
            answers[place] = without_retry(refusal).with_traceback(None)
        try:
            budget.add(answers[place])
        except TooLarge:
            answers[place] = dropped
        if time.monotonic() > yield_at_s:
            await asyncio.sleep(0)
            yield_at_s = time.monotonic() + YIELD_AFTER_S


COMMANDS = (
    Command("multi", 1, on_session=begin, in_multi=False),
    Command("exec", 1, on_session=execute, in_multi=False),
    Command("discard", 1, on_session=discard, in_multi=False),
    Command("watch", -2, on_session=watch, keys=ALL, in_multi=False),
    Command("unwatch", 1, on_session=unwatch),
)
