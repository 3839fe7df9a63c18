"""Connects the clients of all APIs to the diagnostics: the list of clients, the slow log, and their limits."""

import time
from collections.abc import Iterator
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from fastkv._core.frontend.base_connection import BaseConnection
from fastkv._core.frontend.binary_connection import BinaryConnection, Role
from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.redis.connection.activity import SLOW_ARGUMENT_BYTES
from fastkv.api.binary.server import BinaryServer
from fastkv.api.connection_limit import ConnectionLimit
from fastkv.api.http import HttpServer
from fastkv.api.http.connection.logged_target import keys_of_target, logged_target
from fastkv.api.http.request import Request
from fastkv.api.memory_costs import CONNECTION_BYTES, TLS_BYTES
from fastkv.api.redis.client_info import shown
from fastkv.api.redis.server import RedisServer
from fastkv.net.peer_address import format_address, network_of
from fastkv.server.connections.client_memory import Evictable
from fastkv.server.connections.idle_timeout import IdleTimeout
from fastkv.service.access.principal import Caller
from fastkv.service.diagnostics.fields import Json
from fastkv.service.diagnostics.slow_log import SlowClient, logged_key
from fastkv.service.node_service import NodeService
from fastkv.service.reports.request_metrics import op_of

if TYPE_CHECKING:
    from fastkv.api.etcd.server import EtcdServer


class Clients:
    """The clients of one node. The Redis API logs its slow commands itself."""

    def __init__(
        self, service: NodeService, binary: BinaryServer, redis: RedisServer, http: HttpServer, etcd: EtcdServer | None
    ) -> None:
        self._binary, self._redis, self._http, self._etcd = binary, redis, http, etcd
        self._addresses, self._slow_log = service.addresses, service.slow_log
        self.limits: dict[str, ConnectionLimit] = {"binary": redis.limit, "http": http.limit}
        if etcd is not None:
            self.limits |= {"etcd": etcd.limit, "etcd_http": etcd.gateway.limit}
        IdleTimeout(service.settings, binary, redis).start()
        service.settings.on_change("limits.", self._renew_rate_limiters)
        self._slow_log.connect(service.stats.slow, self._on_slow_frame)
        self._slow_log.connect(http.requests.slow, self._on_slow_request)
        if etcd is not None:
            self._slow_log.connect(etcd.endpoint.stats.slow, self._on_slow_call)

    def trim_and_measure(self) -> Iterator[tuple[int, Evictable]]:
        """Free the clients' spare buffers, and yield the bytes that count for each of them."""
        for binary in self._binary.connections:
            if not binary.peer_id:
                binary.trim_buffers()
                yield _fixed_bytes(binary) + self._binary.memory_of(binary), binary
        # The largest transaction has the budget's share for one request.
        largest = max(self._redis.connections.values(), key=attrgetter("queue.memory_bytes"), default=None)
        for redis, session in self._redis.connections.items():
            redis.trim_buffers()
            exempt_bytes = session.queue.memory_bytes if session is largest else 0
            yield _fixed_bytes(redis) + session.memory_bytes - exempt_bytes, redis
        for http in (*self._http.connections, *(self._etcd.gateway.connections if self._etcd else ())):
            yield _fixed_bytes(http) + http.memory_bytes, http
        if self._etcd is not None:
            for grpc in self._etcd.connections:
                grpc.trim_buffers()
                yield _fixed_bytes(grpc) + self._etcd.memory_of(grpc), grpc

    def _binary_clients(self) -> list[BinaryConnection]:
        return [each for each in self._binary.connections if each.role == Role.CLIENT]

    def describe_all(self) -> Iterator[Json]:
        """Describe each client."""
        yield from (_describe("binary", each, self._binary.memory_of(each)) for each in self._binary_clients())
        for connection, session in self._redis.connections.items():
            yield _describe("redis", connection, session.memory_bytes) | {
                "id": session.id, "name": shown(session.info.name), "library": shown(session.info.library),
                "db": session.state.db, "command": session.state.last_command.decode(),
            }  # fmt: skip
        yield from _describe_http("http", self._http)
        if self._etcd is not None:
            yield from (_describe("etcd", each, self._etcd.memory_of(each)) for each in self._etcd.connections)
            yield from _describe_http("etcd", self._etcd.gateway)

    def _renew_rate_limiters(self) -> None:
        """HTTP looks its limiters up for each request, and a gRPC call takes the user's from its caller."""
        for binary in self._binary_clients():
            binary.set_limiters(binary.caller, self._limiter_of(binary))
        for redis, session in self._redis.connections.items():
            redis.set_limiters(session.caller, self._limiter_of(redis))
        for grpc in self._etcd.connections if self._etcd is not None else ():
            grpc.address = self._limiter_of(grpc)

    def _limiter_of(self, connection: BaseConnection) -> RateLimiter | None:
        return self._addresses.of(network_of(connection.get_extra_info))

    def _on_slow_frame(self, connection: BinaryConnection, opcode: int, db: int, key: bytes, took_us: int) -> None:
        self._log_slow_op("binary", connection, op_of(opcode), db, key, took_us)

    def _on_slow_request(self, request: Request, took_us: int) -> None:
        target = logged_target(request.path, request.query)
        client = _client_of(request.connection, request.caller)
        self._slow_log.add("http", client, [request.method, target], took_us, **keys_of_target(target, request.query))

    def _on_slow_call(self, call: Any, key: bytes, took_us: int) -> None:
        assert self._etcd is not None
        op = self._etcd.requests.ops[call.handler.number]
        self._log_slow_op("etcd", call, op, 0, key, took_us)

    def _log_slow_op(self, api: str, connection: Any, op: str, db: int, key: bytes, took_us: int) -> None:
        client = _client_of(connection, connection.caller)
        if key:
            keys = [logged_key(key, is_prefix=op == "scan" or len(key) >= SLOW_ARGUMENT_BYTES)]
            self._slow_log.add(api, client, [op.encode(), key], took_us, db=db, keys=keys)
        else:
            self._slow_log.add(api, client, [op.encode()], took_us)


def _client_of(connection: Any, caller: Caller | None) -> SlowClient:
    return SlowClient(format_address(connection.get_extra_info("peername")), caller.name if caller else "")


def _fixed_bytes(connection: Evictable) -> int:
    return CONNECTION_BYTES + (TLS_BYTES if connection.get_extra_info("ssl_object") else 0)


def _describe(api: str, connection: BaseConnection, state_bytes: int) -> Json:
    now_s = int(time.monotonic())
    return {
        "api": api, **_client_of(connection, connection.caller)._asdict(), "age_s": now_s - connection.opened_s,
        "idle_s": now_s - max(connection.active_s, connection.opened_s), "buffered_bytes": connection.buffered_bytes,
        "memory_bytes": _fixed_bytes(connection) + state_bytes,
    }  # fmt: skip


def _describe_http(api: str, server: HttpServer) -> Iterator[Json]:
    for each in server.connections:
        client = _client_of(each, each.caller)._asdict()
        yield {
            "api": api, **client, "idle_s": int(server.now - each.since), "buffered_bytes": each.buffered_bytes,
            "memory_bytes": _fixed_bytes(each) + each.memory_bytes,
        }  # fmt: skip
