"""The HTTP server: listens, enforces connection limits and timeouts, and shuts down gracefully."""

import asyncio
import logging
from email.utils import formatdate

from fastkv.api.connection_limit import ConnectionLimit
from fastkv.api.http.browser import console
from fastkv.api.http.connection.allowed_hosts import AllowedHosts
from fastkv.api.http.connection.auth import CONSOLE_HEADER
from fastkv.api.http.connection.parser import BodyBudget
from fastkv.api.http.connection.protocol import HttpProtocol, State
from fastkv.api.http.request import Context, Request, RequestTracer, RunCommand
from fastkv.api.http.responses import RETRY_AFTER, HttpError
from fastkv.api.http.routes import PROBES, handle, handle_forwarded
from fastkv.api.http.shards.forwarding import reroute
from fastkv.api.receive_budget import ReceiveBudget
from fastkv.config import Limits, bind_addresses
from fastkv.config.memory_budget import MemoryBudget
from fastkv.net.listener import Listener, listen, pending_limit
from fastkv.net.tls import NodeTls
from fastkv.service.node_service import NodeService
from fastkv.service.reports.request_metrics import RequestMetrics
from fastkv.service.requests.slices import QueuedCalls

log = logging.getLogger(__name__)

TICK_S = 1.0
CLOSE_GRACE_S = 5.0
"""How long `close` waits for pending responses."""
TIME_LIMITS_S = {
    State.IDLE: 75.0,
    State.RECEIVING: 30.0,
    State.LINGERING: 2.0,
}
"""The timeout of each connection state. STALLED has a setting, and in WORKING the node times out each request."""


class HttpServer:
    """The HTTP server of one node. `requests` holds its request metrics, and `connections` its open connections."""

    API = "HTTP"
    MONITORING_PATHS = frozenset({*PROBES, *console.FILES, b"/metrics"})
    ADMINISTRATIVE_PREFIXES: tuple[bytes, ...] = (b"/cluster/", b"/defrag")
    """Both, and the requests of the console, are served beyond `limits.connections`."""

    def __init__(
        self,
        service: NodeService,
        limits: Limits,
        *,
        tracing: RequestTracer | None = None,
        encryption: NodeTls | None = None,
        receive_budget: ReceiveBudget | None = None,
        run_command: RunCommand | None = None,
    ) -> None:
        self.limits = limits
        self.requests = RequestMetrics()
        self.tracing = tracing
        self.connections: set[HttpProtocol] = set()
        self.limit = ConnectionLimit(limits.connections, self.API)
        share_bytes = MemoryBudget.of(limits.memory_bytes).client_bytes
        self.body_budget = BodyBudget(max(share_bytes, limits.http_body_bytes))
        self.receive_budget = receive_budget or ReceiveBudget.of(limits)
        self.disconnects = QueuedCalls()
        self.now = 0.0
        """The event-loop time of the last tick, in seconds: precise enough for timeouts, and free to read."""
        self.date_line = _date_line()
        """The Date header line, refreshed every tick."""
        self._context = Context(service, limits, AllowedHosts(service), run_command)
        self._encryption = encryption
        self._server: Listener | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._empty = asyncio.Event()

    async def start(self, host: str, port: int) -> None:
        """Start listening. Raise OSError if the port is in use."""
        self.now = asyncio.get_running_loop().time()
        encryption = self._encryption
        self._server = await listen(
            lambda: HttpProtocol(self), bind_addresses(host), port,
            certificates=encryption.ports if encryption else None,
            plaintext=lambda: HttpProtocol(self, probes_only=encryption is not None and not encryption.allow_plaintext),
            keepalive_s=self._context.service.config.server.tcp_keepalive_s,
            max_pending=pending_limit(self.limits.connections),
        )  # fmt: skip
        self.start_ticking()

    def start_ticking(self) -> None:
        """Start enforcing timeouts. Call this instead of `start` if another server accepts the connections."""
        self._tick()

    async def close(self, grace_s: float = CLOSE_GRACE_S) -> None:
        """Stop listening, wait up to `grace_s` for responses to complete requests, and close all connections."""
        if self._server is None:
            return
        self._server.close()
        await self.close_connections(grace_s)
        await self._server.wait_closed()
        self._server = None

    async def close_connections(self, grace_s: float) -> None:
        """Wait up to `grace_s` for responses to complete requests, close all connections, and stop ticking."""
        for connection in list(self.connections):
            connection.shutdown()
        try:
            await asyncio.wait_for(self._wait_until_empty(), grace_s)
        except TimeoutError:
            log.warning("aborting %d HTTP connections that did not finish before shutdown", len(self.connections))
            for connection in list(self.connections):
                connection.abort()
            await self._wait_until_empty()
        if self._timer is not None:
            self._timer.cancel()

    async def _wait_until_empty(self) -> None:
        while self.connections:
            self._empty.clear()
            await self._empty.wait()

    # -- called by connections -----------------------------------------------------------------------------------------

    def reroute(self, request: Request, error: HttpError) -> None:
        """Forward or redirect a request that belongs to another shard."""
        reroute(self._context, request, error)

    @property
    def cluster_ms(self) -> int:
        """The cluster time, which determines when keys expire."""
        return self._context.service.time_ms

    def register(self, connection: HttpProtocol) -> None:
        """Register a new connection."""
        self.connections.add(connection)
        self.limit.add(connection)

    def unregister(self, connection: HttpProtocol) -> None:
        """Unregister a closed connection."""
        self.connections.discard(connection)
        self.limit.remove(connection)
        if not self.connections:
            self._empty.set()

    def handle(self, request: Request) -> None:
        """Dispatch a request to its handler."""
        if self.tracing is not None:
            self.tracing.begin(request)
        if self.limit.reserve and not self._admit(request):
            text = "too many connections (limits.connections); retry or use another node"
            request.fail(HttpError(429, "OVERLOADED", text, headers=RETRY_AFTER))
        else:
            handle(self._context, request)

    def handle_forwarded(self, request: Request) -> None:
        """Dispatch a request from another shard's node. The binary protocol has authenticated and admitted it."""
        if self.tracing is not None:
            self.tracing.begin(request)
        handle_forwarded(self._context, request)

    def _admit(self, request: Request) -> bool:
        """Return whether the connection limit allows a request. If not, close its connection after the responses."""
        connection = request.connection
        if connection not in self.limit.reserve or request.path in self.MONITORING_PATHS:
            return True
        if request.path.startswith(self.ADMINISTRATIVE_PREFIXES) or CONSOLE_HEADER in request.headers:
            self.limit.protect(connection)
        elif not self.limit.admit(connection):
            assert isinstance(connection, HttpProtocol)
            connection.shutdown()
            return False
        return True

    # -- timeouts ------------------------------------------------------------------------------------------------------

    def _tick(self) -> None:
        loop = asyncio.get_running_loop()
        self.now = loop.time()
        self.date_line = _date_line()
        for connection in self._timed_out():
            connection.expire()
        self._timer = loop.call_later(TICK_S, self._tick)

    def _timed_out(self) -> list[HttpProtocol]:
        limits = {State.STALLED: self.limits.output_timeout_s, **TIME_LIMITS_S}
        shortest = self.now - min(limits.values())
        return [
            connection
            for connection in self.connections
            if connection.since < shortest and connection.since + limits.get(connection.state, float("inf")) < self.now
        ]


def _date_line() -> bytes:
    return b"Date: %b\r\n" % formatdate(usegmt=True).encode()
