"""The synchronous client: the asyncio client on a thread of its own, and nothing more.

Every call hands a coroutine to that thread's loop and waits for it, so the semantics are exactly those of
`AsyncClient`, calls of several threads are pipelined on one connection, and a Ctrl-C ends the waiting at once (the
request is cancelled; a write that was already sent may still be applied).

A forked process has no thread but the one that forked. So the client begins anew there: its next call starts a thread
and makes connections and a session of its own, and the parent's stay the parent's.
"""

from __future__ import annotations

import os
import warnings
import weakref
from collections.abc import Callable, Coroutine, Iterable
from types import TracebackType
from typing import Any, Self, SupportsIndex, TypeVar

from fastkv.client.addresses import DEFAULT_ENDPOINT
from fastkv.client.aio import AsyncClient
from fastkv.client.loop_thread import LoopThread
from fastkv.client.recipes.blocking import BlockingRecipesMixin
from fastkv.client.results import ConsistencyName, Item, Number, Pairs, Text, Written
from fastkv.client.signatures import init_signature_from, signature_from
from fastkv.client.sync_wrappers import SyncLease, SyncScan, SyncTransaction, SyncWatch
from fastkv.client.transaction import Transaction, warn_if_empty
from fastkv.wire.client import LOG_ENTRIES
from fastkv.wire.watches import Leases

T = TypeVar("T")


def _stop_unclosed(thread: LoopThread, client: AsyncClient) -> None:
    """Stop the thread of a client that nobody has closed, when it is dropped or the interpreter ends."""
    if thread.started:
        warnings.warn("a fastkv.Client was not closed; use it in a `with` block", ResourceWarning, stacklevel=2)
    thread.stop(client.close)


class Client(BlockingRecipesMixin):
    """A synchronous client of a cluster; may be used from several threads at once. The parameters of `AsyncClient`."""

    @init_signature_from(AsyncClient.__init__)
    def __init__(self, endpoints: str | Iterable[str] = DEFAULT_ENDPOINT, **options: Any) -> None:
        self._make: Callable[[], AsyncClient] = lambda: AsyncClient(endpoints, **options)
        self._watches: weakref.WeakSet[SyncWatch] = weakref.WeakSet()
        self._begin()
        _clients.add(self)

    def _begin(self) -> None:
        self._client = self._make()
        self._thread = LoopThread()
        self._finalizer = weakref.finalize(self, _stop_unclosed, self._thread, self._client)

    def _reset_after_fork(self) -> None:
        """In a forked child: neither the thread nor its locks can be used."""
        was_open = self._finalizer.detach()
        self._begin()
        for watch in list(self._watches):
            watch.go_on(self._client.go_on_with)
        if not was_open:
            self.close()

    def _call(self, make: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine on the present thread: a forked process has another one."""
        return self._thread.call(make)

    def connect(self, timeout: float | None = None) -> None:
        """Connect to some node, so that what is wrong shows here; see `AsyncClient.connect`."""
        self._thread.call(lambda: self._client.connect(timeout))

    def close(self) -> None:
        """Close the connections and end the thread. Calls under way in other threads end with an error."""
        self._finalizer.detach()
        self._thread.stop(self._client.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def put(
        self,
        key: Text,
        value: Text,
        *,
        if_revision: int | None = None,
        ttl: float | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,
    ) -> int:
        """Store a value, and return the cluster's revision of this write. See `AsyncClient.put`."""
        return self._thread.call(
            lambda: self._client.put(key, value, if_revision=if_revision, ttl=ttl, lease=lease, timeout=timeout)
        )

    def delete(self, key: Text, *, if_revision: int | None = None, timeout: float | None = None) -> bool:
        """Delete a key, and return whether it existed. See `AsyncClient.delete`."""
        return self._thread.call(lambda: self._client.delete(key, if_revision=if_revision, timeout=timeout))

    def get(
        self,
        key: Text,
        *,
        consistency: ConsistencyName = "linearizable",
        revision: int | None = None,
        timeout: float | None = None,
    ) -> Item:
        """Read a key. If it does not exist, the item's `value` is None. See `AsyncClient.get`."""
        return self._thread.call(
            lambda: self._client.get(key, consistency=consistency, revision=revision, timeout=timeout)
        )

    def put_many(
        self,
        items: Pairs,
        *,
        ttl: float | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,
    ) -> Written:
        """Store many values, pipelined; no transaction. See `AsyncClient.put_many`."""
        return self._thread.call(lambda: self._client.put_many(items, ttl=ttl, lease=lease, timeout=timeout))

    def get_many(
        self, keys: Iterable[Text], *, consistency: ConsistencyName = "linearizable", timeout: float | None = None
    ) -> list[Item]:
        """Read many keys, as of one moment; an item for each. See `AsyncClient.get_many`."""
        return self._thread.call(lambda: self._client.get_many(keys, consistency=consistency, timeout=timeout))

    def delete_prefix(self, prefix: Text, *, timeout: float | None = None) -> int:
        """Delete the keys that begin with `prefix`, and return how many there were. See `AsyncClient.delete_prefix`."""
        if warn_if_empty(prefix):       # in this thread, so that the warning names the caller's line
            return self.delete_all(timeout=timeout)
        return self._thread.call(lambda: self._client.delete_prefix(prefix, timeout=timeout))

    def delete_all(self, *, timeout: float | None = None) -> int:
        """Delete every key, and return how many there were. See `AsyncClient.delete_all`."""
        return self._thread.call(lambda: self._client.delete_all(timeout=timeout))

    def incr(
        self, key: Text, by: int = 1, *, ttl: float | None = None, timeout: float | None = None
    ) -> Number:
        """Add to a whole number, and return the sum. See `AsyncClient.incr`."""
        return self._thread.call(lambda: self._client.incr(key, by, ttl=ttl, timeout=timeout))

    def append(
        self, key: Text, value: Text, *, ttl: float | None = None, timeout: float | None = None
    ) -> Number:
        """Append to the value of a key, and return how many bytes it has then. See `AsyncClient.append`."""
        return self._thread.call(lambda: self._client.append(key, value, ttl=ttl, timeout=timeout))

    def get_and_set(
        self,
        key: Text,
        value: Text,
        *,
        if_revision: int | None = None,
        ttl: float | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,
    ) -> Item:
        """Store a value, and return the item that it replaces. See `AsyncClient.get_and_set`."""
        return self._thread.call(
            lambda: self._client.get_and_set(
                key, value, if_revision=if_revision, ttl=ttl, lease=lease, timeout=timeout
            )
        )

    def get_and_delete(self, key: Text, *, if_revision: int | None = None, timeout: float | None = None) -> Item:
        """Delete a key, and return the item that there was. See `AsyncClient.get_and_delete`."""
        return self._thread.call(lambda: self._client.get_and_delete(key, if_revision=if_revision, timeout=timeout))

    def scan(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        consistency: ConsistencyName = "linearizable",
        revision: int | None = None,
        timeout: float | None = None,
    ) -> SyncScan:
        """The items of a range, in order; all show one view of the data. See `AsyncClient.scan`."""
        scan = self._client.scan(
            prefix,
            start=start,
            end=end,
            limit=limit,
            reverse=reverse,
            keys_only=keys_only,
            consistency=consistency,
            revision=revision,
            timeout=timeout,
        )
        return SyncScan(self._call, scan)

    def txn(self, *, timeout: float | None = None) -> SyncTransaction:
        """A transaction that is committed at the end of its `with` block. See `AsyncClient.txn`."""
        return SyncTransaction(lambda transaction: self.commit(transaction, timeout=timeout))

    def commit(self, transaction: Transaction, *, timeout: float | None = None) -> Transaction:
        """Carry out a transaction, and return it with what came of it. See `AsyncClient.commit`."""
        return self._thread.call(lambda: self._client.commit(transaction, timeout=timeout))

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        after: int | None = None,
        prev: bool = False,
        former: bool = False,
    ) -> SyncWatch:
        """The changes of a key or of keys with a prefix, as they happen. See `AsyncClient.watch`."""
        watch = SyncWatch(self._call, self._client.watch(key, prefix=prefix, after=after, prev=prev or former))
        self._watches.add(watch)
        return watch

    def lease(self, ttl: float) -> SyncLease:
        """A lease that is kept alive in the background: `with kv.lease(10) as lease:`. See `AsyncClient.lease`."""
        return SyncLease(self._call, self._client.lease(ttl))

    def grant(self, ttl: float, *, timeout: float | None = None) -> int:
        """Grant a lease of `ttl` seconds, and return its id. See `AsyncClient.grant`."""
        return self._thread.call(lambda: self._client.grant(ttl, timeout=timeout))

    def keep_alive(self, lease: SupportsIndex, *, timeout: float | None = None) -> float:
        """Let a lease begin anew, and return for how many seconds. See `AsyncClient.keep_alive`."""
        return self._thread.call(lambda: self._client.keep_alive(lease, timeout=timeout))

    def revoke(self, lease: SupportsIndex, *, timeout: float | None = None) -> None:
        """End a lease, and its keys. See `AsyncClient.revoke`."""
        self._thread.call(lambda: self._client.revoke(lease, timeout=timeout))

    def leases(self, lease: SupportsIndex = 0, *, timeout: float | None = None) -> Leases:
        """All leases, or one with its keys. See `AsyncClient.leases`."""
        return self._thread.call(lambda: self._client.leases(lease, timeout=timeout))

    def admin(self, request: dict[str, Any], *, timeout: float | None = None) -> dict[str, Any]:
        """Change or list the members, or change the leader. See `AsyncClient.admin`."""
        return self._thread.call(lambda: self._client.admin(request, timeout=timeout))

    def log(self, first: int = 0, limit: int = LOG_ENTRIES, *, timeout: float | None = None) -> dict[str, Any]:
        """Entries of the connected node's log, for a person to read. See `AsyncClient.log`."""
        return self._thread.call(lambda: self._client.log(first, limit, timeout=timeout))

    def status(self, *, timeout: float | None = None) -> dict[str, Any]:
        """The cluster as the connected node sees it. See `AsyncClient.status`."""
        return self._thread.call(lambda: self._client.status(timeout=timeout))


_clients: weakref.WeakSet[Client] = weakref.WeakSet()


def _reset_clients_after_fork() -> None:
    for client in list(_clients):
        client._reset_after_fork()


if hasattr(os, "register_at_fork"):  # Windows does not fork
    os.register_at_fork(after_in_child=_reset_clients_after_fork)


@signature_from(Client)
def connect(endpoints: str | Iterable[str] = DEFAULT_ENDPOINT, **options: Any) -> Client:
    """A connected synchronous client, to be used in a `with` block. The parameters and errors of `AsyncClient`."""
    client = Client(endpoints, **options)
    try:
        client.connect()
    except BaseException:
        client.close()
        raise
    return client
