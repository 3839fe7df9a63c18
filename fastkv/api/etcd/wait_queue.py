"""The queue of a lock or an election, in the layout of etcd's `concurrency` package.

Each contender has the key `NAME/LEASE`, with its lease ID in hexadecimal. The key with the lowest create revision holds
the lock. Only a linearizable read decides that, and watches merely say when to read again, so neither a leader change
nor a lost watch can admit two holders.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from fastkv._core.codes import MAX_KEY_BYTES, CompareTarget, Relation, Status
from fastkv._core.grpc.call import Code
from fastkv.api.etcd import errors
from fastkv.api.etcd.retries import RETRY_DELAY_S, CallError, Requests, checked, has_status, resolve
from fastkv.api.memory_costs import watch_bytes
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.requests.results import Event, Events, Failure, Page, Record, WriteResult
from fastkv.wire.requests import Compare, Delete, Expiry, GrantLease, Put, Range, Txn, Watch

log = logging.getLogger(__name__)

DEFAULT_TTL_MS = 60_000
"""Of the lease that is granted for a request without one."""
CLEANUP_S = 60.0
"""How long a node tries to remove the key of a waiter that has left."""
SCAN_ATTEMPTS = 3

LEASE_NOT_FOUND = errors.Error(Code.UNKNOWN, errors.LEASE_NOT_FOUND.text)
"""etcd's Lock and Election services do not preserve the code of this error."""


class Entry(NamedTuple):
    """A contender's key."""

    key: bytes
    record: Record

    def exists(self) -> Compare:
        """Return the condition that the key has not been deleted since."""
        return created_at(self.key, self.record.create_revision)


@dataclass(slots=True)
class View:
    """The entries of a queue that concern one call, at one revision."""

    revision: int = 0
    first: Entry | None = None
    own: Entry | None = None
    predecessor: Entry | None = None


def checked_key(key: bytes) -> bytes:
    """Return a key that a request names. Raise CallError if its length is invalid."""
    if not 0 < len(key) <= MAX_KEY_BYTES:
        raise CallError(errors.error_of(Status.KEY_TOO_LARGE if key else Status.INVALID_KEY))
    return key


def created_at(key: bytes, revision: int) -> Compare:
    """Return the condition that a key has this create revision."""
    return Compare(key, CompareTarget.CREATE_REVISION_OF, Relation.EQUAL, revision)


async def lease_or_default(requests: Requests, lease_id: int) -> int:
    """Return the lease that a request names, or a new one if it names none."""
    if lease_id < 0:
        raise CallError(LEASE_NOT_FOUND)
    if lease_id:
        return lease_id
    grant = partial(requests.kv.write_lease, requests.caller, GrantLease(DEFAULT_TTL_MS))
    return int(checked(await requests.once(grant)).number)


class WaitQueue:
    """One call's access to the queue with a given name."""

    def __init__(self, requests: Requests, name: bytes) -> None:
        self._requests = requests
        self.start, self.end = checked_key(name + b"/"), name + b"0"
        requests.memory_bytes += 3 * watch_bytes(self.start, None)      # two watches, and the keys of a view

    async def read(
        self, *, with_values: bool = False, own_key: bytes = b"", before: int = 0, cleanup_s: float = 0
    ) -> View:
        """Read the queue. The predecessor is the last entry that was created before revision `before`."""
        requests = self._requests
        view, cursor, attempts = View(), b"", 1
        while True:
            scan = Range(self.start, self.end, keys_only=not with_values, cursor=cursor)
            result = await requests.repeat(partial(requests.kv.range, requests.caller, scan), cleanup_s=cleanup_s)
            if has_status(result, Status.CURSOR_EXPIRED) and attempts < SCAN_ATTEMPTS:
                view, cursor, attempts = View(), b"", attempts + 1
                continue
            page: Page = checked(result)
            for key, record in page:
                created = record.create_revision
                if view.first is None or created < view.first.record.create_revision:
                    view.first = Entry(key, record)
                if key == own_key:
                    view.own = Entry(key, record)
                elif (view.predecessor.record.create_revision if view.predecessor else 0) < created < before:
                    view.predecessor = Entry(key, record)
            view.revision, cursor = page.revision, page.cursor
            if not cursor:
                return view
            await asyncio.sleep(0)      # later pages are served without a pause

    async def watch(self, watches: Sequence[Watch], is_last: Callable[[Event], bool]) -> None:
        """Pass events to `is_last` until it returns True, a watch is interrupted, or the call ends."""
        requests, call = self._requests, self._requests.call
        if call.is_finished:
            return
        ended: asyncio.Future[Failure | None] = asyncio.get_running_loop().create_future()

        def notify(events: Events | Failure) -> None:
            if isinstance(events, Failure):
                resolve(ended, events)
            elif not ended.done() and any(map(is_last, events)):
                resolve(ended, None)

        call.on_close, call.has_waited = partial(resolve, ended, None), True
        cancels = [requests.kv.watch(requests.caller, each, notify, call.unsent_bytes) for each in watches]
        try:
            failure = await ended
        finally:
            for cancel in cancels:
                cancel()
        if has_status(failure, Status.TOO_MANY_WATCHES):
            checked(failure)
        if failure is not None:     # the next read reports an error that persists
            await asyncio.sleep(RETRY_DELAY_S)

    async def acquire(self, lease_id: int, value: bytes, *, lost: errors.Error) -> tuple[Entry, int, int]:
        """Join the queue and wait to be first. Return the entry, and the revisions of joining and of being first.

        Raise CallError with `lost` if the key is deleted meanwhile. On any error, or if the call ends, leave the queue.
        """
        requests = self._requests
        key = checked_key(b"%b%x" % (self.start, lease_id))
        # Rewriting an existing key keeps its place, and stops an abandoned earlier call from deleting it.
        put = Put(key, value, Expiry(lease_id))
        result = await requests.once(partial(requests.kv.write, requests.caller, put))
        if has_status(result, Status.LEASE_NOT_FOUND):
            raise CallError(LEASE_NOT_FOUND)
        joined: WriteResult = checked(result)
        before = joined.revision
        try:
            while not requests.call.is_finished:
                view = await self.read(own_key=key, before=before)
                if view.own is None or view.own.record.create_revision > joined.revision:
                    raise CallError(lost)
                if view.own.record.create_revision != before:
                    before = view.own.record.create_revision
                    continue
                if view.predecessor is not None:
                    watches = [Watch(each, after=view.revision) for each in (view.predecessor.key, key)]
                    await self.watch(watches, lambda event: event.record is None)
                elif not requests.call.is_finished:
                    return view.own, joined.revision, view.revision
            raise CallError(errors.Error(Code.CANCELLED, "context canceled"))
        except CallError as failed:
            is_token_invalid = requests.caller.revoked and failed.error == errors.PERMISSION_DENIED
            requests.call.finish(*(errors.INVALID_TOKEN if is_token_invalid else failed.error))
            if failed.error != lost:
                try:
                    await self._leave(key, joined)
                except CallError as error:
                    log.warning("could not remove a waiter, which stays until lease %x ends: %s", lease_id, error)
            raise

    async def _leave(self, key: bytes, joined: WriteResult) -> None:
        """Delete the key, unless another call with the same lease may have reported that it is first."""
        requests = self._requests
        requests.caller = UNRESTRICTED      # the waiter's token may have expired, while its lease is still renewed
        compares = [Compare(key, CompareTarget.MOD_REVISION_OF, Relation.EQUAL, joined.revision)]
        while True:
            if not joined.created:      # an earlier call shares the key, so delete it only while it is waiting
                view = await self.read(own_key=key, cleanup_s=CLEANUP_S)
                if view.own is None or view.own.record.mod_revision != joined.revision:
                    return
                if view.first is None or view.first.record.create_revision == view.own.record.create_revision:
                    return
                compares[1:] = [view.first.exists()]
            delete = partial(requests.kv.transact, requests.caller, Txn(compares, [Delete(key)]))
            if checked(await requests.repeat(delete, cleanup_s=CLEANUP_S)).succeeded or joined.created:
                return
