"""The asyncio client: what applications call."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import replace
from types import TracebackType
from typing import Any, Self, SupportsIndex

from fastkv.client.addresses import DEFAULT_ENDPOINT, parse_endpoints
from fastkv.client.admin import AdminMixin
from fastkv.client.batch_sender import BatchReader, BatchWriter
from fastkv.client.bulk_writes import BulkWriter, WriteTally, delete_individually, normalize_pairs, read_all
from fastkv.client.cluster import Cluster
from fastkv.client.coalescing import SMALL_BYTES, RequestCoalescer, unwrap_item, unwrap_revision
from fastkv.client.connection import Reply
from fastkv.client.leases import LeaseMixin
from fastkv.client.marshalling import (
    check_if_revision,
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
from fastkv.client.multi_key import MAX_ATOMIC_READ_KEYS, delete_range, read_atomically
from fastkv.client.recipes.factory import RecipesMixin
from fastkv.client.results import ConsistencyName, Item, Number, Pairs, Text, Written
from fastkv.client.scan import Scan, scan_request
from fastkv.client.session import Sessions
from fastkv.client.settings import Settings
from fastkv.client.tls import ClientCert, TlsOption, create_tls_context, encode_credentials
from fastkv.client.transaction import (
    AsyncTransaction,
    Transaction,
    encode_increment,
    lease_field,
    prefix_range,
    warn_if_empty,
)
from fastkv.client.transport_errors import ClientClosed
from fastkv.client.watch import Watch, watch_request
from fastkv.client.watch_stream import ChangeFeed
from fastkv.codec import Consistency, FrameFlag, Kind, Opcode, Status, encode_command
from fastkv.errors import AnswerLost, PreconditionFailed, Unsupported
from fastkv.wire.client import decode_write_result, encode_append_argument, encode_get, encode_get_as_of


class AsyncClient(AdminMixin, LeaseMixin, RecipesMixin):
    """A client of a cluster for one event loop: pipelined, follows the leader, reconnects.

    `endpoints` are raw-TCP addresses, `"h1:9001,h2:9001"` or a list; one that answers is enough. At most
    `max_in_flight` requests are under way at once; further calls wait for their turn. `timeout` is in seconds. It
    limits a call from its turn on, with all its tries; before that, it limits how long the line may stand still. A
    call's own `timeout` limits all that the call does, waiting included. With `cluster`, the client refuses clusters of
    any other name. `follow_leader=False` stays with the endpoints, for tools that look at one node.

    With `tls`, connections are encrypted: True believes the system's authorities, and a path those in that file. `cert`
    is a file with the client's own certificate and its key, or a file for each. Where a cluster asks who its clients
    are, they are `user` with `password`, or whoever has `token`.

    A write whose answer is lost is sent again, and carried out once: the client opens a session for that before its
    first write. `exactly_once=False` does without; then such a write ends with `OutcomeUnknown`.

    Every call may raise `Unavailable`, `Overloaded` and `Timeout` (nothing was done: trying again is safe), and
    `ClientClosed`. Writes may raise `OutcomeUnknown`: the write was sent, and no answer came in time.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str] = DEFAULT_ENDPOINT,
        *,
        timeout: float = 5.0,
        connect_timeout: float = 1.0,
        max_in_flight: int = 4096,
        cluster: str = "",
        credentials: Text = b"",
        tls: TlsOption = False,
        cert: ClientCert | None = None,
        user: str = "",
        password: str = "",
        token: str = "",
        follow_leader: bool = True,
        exactly_once: bool = True,
    ) -> None:
        settings = Settings(
            timeout_s=timeout,
            connect_timeout_s=connect_timeout,
            max_in_flight=max_in_flight,
            cluster=cluster,
            credentials=text_bytes(credentials, "credentials") or encode_credentials(user, password, token),
            tls=create_tls_context(tls, cert),
            follow_leader=follow_leader,
        )
        self._cluster = Cluster(parse_endpoints(endpoints), settings)
        self._sessions = Sessions(self._cluster, max_in_flight) if exactly_once else None
        writer = BatchWriter(self._cluster, self._sessions, Opcode.PUT, Kind.ENTRY_PUT)
        self._puts = RequestCoalescer(self._cluster, writer)
        self._gets = RequestCoalescer(self._cluster, BatchReader(self._cluster, Consistency.LINEARIZABLE))
        self._feeds: set[ChangeFeed] = set()

    async def connect(self, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Connect to some node, so that problems show here. Calls also connect by themselves.

        Unavailable if no node answers in time; WrongCluster, Unauthenticated or Unsupported if all refuse us.
        """
        await self._cluster.connect(timeout)

    async def close(self) -> None:
        """Close the connections. Calls under way end with ClientClosed, and writes already sent with OutcomeUnknown."""
        await self._cluster.close()
        await self._puts.close()
        await self._gets.close()
        for feed in list(self._feeds):
            await feed.end(ClientClosed())
        self._feeds.clear()
        if self._sessions is not None:
            await self._sessions.close()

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
        ttl: float | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> int:
        """Store a value, and return the cluster's revision of this write.

        The key ends by itself after `ttl` seconds, or with a `lease`, if one of them is given.

        With `if_revision`, only if the key is at that revision; 0 means that it must not exist. Otherwise
        PreconditionFailed, with the key's current revision. InvalidKey, KeyTooLarge and ValueTooLarge for what cannot
        be stored.
        """
        encoded, data = key_bytes(key), text_bytes(value, "a value")
        if if_revision is None and ttl is None and lease is None and timeout is None:
            coalesced = self._puts.join((encoded, data), len(data) <= SMALL_BYTES)
            if coalesced is not None:
                return unwrap_revision(await coalesced)
        compare, expiry = check_if_revision(if_revision), lease_field(ttl, lease)
        reply = await self._write(Opcode.PUT, Kind.ENTRY_PUT, encoded, data, compare, timeout, expiry)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        return revision_of(reply)

    async def put_many(
        self,
        items: Pairs,
        *,
        ttl: float | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Written:
        """Store many values, from a mapping or from pairs: many writes, pipelined, and no transaction.

        Others may see some of them before the rest. If a key comes twice, its last value is stored. If a key or a value
        is of a type that cannot be stored, nothing is sent. `ttl` and `lease` as for `put`, for each of them.

        PartlyDone if only some were written. It names the others, and says of each whether it was certainly not written
        or may have been. If all ended alike, it is the error that `put` raises.
        """
        values, expiry = normalize_pairs(items), lease_field(ttl, lease)
        tally = WriteTally()
        puts = BulkWriter(BatchWriter(self._cluster, self._sessions, Opcode.PUT, Kind.ENTRY_PUT, expiry))
        await puts.execute(values, self._remaining_timeout(timeout), tally)
        tally.finish()
        return Written(tally.done, tally.created, tally.revision)

    async def get_many(
        self,
        keys: Iterable[Text],
        *,
        consistency: ConsistencyName = "linearizable",
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> list[Item]:
        """Read many keys; an item for each, in the order asked, as from `get`.

        Up to 1024 keys are read as of one moment, if their values have less than 4 MiB together, and `consistency` is
        not another. Otherwise each is read by itself.
        """
        remaining_s, encoded = self._remaining_timeout(timeout), [key_bytes(key) for key in keys]
        if consistency == "linearizable" and 1 < len(encoded) <= MAX_ATOMIC_READ_KEYS:
            items = await read_atomically(self._cluster, encoded, remaining_s())
            if items is not None:
                return items
        return await read_all(BatchReader(self._cluster, consistency_code(consistency)), encoded, remaining_s)

    def _remaining_timeout(self, timeout_s: float | None) -> Callable[[], float | None]:
        """The time for each part of a call that makes many requests: what is left of its own limit, if it has one."""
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
        """Delete a key, and return whether it existed. `if_revision` as for `put`."""
        encoded, compare = key_bytes(key), check_if_revision(if_revision)
        reply = await self._write(Opcode.DELETE, Kind.ENTRY_DELETE, encoded, b"", compare, timeout)
        if reply.status not in (Status.OK, Status.KEY_NOT_FOUND):
            raise error_from_reply(reply)
        return reply.status == Status.OK

    async def delete_prefix(
        self, prefix: Text, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> int:
        """Delete the keys that begin with `prefix`, and return how many there were.

        An empty prefix deletes every key and issues a UserWarning; `delete_all` does so without the warning.

        All are deleted at one revision, which the answer has. More than 25,000 keys are deleted in parts, and others
        may see some gone before the rest. PartlyDone if only some were deleted; calling again deletes the rest.

        A cluster that is being upgraded deletes one key after the other, as many deletes would.
        """
        warn_if_empty(prefix)
        return await self._delete_prefix(prefix, timeout)

    async def delete_all(self, *, timeout: float | None = None) -> int:  # noqa: ASYNC109
        """Delete every key, and return how many there were. Atomicity and errors are those of `delete_prefix`."""
        return await self._delete_prefix(b"", timeout)

    async def _delete_prefix(self, prefix: Text, timeout_s: float | None) -> int:
        remaining_s, (first, end) = self._remaining_timeout(timeout_s), prefix_range(prefix)
        try:
            return await delete_range(self, first, end, remaining_s)
        except Unsupported:
            deletes = BulkWriter(BatchWriter(self._cluster, self._sessions, Opcode.DELETE, Kind.ENTRY_DELETE))
            return await delete_individually(self, deletes, key_bytes(prefix, bound=True), remaining_s)

    async def incr(
        self, key: Text, by: int = 1, *, ttl: float | None = None, timeout: float | None = None  # noqa: ASYNC109
    ) -> Number:
        """Add to a whole number, which is stored as decimal text, and return the sum. A missing key counts as 0.

        A key that ends by itself still ends when it would have. One that does not ends after `ttl` seconds, if given.

        NotANumber if something else is stored, or if the sum has more than 64 bits.
        """
        number, expiry = encode_increment(by), lease_field(ttl, None)
        reply = await self._write(Opcode.INCR, Kind.ENTRY_INCR, key_bytes(key), number, None, timeout, expiry)
        if reply.status != Status.OK:
            raise error_from_reply(reply)
        return number_of(reply)

    async def append(
        self, key: Text, value: Text, *, ttl: float | None = None, timeout: float | None = None  # noqa: ASYNC109
    ) -> Number:
        """Append to the value of a key, and return how many bytes it has then. A missing key counts as empty.

        `ttl` as for `incr`: a key that ends by itself still ends when it would have.

        ValueTooLarge if the value would be too long: nothing was changed.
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
        ttl: float | None = None,
        lease: SupportsIndex | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Item:
        """Store a value, and return the item that it replaces, with the revision of this write as `replaced_at`.

        `if_revision`, `ttl` and `lease` as for `put`. AnswerLost if the write was done, but its answer was lost, and
        was too long to be kept.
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
        """Delete a key, and return the item that there was, with the revision of the delete as `replaced_at`.

        `if_revision` as for `put`, AnswerLost as for `get_and_set`.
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
    ) -> Coroutine[Any, Any, Reply]:
        if self._sessions is not None:
            return self._sessions.write(opcode, kind, key, value, compare, timeout_s, lease)
        command = encode_command(kind, key, value, compare=compare, lease=lease)
        return self._cluster.request(opcode, command, writes=True, timeout_s=timeout_s)

    async def get(
        self,
        key: Text,
        *,
        consistency: ConsistencyName = "linearizable",
        revision: int | None = None,
        timeout: float | None = None,  # noqa: ASYNC109
    ) -> Item:
        """Read a key. If it does not exist, the item's `value` is None.

        With `revision`, as it was then: Compacted if the changes since are not kept any more.

        `linearizable` sees every write acknowledged before the call. So does `lease`, but its leader trusts its clock
        instead of asking the others. `stale` is what the node has, at once, with `applied_index` and `age_ms`.
        """
        encoded = key_bytes(key)
        if consistency == "linearizable" and revision is None and timeout is None:
            coalesced = self._gets.join(encoded)
            if coalesced is not None:
                return unwrap_item(await coalesced)
        request = encode_get(encoded, consistency_code(consistency))
        if revision is not None:
            past_revision(revision)
            request = encode_get_as_of(encoded, revision)
        reply = await self._cluster.request(Opcode.GET, request, writes=False, timeout_s=timeout)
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
        timeout: float | None = None,
    ) -> Scan:
        """The items whose keys begin with `prefix`, or lie in [`start`, `end`); all of them by default.

        In the keys' byte order, or backwards with `reverse`; at most `limit`; without values with `keys_only`. All
        items show one view of the data, whatever is written meanwhile: the present one, or that of a `revision`.
        `timeout` is for each page.
        """
        request = scan_request(prefix, start, end, limit, reverse, keys_only, consistency_code(consistency))
        request = replace(request, revision=past_revision(revision))
        return Scan(self._cluster, request, limit, timeout)

    def txn(self, *, timeout: float | None = None) -> AsyncTransaction:
        """A transaction: `async with kv.txn() as t:` gathers what is to be done, and commits it at the end.

        PreconditionFailed if something that it requires is not so, and nothing is to be done otherwise.
        """
        return AsyncTransaction(lambda transaction: self.commit(transaction, timeout=timeout))

    async def commit(
        self, transaction: Transaction, *, timeout: float | None = None  # noqa: ASYNC109
    ) -> Transaction:
        """Carry out a transaction, all of it at one revision or nothing, and return it with what came of it.

        AnswerLost if it was done, but its answer was lost, and was too long to be kept. After any other error you may
        commit it again.
        """
        encoded = transaction.encode()
        if transaction.reads_only:
            command = encode_command(Kind.ENTRY_TXN, b"", encoded)
            reply = await self._cluster.request(Opcode.TXN, command, writes=False, timeout_s=timeout)
        else:
            reply = await self._write(Opcode.TXN, Kind.ENTRY_TXN, b"", encoded, None, timeout)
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
        former: bool = False,
    ) -> Watch:
        """The changes of a key, of the keys that begin with `prefix`, or of all: from now on, or behind `after`.

        Each comes once, in order, whatever becomes of connections and nodes. With `prev`, each has the item that was
        there before. Compacted if no node keeps the changes behind that revision any more.
        """
        return Watch(ChangeFeed(self._cluster, watch_request(key, prefix, after, prev or former)), self._feeds)

    def go_on_with(self, watch: Watch) -> Watch:
        """The same watch for this client, behind what was taken, where it was made by the client of another process."""
        return Watch(watch.feed.copy(self._cluster), self._feeds)
