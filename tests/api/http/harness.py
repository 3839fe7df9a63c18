"""An HTTP server on a real socket, backed by a scriptable in-memory service."""

from __future__ import annotations

import asyncio
import http.client
import json
import socket
import struct
import threading
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.request_metrics import RequestStats
from fastkv._core.operations import OPERATIONS
from fastkv.api.http import HttpServer
from fastkv.config import Limits, NodeConfig
from fastkv.service.encoded import Deliver, EncodedService
from fastkv.service.key_value import KeyValueService
from fastkv.service.principal import UNRESTRICTED, Caller
from fastkv.service.rate_limits import RateLimiterRegistry
from tests.reference.operations import DECIDE, completed

T = TypeVar("T")

NODES = {
    "node-1": {"id": "node-1", "address": "localhost:9001", "is_leader": False, "state": "Follower", "term": 3},
    "node-2": {"id": "node-2", "address": "localhost:9002", "is_leader": True, "state": "Leader", "term": 3},
    "node-3": {"id": "node-3", "address": "localhost:9003", "is_leader": False, "state": "Unknown", "term": 0},
}
APPLIED_INDEX, AGE_MS = 41, 7
NAMES = {operation.opcode: operation.name for operation in OPERATIONS}
KINDS = {operation.opcode: operation.kind for operation in OPERATIONS}
LIMITS = Limits(value_bytes=4 << 20, client_frame_bytes=16 << 20, http_body_bytes=16 << 20)
"""Lower than the defaults, so that tests reach them quickly."""


@dataclass
class Stored:
    """One key's record."""

    mod_revision: int
    create_revision: int
    version: int
    value: bytes

    def record(self) -> bytes:
        return struct.pack("<QQQQ", self.mod_revision, self.create_revision, self.version, 0) + self.value


@dataclass
class FakeService:
    """A `Service` backed by a dictionary. It parses request bytes independently, which checks the server's encoding."""

    config: NodeConfig = field(default_factory=NodeConfig)
    data: dict[bytes, Stored] = field(default_factory=dict)
    revision: int = 0
    forced: deque[tuple[int, int, int, bytes] | None] = field(default_factory=deque)
    """Results to return instead of the real ones, in order. None means the real result."""
    hold: bool = False
    held: list[Callable[[], None]] = field(default_factory=list)
    """Results that are ready but not yet delivered, in request order."""
    checks: dict[str, bool] = field(default_factory=lambda: {"leader": True, "log": True})
    nodes: dict[str, dict[str, Any]] = field(default_factory=lambda: NODES)
    views: dict[int, list[tuple[bytes, Stored]]] = field(default_factory=dict)
    admin_answer: tuple[int, dict[str, Any]] = (Status.OK, {"members": []})
    requests: list[tuple[str, Any]] = field(default_factory=list)
    once: list[tuple[int, ...] | None] = field(default_factory=list)
    """The idempotency key of each write."""
    fault: Exception | None = None
    time_ms: int = 0
    auth_required: bool = False
    addresses: RateLimiterRegistry = field(default_factory=lambda: RateLimiterRegistry(RequestStats()))
    protocol_version: int = 1
    """With version 3 the server uses DELETE_RANGE, which this service always rejects with TOO_MANY_KEYS."""

    @property
    def kv(self) -> KeyValueService:
        return KeyValueService(cast(EncodedService, self))

    @property
    def ready(self) -> bool:
        return all(self.checks.values())

    def _answer(self, deliver: Deliver, status: int, flags: int = 0, revision: int = 0, payload: bytes = b"") -> None:
        if self.fault is not None:
            raise self.fault
        answer = (self.forced.popleft() if self.forced else None) or (status, flags, revision, payload)
        if self.hold:
            self.held.append(lambda: deliver(*answer))
        else:
            deliver(*answer)

    def write(
        self,
        caller: Caller,
        operation: int,
        key: bytes,
        argument: bytes,
        deliver: Deliver,
        *,
        compare: int | None = None,
        lease: int | None = None,
        once: tuple[int, int] | None = None,
        db: int = 0,
        flags: int = 0,
    ) -> None:
        assert caller == UNRESTRICTED
        assert db == 0, "databases are tested with a real node"
        assert lease is None, "what ends some time is tested over a node"
        self.once.append(once)
        self.requests.append((NAMES[operation], (key, argument, compare)))
        if operation == Opcode.DELETE_RANGE:
            self._answer(deliver, Status.TOO_MANY_KEYS)
            return
        kind, before = KINDS[operation], self.data.get(key)
        argument = completed(kind, argument, self.config.limits.value_bytes)
        if compare is not None and compare != (before.mod_revision if before else 0):
            self._answer(deliver, Status.PRECONDITION_FAILED, 0, before.mod_revision if before else 0)
            return
        change = DECIDE[kind](before.value if before else None, argument)
        status, changes, value, payload = *change[:3], change.payload_for(before.record() if before else b"")
        if changes:
            self.revision += 1
        if changes and value is None:
            del self.data[key]
        elif value is not None:
            created, version = (before.create_revision, before.version + 1) if before else (self.revision, 1)
            self.data[key] = Stored(self.revision, created, version, value)
        created_now = changes and before is None
        self._answer(deliver, status, FrameFlag.CREATED if created_now else 0, self.revision, payload)

    def read(self, caller: Caller, key: bytes, consistency: int, deliver: Deliver, db: int = 0) -> None:
        self.requests.append(("get", (key, consistency)))
        stored = self.data.get(key)
        prefix = struct.pack("<QII", APPLIED_INDEX, AGE_MS, 0) if consistency == 2 else b""
        flags = FrameFlag.STALE if consistency == 2 else 0
        if stored is None:
            self._answer(deliver, Status.KEY_NOT_FOUND, flags, 0, prefix)
        else:
            self._answer(deliver, Status.OK, flags, 0, prefix + stored.record())

    def scan(self, caller: Caller, body: bytes, deliver: Deliver, db: int = 0) -> None:
        consistency, flags, start_len, end_len, cursor_len, limit, _ = struct.unpack_from("<BBHHHII", body)
        rest = body[16:]
        start, end, cursor = rest[:start_len], rest[start_len:][:end_len], rest[start_len + end_len :]
        assert len(cursor) == cursor_len
        reverse, keys_only = bool(flags & 1), bool(flags & 2)
        self.requests.append(("scan", (start, end, reverse, keys_only, consistency, limit)))
        if cursor:
            (view_id,) = struct.unpack_from("<Q", cursor)
            items = self.views.pop(view_id, None)
            if items is None:
                self._answer(deliver, Status.CURSOR_EXPIRED)
                return
        else:
            items = [(key, self.data[key]) for key in sorted(self.data) if start <= key and (not end or key < end)]
            if reverse:
                items.reverse()
        page, left = items[:limit], items[limit:]
        following = b""
        if left:
            view_id = len(self.requests)
            self.views[view_id] = left
            following = struct.pack("<Q", view_id) + page[-1][0]
        payload = struct.pack("<QIHH", self.revision, len(page), len(following), 0) + following
        for key, stored in page:
            value = b"" if keys_only else stored.value
            payload += struct.pack("<HHI", len(key), 0, len(value)) + stored.record()[:32] + key + value
        self._answer(deliver, Status.OK, 0, 0, payload)

    def admin(self, caller: Caller, request: dict[str, Any], deliver: Callable[[int, dict[str, Any]], None]) -> None:
        self.requests.append(("admin", request))
        deliver(*self.admin_answer)

    def cluster_status(self) -> dict[str, Any]:
        return {
            "cluster_size": len(self.nodes),
            "is_leader": False,
            "local_node_id": "node-1",
            "protocol_version": self.protocol_version,
            "nodes": self.nodes,
            "timestamp": 1_700_000_000,
        }

    def health(self) -> dict[str, Any]:
        return {
            "status": "ok" if self.ready else "unavailable",
            "checks": self.checks,
            "node": "node-1",
            "leader": "node-2",
            "term": 3,
            "commit_index": 9,
            "applied_index": 8,
            "state_hash": "00000000000000a1",
            "keys": len(self.data),
            "log_bytes": 1 << 20,
        }

    def overview(self) -> dict[str, Any]:
        return {"cluster": "fastkv", "console_writes": False, "health": self.health(), "members": []}

    def log(self, first: int, limit: int) -> dict[str, Any]:
        entry = {"index": first or 9, "term": 3, "kind": "put", "bytes": 12, "key": "a", "value_bytes": 3}
        return {"node": "node-1", "term": 3, "first_index": 1, "last_index": 9, "entries": [entry] * limit}

    def metrics(self) -> bytes:
        return b"# TYPE fastkv_keys gauge\nfastkv_keys 1.0\n"


@dataclass(frozen=True)
class Answer:
    """A response as http.client read it."""

    status: int
    headers: http.client.HTTPMessage
    content: bytes

    @property
    def json(self) -> Any:
        assert self.headers["Content-Type"] == "application/json"
        assert self.content.endswith(b"\n")
        assert not self.content.endswith(b"\n\n")
        return json.loads(self.content)


class HttpApi:
    """A running `HttpServer` and its service, with the event loop on a separate thread."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, limits: Limits | None = None, *, service: Any = None, **options: Any
    ) -> None:
        self.limits = limits or LIMITS
        self.service = service or FakeService()
        self.loop = loop
        self._thread = threading.Thread(target=loop.run_forever, daemon=True)
        self._thread.start()
        self.server = self.call(lambda: HttpServer(self.service, self.limits, **options))
        self.wait(self.server.start("127.0.0.1", 0))
        self.port = self.server.port

    def wait(self, coroutine: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(timeout=60)

    def call(self, function: Callable[[], T]) -> T:
        """Run a function on the loop's thread."""

        async def run() -> T:
            return function()

        result: T = self.wait(run())
        return result

    def until(self, condition: Callable[[], bool]) -> None:
        """Wait until `condition`, evaluated on the loop's thread, is true."""

        async def watch() -> None:
            while not condition():  # noqa: ASYNC110 -- what is waited for is any state at all, without an event
                await asyncio.sleep(0.001)

        self.wait(asyncio.wait_for(watch(), 50))

    def close(self) -> None:
        self.wait(self.server.close(grace_s=0.1))
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(timeout=60)
        self.loop.close()

    def connect(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), timeout=60)

    def request(
        self, method: str, path: str, body: bytes | str | None = None, headers: Mapping[str, str] | None = None
    ) -> Answer:
        """Send one request on a new connection."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request(method, path, body, dict(headers or {}))
            response = connection.getresponse()
            return Answer(response.status, response.headers, response.read())
        finally:
            connection.close()

    def raw(self, data: bytes, *, more: bool = False) -> bytes:
        """Send bytes and read until the server closes. With `more`, keep the sending side open."""
        with self.connect() as connection:
            connection.sendall(data)
            if not more:
                connection.shutdown(socket.SHUT_WR)
            return receive_all(connection)


def receive_all(connection: socket.socket) -> bytes:
    """Read until the peer closes the connection."""
    received = b""
    while part := connection.recv(65536):
        received += part
    return received


def split_responses(data: bytes) -> list[tuple[int, bytes]]:
    """Return the status and body of each response in `data`. All must have a Content-Length."""
    responses = []
    while data:
        top, _, data = data.partition(b"\r\n\r\n")
        lines = top.split(b"\r\n")
        status = int(lines[0].split()[1])
        lengths = [int(line.split(b":")[1]) for line in lines[1:] if line.lower().startswith(b"content-length:")]
        length = lengths[0] if lengths else 0
        responses.append((status, data[:length]))
        data = data[length:]
    return responses


def get(path: str, *headers: str, version: str = "1.1") -> bytes:
    lines = [f"GET {path} HTTP/{version}", "Host: x", *headers, "", ""]
    return "\r\n".join(lines).encode()


def put(path: str, body: bytes, *headers: str) -> bytes:
    lines = [f"PUT {path} HTTP/1.1", "Host: x", f"Content-Length: {len(body)}", *headers, "", ""]
    return "\r\n".join(lines).encode() + body


def release(api: HttpApi, *, backwards: bool = False) -> int:
    """Deliver the results held so far, and return their number."""

    def deliver() -> int:
        held, api.service.held = api.service.held, []
        for answer in reversed(held) if backwards else held:
            answer()
        return len(held)

    return api.call(deliver)


def read_response(connection: socket.socket) -> tuple[bytes, bytes]:
    """Read the head and body of the next response."""
    received = b""
    while b"\r\n\r\n" not in received:
        part = connection.recv(1)
        assert part, received
        received += part
    top = received.removesuffix(b"\r\n\r\n")
    lengths = [line.split(b":")[1] for line in top.split(b"\r\n") if line.startswith(b"Content-Length")]
    body = b""
    while lengths and len(body) < int(lengths[0]):
        body += connection.recv(int(lengths[0]) - len(body))
    return top, body


MakeApi = Callable[..., HttpApi]
