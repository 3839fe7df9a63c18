"""Node selection, leader tracking and retries.

One connection carries all requests. Any node will do, because followers forward requests, but the leader is fastest.
While the current node is not known to be the leader, a background task searches for the leader and switches to it.
Requests in flight finish on the old connection. Only a delayed keep-alive opens a second one; see `request_urgently`.

This module alone decides what is retried until the deadline:

* A request that was never sent, or whose response says that nothing was done, is retried.
* A read is retried.
* A write that was sent but not answered is retried only in a session, whose sequence numbers let the cluster
  deduplicate it (see `session`). Without a session it is never retried: it may have been applied, and only the caller
  knows whether applying it twice is harmless.

For the same reason, the client sends no write while the cluster has no leader. The write would wait at a node, and its
outcome would be unknown if the caller timed out. The client sends a read first, and the write once that succeeds.
"""

import asyncio
import contextlib
import json
import random
from collections.abc import Callable, Sequence
from typing import NamedTuple

from fastkv.client.addresses import Address
from fastkv.client.advertised import Location, usable_nodes
from fastkv.client.backoff import Backoff
from fastkv.client.concurrency_limit import ConcurrencyLimiter, Slot
from fastkv.client.connection import Connection, Reply
from fastkv.client.dialer import Dialer
from fastkv.client.plaintext import TlsRequired
from fastkv.client.retry import RETRYABLE_STATUSES, AttemptResult, RetryState
from fastkv.client.settings import Settings
from fastkv.client.transport_errors import ClientClosed, ConnectionLostError, DeadlinePassedError
from fastkv.codec import Batch, FrameFlag, Opcode, Status
from fastkv.errors import (
    FastKVError,
    OutcomeUnknown,
    ProtocolError,
    Timeout,
    TooLarge,
    Unauthenticated,
    Unavailable,
    Unsupported,
    WrongCluster,
    error_for,
)
from fastkv.model.shard_map import Shard
from fastkv.net.happy_eyeballs import AllFailed
from fastkv.wire.client import encode_get

FOLLOW_UP_LINGER_S = 1.0
"""How long a connection opened by `follow_up` stays available for further follow-ups."""
HEDGE_AFTER_S = 0.25
"""How long an urgent request waits for its response before it is also sent on a second connection."""
# Statuses after which the client switches nodes, because another node may not have the problem.
_FAILOVER_STATUSES = (RETRYABLE_STATUSES - {Status.OVERLOADED}) | {Status.OUTCOME_UNKNOWN}
# Handshake errors that every other node would repeat.
_PERMANENT_ERRORS = (Unauthenticated, Unsupported)
_LEADER_SEARCH_CAP_S = 5.0
_PROBE_READ = encode_get(b"any")


class KnownNode(NamedTuple):
    """A node that a client may contact."""

    node_id: str
    """Empty if any node will do."""
    addresses: list[Address]
    """The preferred one first."""


class Cluster:
    """Routes requests to a node that can serve them. Bound to one event loop."""

    def __init__(self, endpoints: Sequence[Address], settings: Settings) -> None:
        self._settings = settings
        self._rng = random.Random()
        self.endpoints = list(endpoints)
        self.fallbacks: list[Address] = []
        """Addresses to try last, which may lead to another cluster."""
        self._learned: list[KnownNode] = []  # from the last STATUS response
        self._learned_from = ""  # the name of their cluster: an address may be stale, or mean another node from here
        self._leader_address: Address | None = None
        self._avoided: Address | None = None  # the last node that failed or had no leader
        self._limiter = ConcurrencyLimiter(settings.max_in_flight, settings.timeout_s)
        self._dialer = Dialer(settings, self._lost, self._silent)
        self._connections: set[Connection] = set()
        self._current: Connection | None = None
        self._on_leader = False  # whether the current node is known to be the leader
        self._leaderless = False  # whether the last node contacted knew of no leader
        self._dial_task: asyncio.Task[FastKVError | None] | None = None
        self._dial_backoff = Backoff(self._rng)
        self.unreachable: FastKVError | None = None
        """Why the last attempt to reach any node failed."""
        self._leader_search: asyncio.Task[None] | None = None
        self._bypass: Cluster | None = None  # carries only urgent requests
        self._names: set[str] = set()  # of the clusters that it has reached: the endpoints may span shards
        self.reached: dict[Address, str] = {}
        """The name of the cluster that each endpoint has last led to."""
        self.last_node = ("", "")
        """The cluster name and the ID of the last node that it has connected to."""
        self.on_shards: Callable[[list[Shard]], object] = lambda shards: None
        """Receives the shards that a node's status lists."""
        self.on_unreachable: Callable[[], object] = lambda: None
        self._closed = False
        self._loop: asyncio.AbstractEventLoop | None = None

    # -- requests ----------------------------------------------------------------------------------------------------

    async def request(
        self, opcode: int, body: bytes, *, writes: bool, timeout_s: float | None = None, db: int | None = None
    ) -> Reply:
        """Execute one request, with retries, in `db` or the client's database. The reply never has a retryable status.

        Raises Timeout, Unavailable or Overloaded if the request was not done by its deadline, OutcomeUnknown for a
        write that was sent but not answered, and ClientClosed after `close`.
        """
        deadline = self.acquire_slot(timeout_s)
        try:
            if not isinstance(deadline, float):
                deadline = await deadline
            return await self.request_with_retries(deadline, opcode, body, RetryState(writes=writes), db=db)
        finally:
            self.release_slot(deadline)

    async def request_urgently(self, opcode: int, body: bytes, timeout_s: float | None) -> Reply:
        """Execute a small idempotent write that must not wait for other requests. Raises as `request` does.

        It needs no slot. If its response is late, perhaps because bulk data fills the connection in either direction,
        it is also sent on a second connection, and the first response is returned.
        """
        deadline = self.deadline(timeout_s)

        def send(cluster: Cluster) -> asyncio.Task[Reply]:
            retry = RetryState(writes=True, idempotent=True)
            return asyncio.create_task(cluster.request_with_retries(deadline, opcode, body, retry))

        attempts = [send(self)]
        try:
            left_s = deadline - asyncio.get_running_loop().time()
            done, _ = await asyncio.wait(attempts, timeout=min(HEDGE_AFTER_S, left_s / 4))
            if not done and not self._closed:
                attempts.append(send(self._prepare_bypass()))
            errors: list[FastKVError] = []
            while waiting := [attempt for attempt in attempts if not attempt.done()]:
                if any(attempt.done() and attempt.exception() is None for attempt in attempts):
                    break
                await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            for attempt in attempts:
                try:
                    if attempt.done():
                        return attempt.result()
                except FastKVError as error:
                    errors.append(error)
            raise next((error for error in errors if isinstance(error, OutcomeUnknown)), errors[0])
        finally:
            for attempt in attempts:
                attempt.cancel()
            await asyncio.gather(*attempts, return_exceptions=True)

    def _prepare_bypass(self) -> Cluster:
        """Return the router of the second connection, updated with the nodes that this one knows."""
        bypass = self._bypass = self._bypass or Cluster(self.endpoints, self._settings)
        bypass.fallbacks = self.fallbacks
        bypass._learned = self._learned or bypass._learned
        bypass._learned_from = self._learned_from or bypass._learned_from
        bypass._leader_address = self._leader_address
        return bypass

    async def follow_up(
        self, before: Connection, opcode: int, body: bytes, *, timeout_s: float | None = None, db: int | None = None
    ) -> Reply:
        """Send a read that only the node behind connection `before` can serve. Raises Unavailable if it is down."""
        deadline = self.acquire_slot(timeout_s)
        try:
            if not isinstance(deadline, float):
                deadline = await deadline
            connection = before if before.usable else await self._open(before.address, before.hello.cluster)
            if connection.hello.node_id != before.hello.node_id:
                connection.retire()
                raise Unavailable(f"{before.address} is now node {connection.hello.node_id!r}")
            if connection is not before:
                asyncio.get_running_loop().call_later(FOLLOW_UP_LINGER_S, connection.retire)
            return await connection.request(opcode, body, deadline, db=db)
        except (OSError, ConnectionLostError) as error:
            raise Unavailable(f"connection to {before.address} lost: {error}") from None
        except DeadlinePassedError:
            raise Timeout from None
        finally:
            self.release_slot(deadline)

    def acquire_slot(self, timeout_s: float | None) -> Slot:
        """Request an in-flight slot. Return the deadline in loop time, or a future of it; see `concurrency_limit`.

        The caller must call `release_slot`, whatever the outcome.
        """
        deadline = self.deadline(timeout_s)
        return deadline if self._limiter.try_acquire() else self._limiter.wait(None if timeout_s is None else deadline)

    @property
    def name(self) -> str:
        """The expected name of the cluster; empty if any is accepted."""
        return self._settings.cluster

    @property
    def is_idle(self) -> bool:
        """Whether no request holds a slot."""
        return self._limiter.is_idle

    @property
    def response_count(self) -> int:
        """The number of responses so far. While it stays the same, the client is making no progress."""
        return self._limiter.response_count

    def acquire_extra(self, max_count: int) -> int:
        """Take up to `max_count` more free slots for a request that holds one, and return how many were taken."""
        return self._limiter.acquire_extra(max_count)

    def release_extra(self, count: int) -> None:
        """Release slots taken by `acquire_extra`."""
        self._limiter.release_extra(count)

    def release_slot(self, slot: Slot) -> None:
        """Release the slot that `acquire_slot` returned."""
        self._limiter.release(slot)

    def deadline(self, timeout_s: float | None) -> float:
        """Return the deadline, in loop time, of a request that starts now."""
        if self._closed:
            raise ClientClosed
        timeout_s = self._settings.timeout_s if timeout_s is None else timeout_s
        if not timeout_s > 0:
            raise ValueError(f"timeout must be greater than 0 seconds, got {timeout_s}")
        loop = asyncio.get_running_loop()
        if loop is not self._loop:
            self._bind_to_loop(loop)
        return loop.time() + timeout_s

    def _bind_to_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """Bind the client to the event loop of its first request."""
        if self._loop is not None:
            raise RuntimeError(
                "this AsyncClient is bound to another event loop: create one per loop and per forked process, "
                "or use fastkv.Client, which works anywhere"
            )
        self._loop = loop

    async def request_with_retries(
        self,
        deadline: float,
        opcode: int,
        body: bytes,
        retry: RetryState,
        attempt: AttemptResult = None,
        db: int | None = None,
        at_once: bool = False,
    ) -> Reply:
        """Execute a request that holds a slot, retrying until its deadline as far as `retry` allows.

        `attempt` is the result of an earlier first attempt, if any. Raises the same errors as `request`.
        """
        loop = asyncio.get_running_loop()
        backoff: Backoff | None = None
        while True:
            if attempt is None:
                connection = self._current
                if connection is None or not connection.usable or self._leaderless:
                    try:
                        connection = await self._ready(deadline, retry)
                    except FastKVError as error:
                        raise retry.outcome(error) from None
                try:
                    attempt = await connection.request(
                        opcode, body, deadline, idempotent=retry.safe_to_resend, db=db, at_once=at_once
                    )
                except (DeadlinePassedError, ConnectionLostError) as failed:
                    attempt = failed
            if isinstance(attempt, DeadlinePassedError):
                retry.record_no_response(sent=attempt.sent)
                raise retry.outcome(Timeout("timed out waiting for a response")) from None
            if isinstance(attempt, ConnectionLostError):
                retry.record_no_response(sent=attempt.sent)
                if self._closed or (retry.may_be_applied and not retry.idempotent):
                    raise retry.outcome(ClientClosed() if self._closed else Unavailable(str(attempt))) from None
                failure: FastKVError = Unavailable(str(attempt))
            else:
                self._track_leadership(attempt)
                if retry.is_final(attempt):
                    self._limiter.record_response()
                    if retry.may_be_applied and attempt.status == Status.MOVED and len(self._names) > 1:
                        raise retry.outcome(Unavailable("the retry has reached another shard"))
                    return attempt
                retry.record_no_response(sent=attempt.status == Status.OUTCOME_UNKNOWN)
                failure = error_for(attempt.status, attempt.body.decode(errors="replace"))
            attempt = None
            backoff = backoff or Backoff(self._rng)
            pause_s = backoff.next_s()
            if loop.time() + pause_s >= deadline:
                raise retry.outcome(failure)
            await asyncio.sleep(pause_s)

    async def send_batch(self, deadline: float, batch: Batch, retry: RetryState) -> list[tuple[int, AttemptResult]]:
        """Send a batch once, without retries.

        Returns the index and result of each request without an ordinary response, for `request_with_retries` to finish.
        Raises only if no node could accept the batch, so nothing was sent.
        """
        connection = await self._ready(deadline, retry)
        failure: AttemptResult = None
        try:
            self._track_leadership(await connection.request_all(batch, deadline, idempotent=retry.safe_to_resend))
        except TooLarge:
            return [(number, None) for number in range(len(batch))]     # send singly to find the large one
        except (DeadlinePassedError, ConnectionLostError) as failed:
            failure = failed
        if batch.outstanding < len(batch):
            self._limiter.record_response()
        return [
            (number, failure if answer is None else Reply(answer[0], answer[1], answer[2], connection))
            for number, answer in enumerate(batch.results)
            if answer is None or type(answer) is tuple
        ]

    async def _ready(self, deadline: float, retry: RetryState) -> Connection:
        """Return a connection to a node that can accept this kind of request."""
        while True:
            connection = await self._connected(deadline)
            if not (self._leaderless and retry.writes):
                return connection
            await self._wait_for_leader(deadline)

    async def _wait_for_leader(self, deadline: float) -> None:
        """Wait until a read succeeds. Raises the read's error, or Unavailable (no leader) if the read times out."""
        try:
            await self.request_with_retries(deadline, Opcode.GET, _PROBE_READ, RetryState(writes=False))
        except Timeout:
            raise error_for(Status.NO_LEADER, "the cluster has no leader; nothing was done") from None
        self._leaderless = False

    def _track_leadership(self, reply: Reply) -> None:
        """Switch nodes or search for the leader if the reply shows that the current node is not the leader."""
        connection = reply.connection
        if connection is not self._current:
            return
        if reply.status in _FAILOVER_STATUSES:
            self._leaderless = reply.status == Status.NO_LEADER
            self._avoided = connection.address
            self._current = None
            connection.retire()
        elif reply.flags & FrameFlag.FORWARDED and self._on_leader:
            self._on_leader = False
            self._start_leader_search()

    # -- connecting --------------------------------------------------------------------------------------------------

    async def connect(self, timeout_s: float | None = None) -> None:
        """Connect to any node. Raises Unavailable if none responds in time, or the error of a rejected handshake."""
        await self._connected(self.deadline(timeout_s))

    async def connected(self) -> Connection:
        """Return a connection for a long-lived request. Like `connect`, but waits indefinitely for a node."""
        while True:
            try:
                return await self._connected(self.deadline(None))
            except Unavailable:
                continue        # a watcher waits through an outage

    async def connected_to(self, node: KnownNode) -> Connection:
        """Open a connection to one of `nodes`, which the caller must retire. Raises as `Connection.open` does."""
        return await self._open_node(node, self._expected_cluster(node.addresses[0]))

    async def nodes(self) -> list[KnownNode]:
        """Return all nodes that this client may contact."""
        if not self._settings.follow_leader:
            return [KnownNode("", [address]) for address in self.endpoints]
        return list(_parse_status(await self.request(Opcode.STATUS, b"", writes=False), self.endpoints).nodes.values())

    async def shards(self, timeout_s: float | None) -> list[Shard]:
        """Return the shards that a node knows; none in an ordinary cluster."""
        reply = await self.request(Opcode.STATUS, b"", writes=False, timeout_s=timeout_s)
        return _parse_status(reply, self.endpoints).shards

    async def _connected(self, deadline: float) -> Connection:
        """Return the current connection, or a new one. All waiting requests share one connection attempt."""
        while True:
            if self._closed:
                raise ClientClosed
            if self._current is not None and self._current.usable:
                return self._current
            if self._dial_task is None or self._dial_task.done():
                self._dial_task = asyncio.create_task(self._dial())
            dial_task = self._dial_task
            left_s = deadline - asyncio.get_running_loop().time()
            done, _ = await asyncio.wait((dial_task,), timeout=max(left_s, 0))
            if self._closed or dial_task.cancelled():
                raise ClientClosed
            if done:
                if (refusal := dial_task.result()) is not None:
                    raise refusal
            elif left_s <= 0:
                silent = self._dialer.pending_attempts
                raise self.unreachable or Unavailable(f"timed out connecting to the cluster: {silent}")

    async def _dial(self) -> FastKVError | None:
        """Try every known node once. Return an error that a retry would repeat; after any other, back off."""
        candidates = self._candidates()
        expected = {address: self._expected_cluster(address) for address in candidates}
        try:
            self._adopt(self._owned(await self._dialer.first(candidates, expected)))
        except AllFailed as failed:
            self.on_unreachable()
            reasons = list(zip(candidates, failed.errors, strict=True))
            for node, error in reasons:
                # An endpoint on loopback may return, even if the addresses that it has announced need TLS.
                is_avoidable = isinstance(error, TlsRequired) and node not in self.endpoints
                if isinstance(error, _PERMANENT_ERRORS) and not is_avoidable:
                    return error
            # A stale address may lead to another cluster while our own nodes restart.
            intended = [error for node, error in reasons if node not in self.fallbacks]
            foreign = [error for error in intended if isinstance(error, WrongCluster)]
            if len(foreign) == len(candidates):
                return foreign[0]
            tried = "; ".join(f"{node}: {error}" for node, error in reasons)
            is_misdirected = foreign and (self._settings.cluster or not self._learned_from)
            self.unreachable = foreign[0] if is_misdirected else Unavailable(f"no node could be reached: {tried}")
            await asyncio.sleep(self._dial_backoff.next_s())
            return None
        self._start_leader_search()
        return None

    def _candidates(self) -> list[Address]:
        """Return the last known leader, the shuffled endpoints, the shuffled learned addresses, and the fallbacks."""
        known = [] if self._leader_address is None else [self._leader_address]
        known += self._rng.sample(self.endpoints, len(self.endpoints))
        nodes = self._rng.sample(self._learned, len(self._learned))
        known += [node.addresses[0] for node in nodes]
        known += [address for node in nodes for address in node.addresses[1:]]
        known += self.fallbacks
        known.sort(key=lambda address: address == self._avoided)  # stable sort: the avoided node comes last
        return list(dict.fromkeys(known))

    def _expected_cluster(self, address: Address) -> str:
        return "" if address in self.endpoints else self._learned_from

    async def _open(self, address: Address, cluster: str) -> Connection:
        return self._owned(await self._dialer.open(address, cluster))

    async def _open_node(self, node: KnownNode, cluster: str) -> Connection:
        """Connect to one particular node. Raise ConnectionRefusedError only if all its addresses refuse."""
        errors: list[Exception] = []
        for address in node.addresses:
            try:
                connection = await self._open(address, cluster)
            except (OSError, WrongCluster, TlsRequired) as error:
                errors.append(error)
                continue
            if node.node_id in ("", connection.hello.node_id):
                return connection
            connection.retire()
            errors.append(Unavailable(f"{address} leads to node {connection.hello.node_id!r}, not {node.node_id!r}"))
        raise next((error for error in errors if not isinstance(error, ConnectionRefusedError)), errors[0])

    def _owned(self, connection: Connection) -> Connection:
        """Register the connection so that `close` closes it. Raises ClientClosed if the client is already closed."""
        if self._closed:
            connection.lose(ClientClosed())
            raise ClientClosed
        self._connections.add(connection)
        connection.closed.add_done_callback(lambda _: self._connections.discard(connection))
        return connection

    def _adopt(self, connection: Connection) -> None:
        before, self._current = self._current, connection
        self._dial_backoff.reset()
        self.unreachable = None
        hello = connection.hello
        self._names.add(hello.cluster)
        self.last_node = hello.cluster, hello.node_id
        if connection.address in self.endpoints:
            self.reached[connection.address] = hello.cluster
        self._on_leader = hello.leader_id == hello.node_id
        self._leaderless = not hello.leader_id
        if before is not None and before is not connection:
            before.retire()
        if self._on_leader:
            self._leader_address = connection.address
            self._avoided = None

    def _lost(self, connection: Connection) -> None:
        if connection is self._current:
            self._current = None
            self._avoided = connection.address
            if connection.address == self._leader_address:
                self._leader_address = None

    def _silent(self, connection: Connection) -> bool:
        """Abandon a node that has answered no request for too long. Return False if no other node is known."""
        known = {*self.endpoints, *(node.addresses[0] for node in self._learned)}
        if known <= {connection.address}:
            return False
        self._avoided = connection.address
        if connection.address == self._leader_address:
            self._leader_address = None
        if connection is self._current:
            self._current = None
        connection.retire()
        return True

    # -- finding the leader ------------------------------------------------------------------------------------------

    def _start_leader_search(self) -> None:
        """Restart the search immediately, because a running search may be backing off."""
        if self._leader_search is not None:
            self._leader_search.cancel()
        if self._settings.follow_leader and not self._closed:
            self._leader_search = asyncio.create_task(self._search_for_leader())

    async def _search_for_leader(self) -> None:
        """Ask the current node for the leader's address and switch to it, until the current node is the leader."""
        backoff = Backoff(self._rng, cap_s=_LEADER_SEARCH_CAP_S)
        while True:
            current = self._current
            if current is None or not current.usable:
                return  # the next connection starts its own search
            # An unreachable leader is not an error: the current node keeps forwarding.
            with contextlib.suppress(OSError, ConnectionLostError, DeadlinePassedError, FastKVError):
                await self._move_to_leader(current)
            if self._on_leader:
                return
            await asyncio.sleep(backoff.next_s())

    async def _move_to_leader(self, current: Connection) -> None:
        deadline = asyncio.get_running_loop().time() + self._settings.connect_timeout_s
        reply = await current.request(Opcode.STATUS, b"", deadline)
        leader_id, nodes, shards = _parse_status(reply, self.endpoints)
        self.on_shards(shards)
        self._learned, self._learned_from = list(nodes.values()), current.hello.cluster
        if leader_id not in nodes or current is not self._current:
            return
        if leader_id == current.hello.node_id:
            self._on_leader = True
            self._leader_address = current.address
            return
        connection = await self._open_node(nodes[leader_id], current.hello.cluster)
        if connection.hello.leader_id == connection.hello.node_id:
            self._adopt(connection)
        else:
            connection.retire()  # it is no longer the leader, or does not know yet that it is

    # -- shutdown ------------------------------------------------------------------------------------------------------

    async def close(self) -> None:
        """Close all connections and cancel all tasks. In-flight requests raise ClientClosed or OutcomeUnknown."""
        self._closed = True
        tasks = [task for task in (self._dial_task, self._leader_search) if task is not None and not task.done()]
        for task in tasks:
            task.cancel()
        connections = list(self._connections)
        for connection in connections:
            connection.lose(ClientClosed())
        if self._bypass is not None:
            await self._bypass.close()
        if tasks:
            await asyncio.wait(tasks)
        if connections:
            await asyncio.wait([connection.closed for connection in connections])


class _Status(NamedTuple):
    leader_id: str
    """Empty without a leader."""
    nodes: dict[str, KnownNode]
    shards: list[Shard]


def _parse_status(reply: Reply, endpoints: Sequence[Address]) -> _Status:
    if reply.status != Status.OK:
        raise error_for(reply.status, reply.body.decode(errors="replace"))
    try:
        status = json.loads(reply.body)
        location = Location.of([reply.connection.address], (node["address"] for node in status["nodes"].values()))
        nodes = {
            name: KnownNode(name, location.addresses(node["address"], node.get("advertised_address", "")))
            for name, node in usable_nodes(status, endpoints).items()
        }
        shards = [Shard.from_json(each) for each in status.get("shards", ())]
        return _Status(status["leader"]["id"] if status["leader"] else "", nodes, shards)
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise ProtocolError(f"invalid status response from the server: {error!r}") from None
