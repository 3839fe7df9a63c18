"""MULTI and what belongs to it: the commands of a connection from there to EXEC are one transaction.

EXEC runs all functions about keys on one `Keyspace`, and `attempts` requires of the watched keys that they still have
the revisions that WATCH saw. A key that was made and deleted again has no revision to show for it, so the history is
asked about those that were not there, and the transaction requires that none was deleted since then (docs/adr/0043).
Commands about the connection, such as PUBLISH, are done behind the transaction, if it was carried out.
"""

from __future__ import annotations

from collections.abc import Sequence

from fastkv.faces.redis.answers import NO_ARRAY, OK, Answer, Refused, Status
from fastkv.faces.redis.keyspace import Changed, Keyspace
from fastkv.faces.redis.session import Ready, Session
from fastkv.faces.redis.table import ALL, Command

QUEUED = Status("QUEUED")
DELETIONS_SINCE = 5
"""The version of the protocol from which a transaction can ask when a key was deleted."""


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
    if session.queued_bytes > session.service.config.limits.client_frame_bytes:
        session.queue.clear()
        raise Refused("ERR the transaction is longer than limits.client_frame_bytes")
    session.queue.append(ready)
    return QUEUED


def spoil(session: Session, name: bytes, refusal: Refused) -> Refused:
    """Note that a command was not possible at all, so that EXEC does nothing. What to answer."""
    if name.lower() == b"exec":
        session.forget_transaction()
        return Refused(f"EXECABORT Transaction discarded because of: {str(refusal).removeprefix('ERR ')}")
    session.spoilt = session.queue is not None
    return refusal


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

    seen = await session.attempts.carry_out(look, arguments)
    session.watched = seen | session.watched
    if missed := [key for key in seen if not seen[key]]:
        session.missed = dict.fromkeys(missed, session.service.status().revision) | session.missed
    return OK


async def unwatch(session: Session, arguments: Sequence[bytes]) -> Answer:
    """UNWATCH."""
    session.watched, session.missed = {}, {}
    return OK


async def execute(session: Session, arguments: Sequence[bytes]) -> Answer:
    """EXEC: the answers of all commands, errors among them. Nil if a watched key has changed."""
    queue, spoilt, watched, missed = session.queue, session.spoilt, session.watched, session.missed
    if queue is None:
        raise Refused("ERR EXEC without MULTI")
    session.forget_transaction()
    if spoilt:
        raise Refused("EXECABORT Transaction discarded because of previous errors.")
    looked_at = [*watched, *(key for ready in queue for key in ready.keys)]

    def all_of_them(keys: Keyspace) -> list[Answer]:
        keys.require(watched)
        revision = session.service.unchanged_until(missed)
        if revision is None:
            raise Changed
        if session.service.protocol_version >= DELETIONS_SINCE:
            keys.not_deleted |= dict.fromkeys(missed, revision)
        return [_on(keys, ready) for ready in queue]

    try:
        answers = await session.carry_out(all_of_them, looked_at, writes=any(ready.writes for ready in queue))
    except Changed:
        return NO_ARRAY
    return [told if each.on_keys else await _behind(each) for each, told in zip(queue, answers, strict=True)]


def _on(keys: Keyspace, ready: Ready) -> Answer:
    try:
        return ready.on_keys(keys) if ready.on_keys else None
    except Refused as refusal:
        return refusal


async def _behind(ready: Ready) -> Answer:
    try:
        return await ready.on_session() if ready.on_session else None
    except Refused as refusal:
        return refusal


COMMANDS = (
    Command("multi", 1, on_session=begin, in_multi=False),
    Command("exec", 1, on_session=execute, in_multi=False),
    Command("discard", 1, on_session=discard, in_multi=False),
    Command("watch", -2, on_session=watch, keys=ALL, in_multi=False),
    Command("unwatch", 1, on_session=unwatch),
)
