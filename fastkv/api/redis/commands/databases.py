"""Numbered databases: SELECT, FLUSHDB, FLUSHALL and SWAPDB.

SELECT does not depend on the cluster's protocol version. While the cluster cannot store another database yet, each
write to one fails instead. A failed SELECT would be worse: ioredis only logs it, and then uses database 0.

The engine executes a flush, as it does in a transaction or script. If it cannot log each key, ranges are deleted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import replace

from fastkv._core.codes import MAX_KEYS_PER_ENTRY, Status
from fastkv._core.redis.command_spec import Spec
from fastkv._core.redis.commands.databases import DIRECT_FLUSH
from fastkv.api.redis.command_table import Command, with_session
from fastkv.api.redis.commands.arguments import is_flush_mode
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply
from fastkv.api.redis.service_call import call_service, to_reply, try_service
from fastkv.api.redis.session import Session
from fastkv.service.command_request import CommandRequest
from fastkv.service.results import Page, TxnResult, WriteResult
from fastkv.wire.requests import DeleteRange, Range, Txn

FIRST_KEY = b"\0"
RETRY_S = 0.05
BATCH_PATIENCE_S = 30.0
"""How long a flush repeats one batch."""
_TRANSIENT = frozenset(
    status.name for status in (Status.CURSOR_EXPIRED, Status.TIMEOUT, Status.NO_LEADER, Status.OVERLOADED)
)
"""OUTCOME_UNKNOWN is excluded: that batch could still be applied after the reply, and delete newer keys."""
_NEEDS_RANGES = frozenset({Status.TRANSACTION_TOO_LARGE.name, Status.UNSUPPORTED.name})


async def select(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SELECT index: use this database for later commands."""
    session.state.select(session.run_local([b"select", *arguments])[1])
    return OK


async def swap(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SWAPDB index1 index2: return an error, because a key's database is part of its name in the store."""
    raise CommandError("ERR SWAPDB is not supported by fastkv; use MOVE, or let clients SELECT the other database")


async def flush_db(session: Session, arguments: Sequence[bytes]) -> Reply:
    """FLUSHDB [ASYNC|SYNC]: delete all keys of the selected database, atomically if they fit into one log entry."""
    return await _flush(session, [b"flushdb", *arguments], [session.require_db()])


async def flush_all(session: Session, arguments: Sequence[bytes]) -> Reply:
    """FLUSHALL [ASYNC|SYNC]: delete the keys of all databases, atomically if they fit into one log entry."""
    return await _flush(session, [b"flushall", *arguments], range(session.service.config.limits.databases))


async def _flush(session: Session, command: list[bytes], databases: Sequence[int]) -> Reply:
    prefix = [DIRECT_FLUSH, b"%d" % databases[0], b"%d" % (databases[-1] + 1)]
    request = CommandRequest([[*prefix, *command]], tracking=session.tracking)
    with session.shared_deadline():
        try:
            return to_reply(await session.write(request))
        except CommandError as error:
            if error.code not in _NEEDS_RANGES:
                raise
        if not is_flush_mode(command[1:]):      # an older leader has not checked it
            raise CommandError(SYNTAX_ERROR)
        if not session.service.capabilities.databases:     # the engine has waited for a read round
            databases = databases[:1]
        async with session.timeout(Status.OUTCOME_UNKNOWN):
            is_done = await _delete_atomically(session, [DeleteRange(FIRST_KEY, b"", db) for db in databases])
    if not is_done:
        await _flush_in_batches(session, databases)
    if (tracker := session.tracker) is not None:
        tracker.invalidate_all()        # this node may not have applied the deletions yet
    return OK


async def _flush_in_batches(session: Session, databases: Iterable[int]) -> None:
    try:
        for db in databases:
            await _delete_in_batches(session, DeleteRange(FIRST_KEY, b"", db), MAX_KEYS_PER_ENTRY)
    except CommandError as error:
        reason = str(error).partition(" ")[2]
        raise CommandError(f"UNCERTAIN the flush may have deleted only some keys: {reason}", error.code) from None


async def _delete_atomically(session: Session, ranges: Sequence[DeleteRange]) -> bool:
    """Delete the keys in these ranges. Return False, and delete none, if they are too many for one entry."""
    session.state.wrote = True
    kv, caller = session.service.kv, session.caller
    result: WriteResult | TxnResult | None
    if len(ranges) == 1:
        result = await try_service(lambda done: kv.write(caller, ranges[0], done), Status.TOO_MANY_KEYS)
    elif session.service.shards.local.slots is not None:        # a transaction has one slot
        return False
    else:
        result = await try_service(lambda done: kv.transact(caller, Txn(then=ranges), done), Status.TOO_MANY_KEYS)
    return result is not None


async def _delete_in_batches(session: Session, keys: DeleteRange, batch_size: int) -> None:
    """Delete the keys in a range, about `batch_size` per log entry.

    Only the node times a deletion out, because it can tell that one which still waits for a checkpoint was not done.
    """
    request, start = Range(keys.start, keys.end, batch_size, keys_only=True, db=keys.db), keys.start
    now = session.service.request_time
    progressed_at = now()
    while True:
        try:
            names, cursor = await _read_page(session, request)
            # The page's last key is left to the next batch, because the key after it may be too long for a bound.
            batch = DeleteRange(start, names[-1] if cursor else keys.end, keys.db)
            if batch.start != batch.end and not await _delete_atomically(session, [batch]):
                if batch_size == 1:
                    raise CommandError("ERR the shard is deleting the keys of a split; retry afterwards")
                await _delete_in_batches(session, batch, max(1, batch_size // 2))
        except CommandError as error:
            if error.code not in _TRANSIENT or now() - progressed_at >= BATCH_PATIENCE_S:
                raise
            # A flush needs no consistent view, and rebuilding a closed one from the history is slow.
            request = replace(request, start=start, cursor=b"")
            await asyncio.sleep(RETRY_S)
            continue
        if not cursor:
            return
        request, start, progressed_at = replace(request, cursor=cursor), batch.end, now()


async def _read_page(session: Session, request: Range) -> tuple[list[bytes], bytes]:
    """Return the keys in one page of a range, and the cursor of the next page, which is empty after the last."""
    async with session.timeout(Status.TIMEOUT):
        page: Page = await call_service(lambda done: session.service.kv.range(session.caller, request, done))
    return [key for key, _ in page], page.cursor


COMMANDS = (
    with_session("flushall", flush_all),
    with_session("flushdb", flush_db),
    with_session("select", select),
    Command("swapdb", 3, Spec(flags="write fast", categories="keyspace dangerous"), on_session=swap, no_multi=True),
)
