"""The etcd port: accepts connections, tells HTTP/2 from HTTP/1.1, and authenticates and expires calls."""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from fastkv._core.frontend.ingress import Ingress
from fastkv._core.frontend.replies import Outbox
from fastkv._core.grpc import nghttp2
from fastkv._core.grpc.call import Endpoint
from fastkv._core.grpc.connection import GrpcCall, GrpcConnection
from fastkv.api.binary.backup_sender import BackupServer
from fastkv.api.connection_limit import ConnectionLimit
from fastkv.api.etcd import (
    auth,
    cluster,
    errors,
    hashes,
    health,
    kv,
    leases,
    locks,
    maintenance,
    members,
    snapshot,
    unimplemented,
    users,
    watch,
)
from fastkv.api.etcd.context import Context, numeric_id, state_bytes
from fastkv.api.etcd.first_revision import FirstRevision
from fastkv.api.etcd.gateway import Gateway, Http2Handler
from fastkv.api.etcd.json_call import HTTP_STATUSES, error_body
from fastkv.api.etcd.metrics import EtcdRequestMetrics
from fastkv.api.etcd.schema import METHODS
from fastkv.api.http.responses import JSON
from fastkv.api.memory_costs import HTTP2_BYTES, REQUEST_BYTES
from fastkv.api.receive_budget import ReceiveBudget
from fastkv.config import bind_addresses
from fastkv.config.memory_budget import MemoryBudget
from fastkv.errors import ConfigError
from fastkv.net.listener import Listener, listen, pending_limit
from fastkv.net.peer_address import network_of
from fastkv.net.tls import NodeTls
from fastkv.service.access.principal import ANONYMOUS, Caller
from fastkv.service.node_service import NodeService

SERVICES = (
    auth,
    cluster,
    hashes,
    health,
    kv,
    leases,
    locks,
    maintenance,
    members,
    snapshot,
    users,
    watch,
)
"""The modules that implement etcd's services."""

PREFACE = b"PRI "
"""The first bytes of an HTTP/2 connection."""
FIRST_BYTES_TIMEOUT_S = 5.0
TICK_S = 0.25
STREAM_BYTES = 8 << 10
"""About what a call holds with a small request and response. One connection may use the share of all clients."""
MAX_STREAM_ID = (1 << 31) - 1
SHUTDOWN_NOTICE_S = 0.25
"""How long calls are still accepted after the first GOAWAY: more than a round trip."""
DRAIN_CHECK_S = 0.01
WAITING_METHODS = frozenset(METHODS[name].path.encode() for name in ("Lock/Lock", "Election/Campaign"))
"""The methods that, like streams, may take any time."""
MONITORING_PATHS = Gateway.MONITORING_PATHS | {METHODS["Health/Check"].path.encode()}
ADMINISTRATIVE_PREFIXES = (
    b"/etcdserverpb.Auth/", b"/etcdserverpb.Cluster/", b"/etcdserverpb.Maintenance/", *Gateway.ADMINISTRATIVE_PREFIXES,
)  # fmt: skip
"""Both are served beyond `limits.connections`."""


class ProtocolDetector(asyncio.Protocol):
    """Reads the first bytes of a connection, and passes it to the matching protocol."""

    def __init__(self, server: EtcdServer) -> None:
        self._server = server
        self._received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._timer = asyncio.get_running_loop().call_later(FIRST_BYTES_TIMEOUT_S, self._transport.abort)
        self._server.limit.add(self)

    def abort(self) -> None:
        """Close the connection immediately."""
        self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_waiting()

    def _stop_waiting(self) -> None:
        self._timer.cancel()
        self._server.limit.remove(self)

    def data_received(self, data: bytes) -> None:
        self._received += data
        if len(self._received) < len(PREFACE):
            return
        self._stop_waiting()
        protocol = self._server.create_protocol(is_http2=self._received.startswith(PREFACE))
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        protocol.data_received(self._received)


class EtcdServer:
    """etcd's API on one node. The constructor raises ConfigError if libnghttp2 is not installed."""

    def __init__(
        self, service: NodeService, ingress: Ingress, outbox: Outbox, backups: BackupServer, encryption: NodeTls | None,
        *, grpc_budget: ReceiveBudget, http_budget: ReceiveBudget, render_metrics: Callable[[], bytes],
    ) -> None:  # fmt: skip
        try:
            nghttp2.load()
        except OSError as error:
            raise ConfigError(
                f"server.etcd_port requires libnghttp2: install the package libnghttp2-14 or libnghttp2 ({error})"
            ) from None
        config = service.config
        self._service = service
        self._encryption = encryption
        self.receive_budget = grpc_budget
        self.input_limit_bytes = MemoryBudget.of(config.limits.memory_bytes).client_bytes
        self.stream_limit = min(self.input_limit_bytes // STREAM_BYTES, MAX_STREAM_ID)
        self.header_limit_bytes = config.limits.header_bytes
        self._listener: Listener | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._empty = asyncio.Event()
        self.connections: set[GrpcConnection] = set()
        self.limit = ConnectionLimit(config.limits.connections, "etcd gRPC")
        """It also counts the connections whose protocol is not known yet."""
        self._is_stopping = False
        error_of = partial(auth.error_of, service)
        self.endpoint = Endpoint(ingress, outbox, error_of, message_limit_bytes=config.limits.client_frame_bytes)
        self.endpoint.cluster_id = numeric_id(config.cluster.name)
        self.endpoint.member_id = numeric_id(config.cluster.name, config.node_id)
        self._first_revision = FirstRevision(service.kv, service.table, self.endpoint)
        self.context = Context(service, backups, self.endpoint, ingress)
        self.gateway = Gateway(self.context, http_budget, render_metrics)
        self.http_handler = Http2Handler(self.gateway)
        for module in SERVICES:
            for name, handler in module.handlers(self.context).items():
                method = METHODS[name]
                handler.number = list(METHODS).index(name) + 1
                handler.streams_requests, handler.streams_responses = method.streams_requests, method.streams_responses
                handler.is_timed = not method.streams_responses and not method.path.endswith(("/Lock", "/Campaign"))
                handler.has_key = method.path.endswith(("KV/Range", "KV/Put", "KV/DeleteRange"))
                self.endpoint.handlers[method.path.encode()] = handler
        self._handlers = dict(self.endpoint.handlers)
        self.requests = EtcdRequestMetrics(self.endpoint.stats, self._handlers)
        service.shards.on_change.append(self._follow_sharding)
        self._follow_sharding()
        authenticator = service.authenticator
        authenticator.on_revoked.append(self._end_streams_of)
        authenticator.holders.append(lambda: (caller for each in self.connections for caller in each.held_callers()))

    def _follow_sharding(self) -> None:
        """Refuse the methods on keys while the cluster is sharded, and end their streams."""
        self.endpoint.handlers.update(self._handlers)
        if self._service.local_shard.slots is not None:
            paths = [path for path in self._handlers if unimplemented.needs_one_revision(path.decode())]
            refused = [self.endpoint.handlers.pop(path) for path in paths]
            for call in [*self._open_calls(), *self.gateway.streams]:
                if call.handler in refused and call.handler.streams_responses:
                    call.finish(*unimplemented.SHARDED)

    async def start(self, host: str, port: int) -> None:
        """Start listening. Raise OSError if the port is in use."""
        self._first_revision.start()
        encryption = self._encryption

        def detector() -> ProtocolDetector:
            return ProtocolDetector(self)

        def probes() -> asyncio.Protocol:
            return self.gateway.create_protocol(probes_only=True)

        self.endpoint.term = self._service.status().term    # clients expect that it never falls, even after a restart
        self.gateway.start_ticking()
        self._listener = await listen(
            detector, bind_addresses(host), port, certificates=encryption.ports if encryption else None,
            plaintext=detector if encryption is not None and encryption.allow_plaintext else probes,
            keepalive_s=self._service.config.server.tcp_keepalive_s, prefers_h2=True,
            max_pending=pending_limit(self._service.config.limits.connections),
        )  # fmt: skip

    def on_leadership_change(self, term: int, *, has_leader: bool) -> None:
        """Update what responses report about the leader."""
        self.endpoint.term, self.endpoint.has_leader = term, has_leader

    def report(self) -> dict[str, Any]:
        """Return what the other nodes need for their lists of members and alarms."""
        node = self._service.status()
        url, alarms = cluster.client_url(self.context, node), maintenance.local_alarms(self.context, node)
        return {"etcd_url": url, "etcd_alarms": alarms}

    def stop_accepting(self) -> None:
        """Stop listening, and send clients to another node. Streams end; other calls are still answered."""
        self._first_revision.stop()
        if self._listener is not None:
            self._listener.close()
        for callback in self.context.on_stop:
            callback()
        self._is_stopping = True
        for connection in list(self.connections):
            connection.announce_shutdown()
        self._end_waiting_calls()
        self.gateway.stop_accepting()

    async def drain(self) -> None:
        """After `stop_accepting`, wait until the clients have their responses and have disconnected."""
        last_call_at = time.monotonic() + SHUTDOWN_NOTICE_S
        while self.connections and time.monotonic() < last_call_at:     # noqa: ASYNC110
            await asyncio.sleep(DRAIN_CHECK_S)
        for connection in list(self.connections):
            connection.send_goaway()
        while self.connections or self.gateway.connections:
            self._end_waiting_calls()
            await asyncio.sleep(DRAIN_CHECK_S)

    def _end_waiting_calls(self) -> None:
        for call in self._open_calls():
            if call.handler.streams_responses or call.path in WAITING_METHODS:
                call.finish(*errors.STOPPED)

    def _end_streams_of(self, caller: Caller) -> None:
        for call in self._open_calls():
            if call.caller is caller and call.handler.streams_responses:
                call.finish(*auth.REVOKED)

    def on_auth_switched(self) -> None:
        """Check every further call by the new rule, and end the streams that began under the old one."""
        for connection in self.connections:
            self._reset_trust(connection)
        for call in [*self._open_calls(), *self.gateway.streams]:
            if call.handler.streams_responses:
                call.finish(*auth.REVOKED)

    def count_open_calls(self) -> Counter[int]:
        """Return the number of unfinished calls, by the number of their handler."""
        calls = [*self._open_calls(), *self.gateway.streams]
        return Counter(call.handler.number for call in calls if not call.is_finished)

    def memory_of(self, connection: GrpcConnection) -> int:
        """Return the memory of a connection's buffers and calls, in bytes."""
        calls_bytes = sum(REQUEST_BYTES + state_bytes(call) for call in connection.open_calls())
        return HTTP2_BYTES + connection.memory_bytes + calls_bytes

    def _open_calls(self) -> list[GrpcCall]:
        return [call for connection in self.connections for call in connection.open_calls()]

    async def close(self) -> None:
        """Stop listening, and close every connection."""
        self.stop_accepting()
        await self.gateway.close_connections(grace_s=1)
        for connection in list(self.connections):
            connection.send_goaway()
            connection.close()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(1):
                while self.connections:
                    self._empty.clear()
                    await self._empty.wait()
        for connection in list(self.connections):
            connection.abort()
        if self._timer is not None:
            self._timer.cancel()
        if self._listener is not None:
            await self._listener.wait_closed()

    def create_protocol(self, *, is_http2: bool) -> asyncio.Protocol:
        """Return the protocol for a new connection."""
        if not is_http2:
            return self.gateway.create_protocol()
        limits = self._service.config.limits
        connection = GrpcConnection(
            self.endpoint, self, output_limit_bytes=limits.output_bytes, output_timeout_s=limits.output_timeout_s
        )
        return cast(asyncio.Protocol, connection)

    def _tick(self) -> None:
        now_ms = int(time.monotonic() * 1000)
        for connection in list(self.connections):
            connection.check_timeouts(now_ms)
        self._timer = asyncio.get_running_loop().call_later(TICK_S, self._tick) if self.connections else None

    # -- called by gRPC connections ------------------------------------------------------------------------------------

    def connection_made(self, connection: GrpcConnection) -> None:
        """Register a connection."""
        self.connections.add(connection)
        connection.address = self._service.addresses.of(network_of(connection.get_extra_info))
        self.limit.add(connection, lambda: connection.is_trusted and connection.has_calls)
        self._reset_trust(connection)
        if self._is_stopping:
            connection.send_goaway()
        if self._timer is None:
            self._tick()

    def _reset_trust(self, connection: GrpcConnection) -> None:
        """Discard a connection's known callers. In the reserve it has none, so that every call reaches `_admit`."""
        is_client = connection not in self.limit.reserve
        connection.trust(auth.default_caller(self._service, connection.get_extra_info) if is_client else None)

    def _admit(self, connection: GrpcConnection, call: GrpcCall) -> bool:
        """Return whether the connection limit allows a call. If not, tell the client to send it elsewhere."""
        path = (call.path or b"").partition(b"?")[0]
        if connection not in self.limit.reserve or path in MONITORING_PATHS:
            return True
        if path.startswith(ADMINISTRATIVE_PREFIXES):
            self.limit.protect(connection)
        elif self.limit.admit(connection):
            self._reset_trust(connection)
        else:
            limit = self._service.config.limits.connections
            connection.refuse(f"fastkv: too many connections; limits.connections is {limit}", call)
            return False
        return True

    def _continue_call(self, connection: GrpcConnection, call: GrpcCall, caller: Caller) -> None:
        connection.authenticated(call, caller)
        if connection in self.limit.reserve:
            self._reset_trust(connection)

    def connection_lost(self, connection: GrpcConnection) -> None:
        """Unregister a closed connection."""
        self.connections.discard(connection)
        self.limit.remove(connection)
        if not self.connections:
            self._empty.set()

    def unknown_method(self, call: GrpcCall) -> None:
        """Fail a call of a method that has no handler."""
        call.finish(*unimplemented.error_for((call.path or b"").decode("latin-1")))

    def open_http(self, connection: GrpcConnection, call: GrpcCall) -> None:
        """Continue a plain HTTP request. Valid credentials make the connection trusted, so the body may be large."""
        if not self._admit(connection, call):
            return
        certificate, get_extra_info = connection.get_extra_info("peercert"), connection.get_extra_info

        def on_result(caller: Caller | None, reason: str) -> None:
            self._continue_call(connection, call, caller or ANONYMOUS)

        if connection.is_trusted or not (certificate or (call.token and not self._service.config.tls.verify_clients)):
            on_result(None, "")
        else:
            auth.identify(self._service, call.token, get_extra_info, on_result)

    def write_http_error(self, call: GrpcCall, code: int, text: str) -> None:
        """Send the response to a plain HTTP request that has failed before it reached the gateway."""
        status, body = b"%d" % HTTP_STATUSES.get(code, 500), error_body(code, text)
        # Without the length, curl waits for ever if it was still sending. After a reset, it discards the response.
        call.start_http([(b":status", status), (b"content-type", JSON), (b"content-length", b"%d" % len(body))])
        call.send_part(body)

    def authenticate(self, connection: GrpcConnection, call: GrpcCall) -> None:
        """Identify the caller by the call's token or the connection's certificate."""
        if self._admit(connection, call):
            on_caller = partial(self._continue_call, connection, call)
            auth.authenticate(self._service, call, call.token, connection.get_extra_info, on_caller)
