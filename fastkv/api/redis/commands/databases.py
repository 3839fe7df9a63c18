"""Numbered databases: SELECT, FLUSHDB, FLUSHALL and SWAPDB.

The engine executes a flush, as it does in a transaction or script. If it cannot log each key, ranges are deleted.
Every node reads the strings that it deletes, so a store that may not be in memory is always flushed in batches.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager

from fastkv._core.codes import Status
from fastkv._core.limits import max_changed_keys
from fastkv._core.redis.commands.databases import DIRECT_FLUSH
from fastkv._core.redis.declarations.command_spec import Spec
from fastkv.api.redis.command_table import Command, with_session
from fastkv.api.redis.commands.arguments import is_flush_mode
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply
from fastkv.api.redis.service_call import call_service, to_reply, try_service
from fastkv.api.redis.session import Session
from fastkv.errors import FastKVError, error_for
from fastkv.service.requests.command_request import CommandRequest
from fastkv.service.requests.paged_deletion import Patience, delete_in_batches
from fastkv.service.requests.results import Page, TxnResult, WriteResult
from fastkv.wire.requests import Delete, DeleteRange, Range, Txn

FIRST_KEY = b"\0"
BATCH_PATIENCE_S = 30.0
"""How long a flush repeats one batch."""
MAX_ATOMIC_BYTES = 1 << 30
BATCH_BYTES = 16 << 20
"""The size of the keys and values in one batch, if they have the average size."""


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
    is_large = _exceeds_memory(session, databases)
    with session.shared_deadline():
        try:
            if not is_large:
                return to_reply(await session.write(request))
        except CommandError as error:
            if error.code != Status.TRANSACTION_TOO_LARGE.name:
                raise
        if not is_flush_mode(command[1:]):      # the engine may not have checked it
            raise CommandError(SYNTAX_ERROR)
        is_done = False
        if await _may_fit_one_entry(session, databases) and not is_large:
            async with session.timeout(Status.OUTCOME_UNKNOWN):
                is_done = await _delete_atomically(session, [DeleteRange(FIRST_KEY, b"", db) for db in databases])
    if not is_done:
        await _flush_in_batches(session, databases)
    if (tracker := session.tracker) is not None:
        tracker.invalidate_all()        # this node may not have applied the deletions yet
    return OK


def _exceeds_memory(session: Session, databases: Iterable[int]) -> bool:
    live_bytes = session.service.status().live_bytes
    return sum(live_bytes.get(db, 0) for db in databases) > session.clients.budget.share(1, MAX_ATOMIC_BYTES)


async def _may_fit_one_entry(session: Session, databases: Iterable[int]) -> bool:
    """Return False if the keys are certainly too many. To find that out, every node would read them from its disk."""
    await session.confirm_state()
    counts = session.service.status().databases
    return sum(counts.get(db, 0) for db in databases) <= max_changed_keys(session.service.request_limits)


async def _flush_in_batches(session: Session, databases: Iterable[int]) -> None:
    store = _SessionStore(session)
    patience = Patience(BATCH_PATIENCE_S, session.service.request_time)
    status = session.service.status()
    try:
        for db in databases:
            batch_keys = BATCH_BYTES * status.databases.get(db, 1) // max(1, status.live_bytes.get(db, 0))
            await delete_in_batches(store, DeleteRange(FIRST_KEY, b"", db), patience, max(2, batch_keys))
    except FastKVError as error:
        raise CommandError(f"UNCERTAIN the flush may have deleted only some keys: {error}", error.code) from None


async def _delete_atomically(session: Session, ranges: Sequence[DeleteRange]) -> bool:
    """Delete the keys in these ranges. Return False, and delete none, if they are too many for one entry."""
    session.state.wrote = True
    kv = session.service.kv
    caller = session.caller
    result: WriteResult | TxnResult | None
    if len(ranges) == 1:
        result = await try_service(lambda done: kv.write(caller, ranges[0], done), Status.TOO_MANY_KEYS)
    elif session.service.local_shard.slots is not None:        # a transaction has one slot
        return False
    else:
        result = await try_service(lambda done: kv.transact(caller, Txn(then=ranges), done), Status.TOO_MANY_KEYS)
    return result is not None


class _SessionStore:
    """The `paged_deletion.Store` of a Redis client."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._kv = session.service.kv

    async def scan(self, request: Range) -> Page:
        """Read a page, within the time that a command has."""
        with _as_service_error():
            async with self._session.timeout(Status.TIMEOUT):
                return await call_service(lambda done: self._kv.range(self._session.caller, request, done))

    async def delete(self, request: Delete | DeleteRange, *, if_revision: int | None = None) -> WriteResult:
        """Delete keys. Only the node times this out: it can tell that one which waits for a checkpoint was not done."""
        self._session.state.wrote = True
        caller = self._session.caller
        with _as_service_error():
            return await call_service(lambda done: self._kv.write(caller, request, done, if_revision=if_revision))


@contextmanager
def _as_service_error() -> Iterator[None]:
    """Raise the CommandError for a status as a FastKVError with the same code and reason."""
    try:
        yield
    except CommandError as error:
        converted = error_for(Status[error.code], str(error).partition(" ")[2])
        converted.code = error.code     # SHUTTING_DOWN shares its class with NO_LEADER, which is retried
        raise converted from None


COMMANDS = (
    with_session("flushall", flush_all),
    with_session("flushdb", flush_db),
    with_session("select", select),
    Command("swapdb", 3, Spec(flags="write fast", categories="keyspace dangerous"), on_session=swap, no_multi=True),
)
