"""The asyncio client."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import replace
from types import TracebackType
from typing import Any, Self, SupportsIndex

from fastkv.client.addresses import DEFAULT_ENDPOINT, parse_endpoints
from fastkv.client.admin import AdminMixin
from fastkv.client.bulk_writes import normalize_pairs
from fastkv.client.coalescing import SMALL_BYTES, unwrap_item, unwrap_revision
from fastkv.client.connection import Reply
from fastkv.client.environment import (
    credentials_from_env,
    db_from_env,
    endpoints_from_env,
    tls_from_env,
    trusted_network_from_env,
)
from fastkv.client.leases import LeaseMixin
from fastkv.client.marshalling import (
    check_if_revision,
    check_keys,
    consistency_code,
    error_from_reply,
    item_from_reply,
    key_bytes,
    number_of,
    past_revision,
    previous_item,
    revision_of,
    text_bytes,
)
from fastkv.client.merged_scan import MergedScan
from fastkv.client.multi_key import RangeDeletion, read_atomically
from fastkv.client.recipes.factory import RecipesMixin
from fastkv.client.results import ConsistencyName, Duration, Item, Number, Pairs, Text, Written
from fastkv.client.routed_bulk import get_all, put_all
from fastkv.client.router import Route, Router
from fastkv.client.scan import Scan, scan_request
from fastkv.client.settings import Settings, check_db
from fastkv.client.tls import ClientCert, ClientTls, TlsOption, create_client_tls, encode_credentials
from fastkv.client.transaction import (
    AsyncTransaction,
    Transaction,
    check_deleted_prefix,
    encode_increment,
    lease_field,
    prefix_range,
)
from fastkv.client.transport_errors import ClientClosed
from fastkv.client.watch import Watch, watch_request
from fastkv.client.watch_stream import ChangeFeed
from fastkv.codec import CommandFlag, FrameFlag, Kind, Opcode, Status, encode_command
from fastkv.errors import AnswerLost, Moved, PreconditionFailed
from fastkv.wire.client import (
    PINNED_CLIENT_ID,
    RESERVE_CLIENT_ID,
    ROUTING_CLIENT_ID,
    decode_write_result,
    encode_append_argument,
    encode_get,
    encode_get_as_of,
)


class AsyncClient(AdminMixin, LeaseMixin, RecipesMixin):
    """An asyncio client that pipelines requests, follows the leader and reconnects automatically.

    A client is bound to one event loop. Keys and values are `bytes`, or `str`, which is encoded as UTF-8.

    In addition to the exceptions that it documents, every method that contacts the cluster may raise:

    * `Unavailable`, `Overloaded`, `Timeout` or another `NotDone`: nothing was done, so it is safe to retry.
    * `OutcomeUnknown`, for writes only: the write was sent, but no response arrived in time.
    * `Unauthenticated` or `PermissionDenied`, if the cluster requires authentication.
    * `InvalidKey` or `KeyTooLarge`, for a key that is empty or longer than 65,000 bytes.
    * `InvalidDatabase`, if the cluster has no database `db`.
    * `WrongType`, if a write stores a string and the key holds a JSON document or a Redis collection.
    * `CrossSlot` or `Sharded`, if a sharded cluster cannot execute the call; see docs/scale-out.md.
    * `ClientClosed`, after `close`.

    Args:
        endpoints: Binary protocol addresses, as `"h1:9001,h2:9001"` or a list. One reachable node is enough.
            The default is `"localhost:9001"`.
        db: The database that the client's keys, watches and recipes are in; 0 by default.
        timeout: The default time limit of a call in seconds, including retries. It starts when the call gets an
            in-flight slot; a queued call times out only if no request is answered for this long. A method's own
            `timeout` argument covers the whole call, including queueing.
        connect_timeout: The seconds that one address may take to accept a connection and complete the handshake.
            Password authentication gets 4 seconds more.
        max_in_flight: The maximum number of concurrent requests. Further calls are queued.
        cluster: The expected cluster name. If set, nodes of other clusters are rejected with `WrongCluster`.
        credentials: A raw HTTP `Authorization` value. It takes precedence over `user`, `password` and `token`.
        tls: True to use TLS with the system trust store, the path of a CA bundle or directory, or an `SSLContext`.
        cert: The client certificate: one file that includes the key, or a `(certificate, key)` pair of files.
            New connections use the current contents of the `tls` and `cert` files.
        user: The user name, for password authentication.
        password: The password of `user`.
        token: An access token, instead of `user` and `password`.
        trusted_network: If True, send a password or token without `tls` to any address. Otherwise, that raises
            `Unauthenticated` unless the address is loopback.
        follow_leader: If False, use only the given endpoints, and so one shard. This is for tools that inspect a node.
        exactly_once: If True, open a session before the first write, so that a write whose response is lost can be
            resent and is applied only once. If False, such a write raises `OutcomeUnknown`.
        from_env: If True, take the endpoints, `db`, `tls`, `cert`, `trusted_network` and the credentials from the
            command line's `FASTKV_…` environment variables, unless they are given as arguments.
        use_reserve: If True, connect even to a node that has reached `limits.connections`, if the user has an
            administrative permission. This is for administrative tools, because the reserve is small.

    Raises:
        ValueError: An argument is invalid, or two arguments conflict.
        OSError: A certificate or key file cannot be loaded.

    Example:
        async with fastkv.AsyncClient("localhost:9001,localhost:9002") as kv:
            await kv.put("greeting", "hello")
    """

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        db: int | None = None,
        timeout: float = 5.0,
        connect_timeout: float = 1.0,
        max_in_flight: int = 4096,
        cluster: str = "",
        credentials: Text = b"",
        tls: TlsOption | ClientTls = False,
        cert: ClientCert | None = None,
        user: str = "",
        password: str = "",
        token: str = "",
        trusted_network: bool = False,
        follow_leader: bool = True,
        exactly_once: bool = True,
        from_env: bool = False,
        use_reserve: bool = False,
    ) -> None:
        if endpoints is None:
            endpoints = (from_env and endpoints_from_env()) or DEFAULT_ENDPOINT
        if db is None:
            db = db_from_env() if from_env else 0
        if from_env:
            tls, cert = tls_from_env(tls, cert)
            trusted_network = trusted_network or trusted_network_from_env()
            if not (credentials or user or password or token):
                credentials = credentials_from_env()
        settings = Settings(
            timeout_s=timeout,
            connect_timeout_s=connect_timeout,
            max_in_flight=max_in_flight,
            cluster=cluster,
            credentials=text_bytes(credentials, "credentials") or encode_credentials(user, password, token),
            tls=create_client_tls(tls, cert),
            trusted_network=trusted_network,
            follow_leader=follow_leader,
            db=db,
            client_id=RESERVE_CLIENT_ID if use_reserve else ROUTING_CLIENT_ID if follow_leader else PINNED_CLIENT_ID,
        )
        self._router = Router(parse_endpoints(endpoints), settings, exactly_once=exactly_once)
        self._cluster = self._router.seed.cluster
        self._feeds: set[ChangeFeed] = set()

    async def connect(self, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Connect to any node. This is optional: calls connect on demand, and `async with` calls this method.

        Args:
            timeout: The time limit for this call, in seconds.

        Raises:
            Unavailable: No node responded in time.
            WrongCluster: The nodes belong to a different cluster.
            Unauthenticated: The credentials were rejected.
            Unsupported: The nodes run a release before 0.6, or are pinned to a protocol version below 11.

        Example:
            kv = fastkv.AsyncClient("localhost:9001")
            await kv.connect()
        """
        await self._cluster.connect(timeout)

    async def close(self) -> None:
        """Close all connections and watches. Leaving an `async with` block calls this method.

        Calls in progress raise `ClientClosed`, or `OutcomeUnknown` if they have already sent a write.

        Example:
            await kv.close()
        """
        await self._router.close()
        for feed in list(self._feeds):
            await feed.end(ClientClosed())
        self._feeds.clear()

    async def __aenter__(self) -> Self:
        try:
            await self.connect()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    async def put(
        self,
        key: Text,
        value: Text,
        *,
        if_revision: int | None = None,
        ttl: Duration | None = None,
        lease: SupportsIndex | None = None,
        replace_type: bool = False,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> int:
        """Store a value. Without `ttl` or `lease`, this clears any expiry that the key had.

        Args:
            key: The key, 1 to 65,000 bytes.
            value: The value.
            if_revision: Write only if the key is at this revision. 0 means that the key must not exist.
            ttl: Expire the key after this many seconds.
            lease: Attach the key to this lease, given as a `Lease` or an ID. Cannot be combined with `ttl`.
            replace_type: Also replace a JSON document or a Redis collection, instead of raising `WrongType`.
            timeout: The time limit for this call, in seconds.

        Returns:
            The revision of this write.

        Raises:
            PreconditionFailed: `if_revision` did not match. The exception's `revision` is the key's current revision.
            ValueTooLarge: The value exceeds the cluster's limit.
            LeaseNotFound: The lease does not exist or has expired.
            ValueError: `ttl`, `lease` or `if_revision` is out of range, or both `ttl` and `lease` are given.

        Example:
            revision = await kv.put("config", "v1", if_revision=0)
            await kv.put("config", "v2", if_revision=revision)
        """
        encoded, data = key_bytes(key), text_bytes(value, "a value")
        if if_revision is None and ttl is None and lease is None and timeout is None and not replace_type:
            coalesced = self._router.route(encoded).puts.join((encoded, data), len(data) <= SMALL_BYTES)
            if coalesced is not None and type(outcome := await coalesced) is not Moved:
                return unwrap_revision(outcome)
        compare, expiry = check_if_revision(if_revision), lease_field(ttl, lease)
        flags = CommandFlag.REPLACE_TYPE if replace_type else 0
        reply = await self._write(Opcode.PUT, Kind.ENTRY_PUT, encoded, data, compare, timeout, expiry, flags)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        return revision_of(reply)

    async def put_many(
        self,
        items: Pairs,
        *,
        ttl: Duration | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Written:
        """Store many values with pipelined writes. This is not atomic: other clients may see some writes first.

        All keys and value types are validated before anything is sent. If every write fails in the same way, this
        raises the same exception as `put`.

        Args:
            items: A mapping, or an iterable of `(key, value)` pairs. For a duplicate key, the last value is stored.
            ttl: Expire each key after this many seconds.
            lease: Attach each key to this lease. Cannot be combined with `ttl`.
            timeout: The time limit for the whole call, in seconds. By default, each batch has the client's timeout.

        Returns:
            The number of keys written, the number of those that are new, and the revision of the last write.

        Raises:
            PartlyDone: The writes had different outcomes. Its `not_done` has the keys that were not written, and its
                `unknown` the keys that may have been.

        Example:
            written = await kv.put_many({"stock:7": "4", "stock:8": "0"})
            print(written.keys, written.created)
        """
        values, expiry = normalize_pairs(items), lease_field(ttl, lease)
        tally = await put_all(self._router, values, expiry, self._remaining_timeout(timeout))
        tally.finish()
        return Written(tally.done, tally.created, tally.revision)

    async def get_many(
        self,
        keys: Iterable[Text],
        *,
        consistency: ConsistencyName = "linearizable",
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> list[Item]:
        """Read many keys.

        A linearizable read is atomic, except across the hash slots of shards.

        Args:
            keys: The keys to read. Pass a single key in a list too.
            consistency: "linearizable", "lease" or "stale"; see `get`.
            timeout: The time limit for the whole call, in seconds.

        Returns:
            One item per key, in the order of `keys`. The item of a missing key is false and has no value.

        Raises:
            TooLarge: An atomic read exceeds the limits of one request.
            ValueError: `consistency` is invalid.

        Example:
            first, second = await kv.get_many(["stock:7", "stock:8"])
        """
        remaining_s, encoded = self._remaining_timeout(timeout), list(map(key_bytes, check_keys(keys)))
        if consistency == "linearizable" and len(encoded) > 1:
            items = await read_atomically(self._router, encoded, remaining_s())
            if items is not None:
                return items
        return await get_all(self._router, encoded, consistency_code(consistency), remaining_s)

    def _remaining_timeout(self, timeout_s: float | None) -> Callable[[], float | None]:
        """Return a function that yields the time left for a multi-request call, or None if it has no own timeout."""
        until = self._cluster.deadline(timeout_s)
        if timeout_s is None:
            return lambda: None
        loop = asyncio.get_running_loop()
        return lambda: max(until - loop.time(), 0.001)

    async def delete(
        self,
        key: Text,
        *,
        if_revision: int | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> bool:
        """Delete a key.

        Args:
            key: The key.
            if_revision: Delete only if the key is at this revision.
            timeout: The time limit for this call, in seconds.

        Returns:
            True if the key existed.

        Raises:
            PreconditionFailed: `if_revision` did not match.

        Example:
            existed = await kv.delete("user:john")
        """
        encoded, compare = key_bytes(key), check_if_revision(if_revision)
        reply = await self._write(Opcode.DELETE, Kind.ENTRY_DELETE, encoded, b"", compare, timeout)
        if reply.status not in (Status.OK, Status.KEY_NOT_FOUND):
            raise error_from_reply(reply)
        return reply.status == Status.OK

    async def delete_prefix(
        self, prefix: Text, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> int:
        """Delete all keys with a prefix.

        The keys are deleted atomically, at one revision. A range that exceeds the limits of one request is deleted in
        chunks, so other clients may see a partial result. With shards, it covers all of them, each at a revision of
        its own.

        Args:
            prefix: The key prefix.
            timeout: The time limit for the whole call, in seconds.

        Returns:
            The number of keys deleted. Its `revision` attribute is the (last) revision.

        Raises:
            PartlyDone: Only some keys were deleted. Call again to delete the rest.
            ValueError: `prefix` is empty. `delete_all` deletes every key.

        Example:
            count = await kv.delete_prefix("sessions/")
        """
        return await self._delete_prefix(check_deleted_prefix(prefix), timeout)

    async def delete_all(self, *, timeout: float | None = None) -> int:  # noqa: ASYNC109
        """Delete every key, with the same atomicity as `delete_prefix`.

        Args:
            timeout: The time limit for the whole call, in seconds.

        Returns:
            The number of keys deleted.

        Raises:
            PartlyDone: Only some keys were deleted. Call again to delete the rest.

        Example:
            await kv.delete_all()
        """
        return await self._delete_prefix(b"", timeout)

    async def _delete_prefix(self, prefix: Text, timeout_s: float | None) -> int:
        remaining_s, (first, end) = self._remaining_timeout(timeout_s), prefix_range(prefix)
        return await RangeDeletion(self._router, remaining_s).run(first, end)

    async def incr(
        self, key: Text, by: int = 1, *, ttl: Duration | None = None, timeout: float | None = None  # noqa: ASYNC109
    ) -> Number:
        """Atomically add to an integer that is stored as decimal text. A missing key counts as 0.

        Args:
            key: The key.
            by: The amount to add, which may be negative.
            ttl: Expire the key after this many seconds. A key that already has an expiry keeps it.
            timeout: The time limit for this call, in seconds.

        Returns:
            The new value. Its `revision` attribute is the revision of this write.

        Raises:
            NotANumber: The stored value is not a signed 64-bit integer, or the sum would overflow.
            ValueError: `by` or `ttl` is out of range.

        Example:
            allowed = await kv.incr("calls:john", ttl=60) <= 100
        """
        number, expiry = encode_increment(by), lease_field(ttl, None)
        reply = await self._write(Opcode.INCR, Kind.ENTRY_INCR, key_bytes(key), number, None, timeout, expiry)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        return number_of(reply)

    async def append(
        self, key: Text, value: Text, *, ttl: Duration | None = None, timeout: float | None = None  # noqa: ASYNC109
    ) -> Number:
        """Atomically append to a value. A missing key counts as empty.

        Args:
            key: The key.
            value: The data to append.
            ttl: Expire the key after this many seconds. A key that already has an expiry keeps it.
            timeout: The time limit for this call, in seconds.

        Returns:
            The new length in bytes. Its `revision` attribute is the revision of this write.

        Raises:
            ValueTooLarge: The result would exceed the cluster's limit. Nothing was changed.

        Example:
            length = await kv.append("visitors", "john,")
        """
        data, expiry = encode_append_argument(text_bytes(value, "a value")), lease_field(ttl, None)
        reply = await self._write(Opcode.APPEND_VALUE, Kind.ENTRY_APPEND, key_bytes(key), data, None, timeout, expiry)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        return number_of(reply)

    async def get_and_set(
        self,
        key: Text,
        value: Text,
        *,
        if_revision: int | None = None,
        ttl: Duration | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Item:
        """Atomically store a value and return the previous item. The arguments apply as in `put`.

        Returns:
            The previous item, which is false if the key did not exist. `replaced_at` is the revision of this write.

        Raises:
            PreconditionFailed: `if_revision` did not match.
            ValueTooLarge: The value exceeds the cluster's limit.
            LeaseNotFound: The lease does not exist or has expired.
            AnswerLost: The write was applied, but the response was lost and was too large to keep for the retry.

        Example:
            previous = await kv.get_and_set("theme", "dark")
            print(previous.text)
        """
        encoded, data, compare = key_bytes(key), text_bytes(value, "a value"), check_if_revision(if_revision)
        expiry = lease_field(ttl, lease)
        reply = await self._write(Opcode.GET_AND_SET, Kind.ENTRY_GET_AND_SET, encoded, data, compare, timeout, expiry)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        return previous_item(encoded, reply)

    async def get_and_delete(
        self,
        key: Text,
        *,
        if_revision: int | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Item:
        """Atomically delete a key and return its item. The arguments are those of `delete`.

        Returns:
            The deleted item, with the revision of the delete in `replaced_at`. It is false if the key did not exist.

        Raises:
            PreconditionFailed: `if_revision` did not match.
            AnswerLost: The key was deleted, but the response was lost and was too large to keep for the retry.

        Example:
            if ticket := await kv.get_and_delete("ticket:1"):
                print(ticket.text)
        """
        encoded, compare = key_bytes(key), check_if_revision(if_revision)
        reply = await self._write(Opcode.GET_AND_DELETE, Kind.ENTRY_GET_AND_DELETE, encoded, b"", compare, timeout)
        if reply.status == Status.KEY_NOT_FOUND:
            return Item(encoded, None)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        return previous_item(encoded, reply)

    def _write(
        self,
        opcode: int,
        kind: int,
        key: bytes,
        value: bytes,
        compare: int | None,
        timeout_s: float | None,
        lease: int | None = None,
        flags: int = 0,
    ) -> Coroutine[Any, Any, Reply]:
        return self._router.send(key, timeout_s, Route.write, opcode, kind, key, value, compare, lease, flags)

    async def get(
        self,
        key: Text,
        *,
        consistency: ConsistencyName = "linearizable",
        revision: int | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Item:
        """Read a key.

        Args:
            key: The key.
            consistency: "linearizable" sees every write that was acknowledged before the call. "lease" does too, but
                the leader relies on its clock instead of contacting a majority. "stale" returns the node's local state
                immediately, and sets the item's `applied_index` and `age_ms`.
            revision: Read the key as it was at this revision. `consistency` then has no effect.
            timeout: The time limit for this call, in seconds.

        Returns:
            The item. If the key does not exist, the item is false and its `value` is None.

        Raises:
            Compacted: `revision` is older than the retained history.
            FutureRevision: The cluster has not reached `revision` yet.
            ValueError: `consistency` or `revision` is invalid.

        Example:
            if item := await kv.get("user:john"):
                print(item.text, item.revision)
        """
        encoded = key_bytes(key)
        if consistency == "linearizable" and revision is None and timeout is None:
            coalesced = self._router.route(encoded).gets.join(encoded)
            if coalesced is not None and type(outcome := await coalesced) is not Moved:
                return unwrap_item(outcome)
        request = encode_get(encoded, consistency_code(consistency))
        if revision is not None:
            past_revision(revision)
            request = encode_get_as_of(encoded, revision)
        reply = await self._router.send(encoded, timeout, Route.read, Opcode.GET, request)
        return item_from_reply(encoded, reply)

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
    ) -> Scan:
        """Iterate over a range of keys in byte order; by default, over all keys.

        All items come from one consistent view, regardless of concurrent writes. Pages are fetched during iteration.

        Args:
            prefix: Scan the keys with this prefix. Cannot be combined with `start` or `end`.
            start: The lower bound, inclusive.
            end: The upper bound, exclusive.
            limit: The maximum number of items.
            reverse: Iterate in descending order.
            keys_only: Omit the values.
            consistency: "linearizable", "lease" or "stale"; see `get`.
            revision: Scan the keys as they were at this revision.
            db: Scan this database instead of the client's. All databases share one revision counter.
            timeout: The time limit for each page, in seconds.

        Returns:
            An asynchronous iterator of items.

        Raises:
            ValueError: An argument is invalid, or two arguments conflict.
            CursorExpired: During iteration, if the node has released the view. Restart the scan.
            OutOfHistory: During iteration, if `revision` is compacted or in the future.
            Sharded: During iteration, if the range spans shards and has a `revision`, or if a client with
                `follow_leader=False` would miss other shards. It may if it has `cluster`, or if the scan is stale.

        Example:
            async for item in kv.scan("user:", limit=10):
                print(item.key, item.text)
        """
        request = scan_request(prefix, start, end, limit, reverse, keys_only, consistency_code(consistency))
        request = replace(request, revision=past_revision(revision))
        return MergedScan(self._router, request, limit, timeout, None if db is None else check_db(db))

    def txn(self, *, timeout: float | None = None) -> AsyncTransaction:
        """Create a transaction that is committed at the end of its `async with` block.

        If the block raises an exception, nothing is sent. Leaving the block may raise any exception of `commit`.

        Args:
            timeout: The time limit for the commit, in seconds.

        Returns:
            An empty `Transaction` that is also an asynchronous context manager.

        Example:
            async with kv.txn() as t:
                t.require("stock:7", "!=", value="0")
                left = t.incr("stock:7", -1)
            print(left.result)
        """
        return AsyncTransaction(lambda transaction: self.commit(transaction, timeout=timeout))

    async def commit(
        self, transaction: Transaction, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> Transaction:
        """Commit a transaction atomically, at one revision.

        After any exception except `AnswerLost`, the same object can be committed again.

        Args:
            transaction: The transaction.
            timeout: The time limit for this call, in seconds.

        Returns:
            The same transaction, with `succeeded`, `revision` and `results` set.

        Raises:
            PreconditionFailed: A condition failed and the transaction has no `otherwise` steps.
            TransactionTooLarge: The transaction exceeds the limit on steps, nesting or result size.
            FastKVError: A step failed, for example with `NotANumber` or `LeaseNotFound`. Nothing was changed.
            AnswerLost: The transaction committed, but the response was lost and was too large to keep for the retry.
            RuntimeError: The transaction is already committed.

        Example:
            t = fastkv.Transaction()
            t.put("a", "1")
            t.delete("b")
            print((await kv.commit(t)).revision)
        """
        encoded, key = transaction.encode(), transaction._any_key
        if transaction.reads_only:
            command = encode_command(Kind.ENTRY_TXN, b"", encoded)
            reply = await self._router.send(key, timeout, Route.read, Opcode.TXN, command)
        else:
            reply = await self._router.send(key, timeout, Route.write, Opcode.TXN, Kind.ENTRY_TXN, b"", encoded)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        if reply.flags & FrameFlag.RESULT_DROPPED:
            transaction.done(revision_of(reply))
            raise AnswerLost(f"the transaction committed at revision {transaction.revision}, but its results were lost")
        transaction.committed(*decode_write_result(reply.body))
        if not transaction.succeeded and not transaction.decides:
            raise PreconditionFailed("a condition of the transaction failed; nothing was changed")
        return transaction

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        after: int | None = None,
        prev: bool = False,
    ) -> Watch:
        """Watch a key, the keys with a prefix or, by default, all keys.

        Every change is delivered exactly once and in order, even across reconnects and node failures.

        Args:
            key: Watch this key. Cannot be combined with `prefix`.
            prefix: Watch the keys with this prefix.
            after: Deliver the changes after this revision. By default, the watch starts at the current revision.
            prev: Include the previous item in each change, as `Change.prev`.

        Returns:
            An asynchronous iterator of changes, which is also an asynchronous context manager.

        Raises:
            ValueError: Both `key` and `prefix` are given, or `after` is out of range.
            Compacted: On entering or during iteration, if no node retains the changes that come next.
            TooManyWatches: On entering or during iteration, if every node has reached its limit on watches.

        Example:
            async with kv.watch(prefix="flags/") as changes:
                async for change in changes:
                    print(change.kind, change.key, change.text)
        """
        return Watch(ChangeFeed(self._router, watch_request(key, prefix, after, prev)), self._feeds)

    def resume_inherited(self, watch: Watch) -> Watch:
        """Return a copy of a watch inherited from the parent process that resumes on this client. Internal."""
        return Watch(watch.feed.copy(self._router), self._feeds)
