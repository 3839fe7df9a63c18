"""The synchronous client: a thin wrapper that runs `AsyncClient` on a background thread.

Every call runs a coroutine on that thread's loop and waits for it. The semantics are therefore those of `AsyncClient`,
and calls from several threads are pipelined on one connection. Ctrl-C cancels the request immediately, but a write that
was already sent may still be applied.

A forked child has only the thread that forked, so the client resets itself there. Its next call starts a new thread,
connections and session, and leaves those of the parent untouched.
"""

import os
import warnings
import weakref
from collections.abc import Callable, Coroutine, Iterable
from types import TracebackType
from typing import Any, Self, SupportsIndex

from fastkv.client.aio import AsyncClient
from fastkv.client.loop_thread import LoopThread
from fastkv.client.recipes.blocking import BlockingRecipesMixin
from fastkv.client.results import ConsistencyName, Duration, Item, Number, Pairs, Text, Written
from fastkv.client.signatures import init_signature_from, signature_from
from fastkv.client.sync_wrappers import SyncLease, SyncScan, SyncTransaction, SyncWatch
from fastkv.client.transaction import Transaction
from fastkv.wire.client import LOG_ENTRIES
from fastkv.wire.watches import Leases


def _stop_unclosed(thread: LoopThread, client: AsyncClient) -> None:
    """Stop the thread of an unclosed client when the client is garbage-collected or the interpreter exits."""
    if thread.started:
        warnings.warn("a fastkv.Client was not closed; use it in a `with` block", ResourceWarning, stacklevel=2)
    thread.stop(client.close)


class Client(BlockingRecipesMixin):
    """A synchronous client. It is thread-safe, and remains usable in both processes after a fork.

    The constructor and every method have the same arguments, results and exceptions as in `AsyncClient`, which
    documents them. The client connects on first use; `connect` creates one that is already connected.

    Example:
        with fastkv.Client("localhost:9001") as kv:
            kv.put("greeting", "hello")
    """

    @init_signature_from(AsyncClient.__init__)
    def __init__(self, endpoints: str | Iterable[str] | None = None, **options: Any) -> None:
        self._make: Callable[[], AsyncClient] = lambda: AsyncClient(endpoints, **options)
        self._watches: weakref.WeakSet[SyncWatch] = weakref.WeakSet()
        self._begin()
        _clients.add(self)

    def _begin(self) -> None:
        self._client = self._make()
        self._thread = LoopThread()
        self._finalizer = weakref.finalize(self, _stop_unclosed, self._thread, self._client)

    def _reset_after_fork(self) -> None:
        """Replace the loop thread and the async client in a forked child, where the thread and its locks are unusable.
        """
        was_open = self._finalizer.detach()
        self._begin()
        for watch in list(self._watches):
            watch.resume_after_fork(self._client.resume_inherited)
        if not was_open:
            self.close()

    def _call[T](self, make: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine on the current loop thread, which changes after a fork."""
        return self._thread.call(make)

    def connect(self, timeout: float | None = None) -> None:
        """Connect to any node, so that connection errors surface now. See `AsyncClient.connect`.

        Example:
            kv.connect(timeout=2)
        """
        self._thread.call(lambda: self._client.connect(timeout))

    def close(self) -> None:
        """Close all connections and stop the background thread. See `AsyncClient.close`.

        Example:
            kv.close()
        """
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
        ttl: Duration | None = None,
        lease: SupportsIndex | None = None,
        replace_type: bool = False,
        timeout: float | None = None,
    ) -> int:
        """Store a value and return the revision of the write. See `AsyncClient.put`.

        Example:
            revision = kv.put("session:7", "john", ttl=1800)
        """
        return self._thread.call(
            lambda: self._client.put(
                key, value, if_revision=if_revision, ttl=ttl, lease=lease, replace_type=replace_type, timeout=timeout
            )
        )

    def delete(self, key: Text, *, if_revision: int | None = None, timeout: float | None = None) -> bool:
        """Delete a key and return whether it existed. See `AsyncClient.delete`.

        Example:
            existed = kv.delete("user:john")
        """
        return self._thread.call(lambda: self._client.delete(key, if_revision=if_revision, timeout=timeout))

    def get(
        self,
        key: Text,
        *,
        consistency: ConsistencyName = "linearizable",
        revision: int | None = None,
        timeout: float | None = None,
    ) -> Item:
        """Read a key. If it does not exist, the item is false and its `value` is None. See `AsyncClient.get`.

        Example:
            print(kv.get("user:john").text)
        """
        return self._thread.call(
            lambda: self._client.get(key, consistency=consistency, revision=revision, timeout=timeout)
        )

    def put_many(
        self,
        items: Pairs,
        *,
        ttl: Duration | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,
    ) -> Written:
        """Store many values with pipelined writes, not atomically. See `AsyncClient.put_many`.

        Example:
            kv.put_many({"stock:7": "4", "stock:8": "0"})
        """
        return self._thread.call(lambda: self._client.put_many(items, ttl=ttl, lease=lease, timeout=timeout))

    def get_many(
        self, keys: Iterable[Text], *, consistency: ConsistencyName = "linearizable", timeout: float | None = None
    ) -> list[Item]:
        """Read many keys and return one item per key, in order. See `AsyncClient.get_many`.

        Example:
            first, second = kv.get_many(["stock:7", "stock:8"])
        """
        return self._thread.call(lambda: self._client.get_many(keys, consistency=consistency, timeout=timeout))

    def delete_prefix(self, prefix: Text, *, timeout: float | None = None) -> int:
        """Delete all keys with a prefix and return their number. See `AsyncClient.delete_prefix`.

        Example:
            count = kv.delete_prefix("sessions/")
        """
        return self._thread.call(lambda: self._client.delete_prefix(prefix, timeout=timeout))

    def delete_all(self, *, timeout: float | None = None) -> int:
        """Delete every key and return their number. See `AsyncClient.delete_all`.

        Example:
            kv.delete_all()
        """
        return self._thread.call(lambda: self._client.delete_all(timeout=timeout))

    def incr(
        self, key: Text, by: int = 1, *, ttl: Duration | None = None, timeout: float | None = None
    ) -> Number:
        """Atomically add to an integer and return the new value. See `AsyncClient.incr`.

        Example:
            visits = kv.incr("visits")
        """
        return self._thread.call(lambda: self._client.incr(key, by, ttl=ttl, timeout=timeout))

    def append(
        self, key: Text, value: Text, *, ttl: Duration | None = None, timeout: float | None = None
    ) -> Number:
        """Atomically append to a value and return its new length in bytes. See `AsyncClient.append`.

        Example:
            length = kv.append("visitors", "john,")
        """
        return self._thread.call(lambda: self._client.append(key, value, ttl=ttl, timeout=timeout))

    def get_and_set(
        self,
        key: Text,
        value: Text,
        *,
        if_revision: int | None = None,
        ttl: Duration | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,
    ) -> Item:
        """Atomically store a value and return the previous item. See `AsyncClient.get_and_set`.

        Example:
            previous = kv.get_and_set("theme", "dark")
        """
        return self._thread.call(
            lambda: self._client.get_and_set(
                key, value, if_revision=if_revision, ttl=ttl, lease=lease, timeout=timeout
            )
        )

    def get_and_delete(self, key: Text, *, if_revision: int | None = None, timeout: float | None = None) -> Item:
        """Atomically delete a key and return its item. See `AsyncClient.get_and_delete`.

        Example:
            ticket = kv.get_and_delete("ticket:1")
        """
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
        db: int | None = None,
        timeout: float | None = None,
    ) -> SyncScan:
        """Return an iterator over a range of keys, from one consistent view. See `AsyncClient.scan`.

        Example:
            for item in kv.scan("user:"):
                print(item.key, item.text)
        """
        scan = self._client.scan(
            prefix,
            start=start,
            end=end,
            limit=limit,
            reverse=reverse,
            keys_only=keys_only,
            consistency=consistency,
            revision=revision,
            db=db,
            timeout=timeout,
        )
        return SyncScan(self._call, scan)

    def txn(self, *, timeout: float | None = None) -> SyncTransaction:
        """Create a transaction that is committed at the end of its `with` block. See `AsyncClient.txn`.

        Example:
            with kv.txn() as t:
                t.require("stock:7", "!=", value="0")
                left = t.incr("stock:7", -1)
            print(left.result)
        """
        return SyncTransaction(lambda transaction: self.commit(transaction, timeout=timeout))

    def commit(self, transaction: Transaction, *, timeout: float | None = None) -> Transaction:
        """Commit a transaction and return it with its results. See `AsyncClient.commit`.

        Example:
            t = fastkv.Transaction()
            t.put("a", "1")
            print(kv.commit(t).revision)
        """
        return self._thread.call(lambda: self._client.commit(transaction, timeout=timeout))

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        after: int | None = None,
        prev: bool = False,
    ) -> SyncWatch:
        """Return an iterator over the changes to a key, a prefix or all keys. See `AsyncClient.watch`.

        Example:
            with kv.watch(prefix="flags/") as changes:
                for change in changes:
                    print(change.kind, change.key, change.text)
        """
        watch = SyncWatch(self._call, self._client.watch(key, prefix=prefix, after=after, prev=prev))
        self._watches.add(watch)
        return watch

    def lease(self, ttl: Duration) -> SyncLease:
        """Create a lease that is renewed in the background during a `with` block. See `AsyncClient.lease`.

        Example:
            with kv.lease(10) as lease:
                kv.put("workers/host-1", "up", lease=lease)
        """
        return SyncLease(self._call, self._client.lease(ttl))

    def grant(self, ttl: Duration, *, timeout: float | None = None) -> int:
        """Grant a lease of `ttl` seconds and return its ID. See `AsyncClient.grant`.

        Example:
            kv.put("session:7", "john", lease=kv.grant(1800))
        """
        return self._thread.call(lambda: self._client.grant(ttl, timeout=timeout))

    def keep_alive(self, lease: SupportsIndex, *, timeout: float | None = None) -> float:
        """Renew a lease once and return its TTL in seconds. See `AsyncClient.keep_alive`.

        Example:
            kv.keep_alive(lease_id)
        """
        return self._thread.call(lambda: self._client.keep_alive(lease, timeout=timeout))

    def revoke(self, lease: SupportsIndex, *, timeout: float | None = None) -> None:
        """Revoke a lease and delete its keys. See `AsyncClient.revoke`.

        Example:
            kv.revoke(lease_id)
        """
        self._thread.call(lambda: self._client.revoke(lease, timeout=timeout))

    def leases(self, lease: SupportsIndex = 0, *, timeout: float | None = None) -> Leases:
        """List all leases, or describe one lease and its keys. See `AsyncClient.leases`.

        Example:
            print(kv.leases(lease_id).keys)
        """
        return self._thread.call(lambda: self._client.leases(lease, timeout=timeout))

    def admin(self, request: dict[str, Any], *, timeout: float | None = None) -> dict[str, Any]:
        """List or change the members, transfer leadership, or manage users and roles. See `AsyncClient.admin`.

        Example:
            kv.admin({"do": "transfer", "to": "node-2"})
        """
        return self._thread.call(lambda: self._client.admin(request, timeout=timeout))

    def log(self, first: int = 0, limit: int = LOG_ENTRIES, *, timeout: float | None = None) -> dict[str, Any]:
        """Return human-readable entries of the connected node's Raft log. See `AsyncClient.log`.

        Example:
            entries = kv.log(limit=5)["entries"]
        """
        return self._thread.call(lambda: self._client.log(first, limit, timeout=timeout))

    def status(self, *, timeout: float | None = None) -> dict[str, Any]:
        """Return the cluster status as seen by the connected node. See `AsyncClient.status`.

        Example:
            print(kv.status()["cluster_size"])
        """
        return self._thread.call(lambda: self._client.status(timeout=timeout))


_clients: weakref.WeakSet[Client] = weakref.WeakSet()


def _reset_clients_after_fork() -> None:
    for client in list(_clients):
        client._reset_after_fork()


if hasattr(os, "register_at_fork"):  # Windows does not fork
    os.register_at_fork(after_in_child=_reset_clients_after_fork)


@signature_from(Client)
def connect(endpoints: str | Iterable[str] | None = None, **options: Any) -> Client:
    """Create a synchronous client and connect it. The arguments are those of `AsyncClient`.

    Returns:
        A connected `Client`. Use it in a `with` block, or call `close`.

    Raises:
        Unavailable: No node responded in time.
        FastKVError: The nodes rejected the client; see `AsyncClient.connect`.
        ValueError: An argument is invalid, or two arguments conflict.

    Example:
        with fastkv.connect("localhost:9001,localhost:9002") as kv:
            kv.put("greeting", "hello")
    """
    client = Client(endpoints, **options)
    try:
        client.connect()
    except BaseException:
        client.close()
        raise
    return client
