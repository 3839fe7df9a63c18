"""The connections on which a node sends its clients' requests to other shards, each with one client's identity."""

import asyncio
import ssl
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from fastkv._core.codes import Opcode, Status
from fastkv.api.connection_limit import ConnectionLimit
from fastkv.api.memory_costs import TLS_BYTES
from fastkv.client.addresses import Address
from fastkv.client.cluster import Cluster
from fastkv.client.connection import Connection, Reply
from fastkv.client.retry import RETRYABLE_STATUSES, RetryState
from fastkv.client.settings import Settings
from fastkv.client.tls import ClientTls
from fastkv.client.transport_errors import ClientClosed
from fastkv.config import OFF, NodeConfig
from fastkv.config.memory_budget import MemoryBudget
from fastkv.errors import Overloaded, Unauthenticated, Unavailable, WatchEnded, error_for
from fastkv.model.shard_map import Shard
from fastkv.net.certificates import PEER_SERVER_NAME, is_any_node
from fastkv.net.tls import NodeTls
from fastkv.service.access.principal import Caller
from fastkv.service.cross_shard.access import Frame
from fastkv.service.cross_shard.identity import Identity
from fastkv.service.shards.remote import TIMEOUT_S
from fastkv.wire.http import encode_cancel
from fastkv.wire.shards import Ask

MIN_ROUTES = 256
"""The pairs of an identity and a shard that can always have a connection. Each further one takes a client's place."""
ROUTE_BYTES = 32 << 10
IDLE_S = 30.0
SLOW_TIMEOUTS = 3
"""The request timeouts that a slow request may take."""
VOUCHING_HINT = "with a certificate or a login, all shards need release 0.6 and a common CA for their nodes"
_INTERRUPTIONS = (RETRYABLE_STATUSES - {Status.OVERLOADED}) | {Status.WATCH_ENDED}


class _PeerTls(ClientTls):
    """Connects as this node to a node of another shard, with the certificates that nodes use among themselves."""

    def __init__(self, encryption: NodeTls, shard: str) -> None:
        super().__init__(encryption.nodes.client, None)
        self._certificates = encryption.nodes
        self._shard = shard

    def context(self) -> ssl.SSLContext:
        return self._certificates.client

    def server_name(self, host: str) -> str:
        return PEER_SERVER_NAME

    def verify_server(self, connection: ssl.SSLObject) -> None:
        if not is_any_node(connection, self._shard):
            raise ConnectionError(f"its certificate is not that of a node of shard {self._shard!r}")


class _PatientRetry(RetryState):
    """Keeps waiting for a node that answers PING. On another node, the request would only start again."""

    @property
    def safe_to_resend(self) -> bool:
        return False


class _ImpatientRetry(RetryState):
    """Gives up on a node that answers nothing, but leaves it to the caller to send a write again."""

    @property
    def safe_to_resend(self) -> bool:
        return True


_RouteKey = tuple[str, Caller | None, bytes]
"""The shard, the user and the credentials. A user that is removed and created again has another `Caller`."""


@dataclass(slots=True, eq=False)
class _Route:
    cluster: Cluster
    shard: Shard | None = None
    """The description from which the endpoints were parsed."""
    was_denied: bool = False
    """Whether the shard may have revoked the connection's user, which only a new connection could undo."""
    requests: int = 0
    probe: asyncio.Task[Reply] | None = None

    async def find_working_node(self) -> None:
        """Send a read, which switches nodes until one has a leader. Thousands of watches may share it."""
        if self.probe is None or self.probe.done():
            read = self.cluster.request(Opcode.SHARD, bytes([Ask.CURRENT_DESCRIPTION]), writes=False)
            self.probe = asyncio.create_task(read)
            self.probe.add_done_callback(lambda done: done.cancelled() or done.exception())     # all waiters may leave
        await asyncio.shield(self.probe)


async def _subscribe(connection: Connection, body: bytes, on_part: Callable[[bytes], bool]) -> Reply | Exception | None:
    """Pass the responses of a WATCH to `on_part`. Return the response or the loss that ended it first, if any."""
    ended: asyncio.Future[Reply | Exception | None] = asyncio.get_running_loop().create_future()

    def on_reply(reply: Reply | Exception) -> None:
        if ended.done():
            return
        try:
            if isinstance(reply, Exception) or reply.status != Status.OK:
                ended.set_result(reply)
            elif not on_part(reply.body) and not ended.done():
                ended.set_result(None)
        except Exception as error:      # it must not reach the connection, which other requests share
            ended.set_exception(error)

    request_id = connection.subscribe(Opcode.WATCH, body, on_reply)
    try:
        return await ended
    finally:
        connection.unsubscribe(request_id, Opcode.WATCH, encode_cancel(request_id))


class ShardForwarder:
    """The `Forwarder` of `service.cross_shard`. The client library decides what is retried, and what is unknown."""

    def __init__(
        self, config: NodeConfig, encryption: NodeTls | None, connections: Callable[[], ConnectionLimit]
    ) -> None:
        self._config = config
        self._connections = connections
        self._timeout_s = config.limits.request_timeout_ms / 1000
        self._encryption = encryption
        self._client_tls: ClientTls | None = None
        self._routes: dict[_RouteKey, _Route] = {}
        route_bytes = ROUTE_BYTES + (TLS_BYTES if encryption else 0)
        self._max_routes = MemoryBudget.of(config.limits.memory_bytes).client_bytes // route_bytes
        self._idle: OrderedDict[_RouteKey, float] = OrderedDict()
        """The routes without requests and when to close each, oldest first. A timer for each would slow requests."""
        self._sweep: asyncio.TimerHandle | None = None
        self._closing: set[asyncio.Task[None]] = set()
        self._is_closed = False

    async def request(self, identity: Identity, shard: Shard, frame: Frame) -> tuple[int, int, bytes]:
        """Return the status, flags and body of the response. Raise OutcomeUnknown, or another error if not done."""
        retry_type = _PatientRetry if frame.may_be_slow else _ImpatientRetry if frame.timeout_s else RetryState
        retry = retry_type(writes=frame.writes, idempotent=frame.is_idempotent)
        timeout_s = frame.timeout_s or self._timeout_s * (SLOW_TIMEOUTS if frame.may_be_slow else 1)
        with await self._use(identity, shard) as route:
            deadline = route.cluster.deadline(timeout_s)
            reply = await route.cluster.request_with_retries(
                deadline, frame.opcode, frame.body, retry, db=frame.db, at_once=frame.is_batch
            )
            route.was_denied |= reply.status == Status.PERMISSION_DENIED
        return reply.status, reply.flags, reply.body

    async def follow(self, identity: Identity, shard: Shard, body: bytes, on_part: Callable[[bytes], bool]) -> None:
        """See `Forwarder`."""
        with await self._use(identity, shard) as route:
            await route.cluster.connect()
            end = await _subscribe(await route.cluster.connected(), body, on_part)
            if end is None:
                return
            if isinstance(end, Reply) and end.status not in _INTERRUPTIONS:
                route.was_denied |= end.status == Status.PERMISSION_DENIED
                raise error_for(end.status, end.body.decode(errors="replace"))
            await route.find_working_node()
            raise WatchEnded("the request was interrupted; retry")

    async def _use(self, identity: Identity, shard: Shard) -> AbstractContextManager[_Route]:
        """Return a context that keeps the route of an identity to a shard open."""
        key = shard.name, identity.caller if identity.is_user else None, identity.forwarded_credentials
        tls = None if key in self._routes else await self._tls_for(identity, shard)
        if self._is_closed:
            raise Unavailable("this node is shutting down")
        route = self._routes.get(key) or self._open(key, tls)
        if route.shard is not shard:
            route.shard, route.cluster.endpoints = shard, list(map(Address.parse, shard.addresses))
        return self._using(key, route, identity)

    @contextmanager
    def _using(self, key: _RouteKey, route: _Route, identity: Identity) -> Iterator[_Route]:
        route.requests += 1
        self._idle.pop(key, None)
        try:
            yield route
        except ClientClosed:
            raise Unavailable("this node is shutting down") from None
        except Unauthenticated as error:
            raise Unauthenticated(f"{error}; {VOUCHING_HINT}" if identity.needs_vouching else str(error)) from None
        finally:
            route.requests -= 1
            if not route.requests and not self._is_closed:
                self._begin_idling(key, route)

    def _begin_idling(self, key: _RouteKey, route: _Route) -> None:
        if route.was_denied:
            self._drop(key)
            return
        self._idle[key] = asyncio.get_running_loop().time() + IDLE_S
        if self._sweep is None:
            self._drop_idle()

    def _drop_idle(self) -> None:
        loop, self._sweep = asyncio.get_running_loop(), None
        while self._idle and self._sweep is None:
            key, closes_at = next(iter(self._idle.items()))
            if closes_at <= loop.time():
                self._drop(key)
            else:
                self._sweep = loop.call_at(closes_at, self._drop_idle)

    async def _tls_for(self, identity: Identity, shard: Shard) -> ClientTls | None:
        encryption, files = self._encryption, self._config.tls
        if encryption is None:
            if identity.needs_vouching:
                raise Unauthenticated("without TLS, other shards cannot verify a login: use a password or a token")
            return None
        if identity.needs_vouching:
            await encryption.nodes.reload_if_changed()
            return _PeerTls(encryption, shard.name)
        if self._client_tls is None:
            ca = True if files.ca == OFF else files.ca
            try:
                self._client_tls = await asyncio.to_thread(ClientTls, ca, (files.cert, files.key))
            except OSError as error:
                raise Unavailable(f"this node cannot load its certificate: {error}") from None
        return self._client_tls

    def _open(self, key: _RouteKey, tls: ClientTls | None) -> _Route:
        shard, user, credentials = key
        while not self._take_place():
            if not self._idle:
                raise Overloaded(
                    f"too many users have requests to other shards: all {len(self._routes)} connections of this node "
                    "are in use; retry, or raise limits.connections or the memory budget"
                )
            self._drop(next(iter(self._idle)))
        settings = Settings(
            timeout_s=self._timeout_s,
            connect_timeout_s=TIMEOUT_S,
            cluster=shard,
            credentials=credentials,
            tls=tls,
            trusted_network=self._config.security.insecure or user is None,     # without a user, there is no secret
        )
        route = self._routes[key] = _Route(Cluster([], settings))
        return route

    def _take_place(self) -> bool:
        """Count another route, if there is room for it."""
        count = len(self._routes)
        return count < MIN_ROUTES or (count < self._max_routes and self._connections().borrow())

    def _drop(self, key: _RouteKey) -> None:
        route = self._routes.pop(key)
        self._idle.pop(key, None)
        if len(self._routes) >= MIN_ROUTES:
            self._connections().give_back()
        task = asyncio.get_running_loop().create_task(route.cluster.close())
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)

    async def close(self) -> None:
        """Close all connections, which ends the requests in flight."""
        self._is_closed = True
        for key in list(self._routes):
            self._drop(key)
        await asyncio.gather(*self._closing)
