"""Plain HTTP on the etcd port: routes the JSON gateway's requests to the same handlers as gRPC's."""

import asyncio
from collections.abc import Callable
from functools import partial
from weakref import WeakSet

from fastkv._core.grpc.call import Call, Code, Handler
from fastkv._core.grpc.connection import MAX_UNTRUSTED_BYTES, GrpcCall
from fastkv.api.etcd import auth, errors, probes, unimplemented
from fastkv.api.etcd.context import Context
from fastkv.api.etcd.http2_request import GatewayRequest, Http2Request
from fastkv.api.etcd.json_call import HTTP_STATUSES, JsonCall, error_body
from fastkv.api.etcd.metrics import UNCOUNTED
from fastkv.api.etcd.schema import METHODS, Method
from fastkv.api.etcd.websocket import WebSocket, wants_websocket
from fastkv.api.http.connection.auth import AUTH_CHALLENGE
from fastkv.api.http.connection.protocol import HttpProtocol
from fastkv.api.http.connection.server import HttpServer
from fastkv.api.http.request import SERIAL_OP, Request
from fastkv.api.http.responses import METRICS, HttpError
from fastkv.api.http.routes import reject_cross_origin
from fastkv.api.receive_budget import ReceiveBudget
from fastkv.service.access.authentication import RETRYABLE_FAILURES
from fastkv.service.access.principal import ANONYMOUS, Caller

PREFIXES = (b"/v3/", b"/v3beta/")
ROUTES = {method.route: method for method in METHODS.values() if method.route}
ROUTES |= {f"kv/lease/{name}": ROUTES[f"lease/{name}"] for name in ("revoke", "timetolive", "leases")}

_CODES = {
    403: Code.GRPC_PERMISSION_DENIED,
    404: Code.NOT_FOUND,
    405: Code.UNIMPLEMENTED,
    408: Code.DEADLINE_EXCEEDED,
    429: Code.RESOURCE_EXHAUSTED,
    501: Code.UNIMPLEMENTED,
}
"""The gRPC code for each status with which a request is rejected before it is a call."""


class Gateway(HttpServer):
    """The HTTP server of the etcd port, which listens for it."""

    API = "etcd HTTP/1.1"
    MONITORING_PATHS = frozenset({*probes.ROUTES, b"/metrics"})
    ADMINISTRATIVE_PREFIXES = tuple(
        prefix + service for prefix in PREFIXES for service in (b"auth/", b"cluster/", b"maintenance/")
    )

    def __init__(self, context: Context, receive_budget: ReceiveBudget, render_metrics: Callable[[], bytes]) -> None:
        super().__init__(context.service, context.service.config.limits, receive_budget=receive_budget)
        self._etcd = context
        self._is_stopping = False
        self._render_metrics = render_metrics
        self.streams: WeakSet[JsonCall] = WeakSet()
        self.http2_requests: WeakSet[Http2Request] = WeakSet()
        authenticator = context.service.authenticator
        authenticator.holders.append(lambda: (call.caller for call in self.streams if not call.is_finished))
        authenticator.on_revoked.append(self._end_streams_of)

    def create_protocol(self, *, probes_only: bool = False) -> asyncio.Protocol:
        """Return the protocol for a new connection."""
        return HttpProtocol(self, probes_only=probes_only)

    def stop_accepting(self) -> None:
        """End all streams, and close each connection after its pending responses."""
        self._is_stopping = True
        for connection in list(self.connections):
            connection.shutdown()
        for request in list(self.http2_requests):
            if request.long_lived is not None:
                request.long_lived.finish_now()

    def _end_streams_of(self, caller: Caller) -> None:
        for call in list(self.streams):
            if call.caller is caller:
                call.finish(*auth.REVOKED)

    def handle(self, request: GatewayRequest) -> None:
        """Dispatch a request."""
        request.op = SERIAL_OP
        if self.limit.reserve and isinstance(request, Request) and not self._admit(request):
            request.respond(429, error_body(*errors.TOO_MANY_REQUESTS))
            return
        try:
            self._route(request)
        except HttpError as error:
            if error.status == 413:
                request.respond(400, error_body(*errors.REQUEST_TOO_LARGE))
            else:
                body = error_body(_CODES.get(error.status, Code.INVALID_ARGUMENT), f"fastkv: {error.message}")
                request.respond(error.status, body, headers=error.headers)
        except Exception:
            request.fail_internal()

    def _route(self, request: GatewayRequest) -> None:
        if request.failure is not None:
            raise request.failure
        if (probe := probes.ROUTES.get(request.path)) is not None:
            _require_method(request, b"GET", b"HEAD")
            probe(self._etcd, request)
            return
        if request.connection.probes_only:
            raise HttpError(400, "INVALID_REQUEST", "this port requires TLS: use https://")
        self._context.hosts.check(request.headers.get(b"host", b""), request.connection.get_extra_info)
        if request.path == b"/metrics":
            _require_method(request, b"GET", b"HEAD")
            self._serve_metrics(request)
            return
        route = request.path.split(b"/", 2)[2].decode("latin-1") if request.path.startswith(PREFIXES) else ""
        if (method := ROUTES.get(route)) is None:
            if (path := unimplemented.PATHS_BY_ROUTE.get(route)) is None:
                raise HttpError(404, "NOT_FOUND", "route not found; this port serves etcd's v3 API under /v3/")
            error = unimplemented.error_for(path)
            request.respond(HTTP_STATUSES[error.code], error_body(*error))
            return
        if b"origin" in request.headers:
            reject_cross_origin(request.headers)
        if isinstance(request, Request) and wants_websocket(request):
            _require_method(request, b"GET")
            WebSocket(request, method, partial(self._start_call, method)).accept()
        else:
            _require_method(request, b"POST")
            self._start_call(method, request)

    def _start_call(self, method: Method, request: GatewayRequest | WebSocket) -> None:
        endpoint = self._etcd.endpoint
        if (handler := endpoint.handlers.get(method.path.encode())) is None:
            error = unimplemented.error_for(method.path)
            request.respond(HTTP_STATUSES[error.code], error_body(*error))
            return
        call = JsonCall(endpoint, handler, method, request, lambda: self._is_stopping, self.limits.request_memory_bytes)
        if method.streams_responses:
            self.streams.add(call)
        service, connection = self._etcd.service, request.connection

        def on_caller(caller: Caller) -> None:
            address = service.addresses.of(connection.network)
            if not call.admit(caller, address):
                return
            is_trusted = caller is not ANONYMOUS and caller not in auth.REJECTIONS
            if isinstance(request, WebSocket) and not is_trusted:
                request.limit_bytes = MAX_UNTRUSTED_BYTES
            if not is_trusted and len(request.body) > MAX_UNTRUSTED_BYTES:
                call.finish(*errors.REQUEST_TOO_LARGE)      # a login holds its password until that is checked
            else:
                call.begin(address)

        if self._is_stopping:
            call.finish(*errors.STOPPED)
        elif (caller := auth.default_caller(service, connection.get_extra_info)) is not None:
            on_caller(caller)
        else:
            token = request.headers.get(b"authorization", b"").strip()
            auth.authenticate(service, call, token, connection.get_extra_info, on_caller)

    def _serve_metrics(self, request: GatewayRequest) -> None:
        service, get_extra_info = self._etcd.service, request.connection.get_extra_info

        def on_result(caller: Caller | None, reason: str) -> None:
            if caller is None:
                status = 503 if reason in RETRYABLE_FAILURES else 401
                request.respond(status, error_body(Code.GRPC_UNAUTHENTICATED, reason), headers=AUTH_CHALLENGE)
            elif not caller.has_permission("status"):
                request.respond(403, error_body(*errors.PERMISSION_DENIED))
            elif not service.work.submit("metrics", render):
                request.respond(429, error_body(*errors.TOO_MANY_REQUESTS))

        def render(done: Callable[[int], None]) -> None:
            done(0)
            try:
                if not request.finished:
                    request.respond(200, self._render_metrics(), content_type=METRICS)
            except Exception:
                request.fail_internal()

        if service.config.tls.verify_clients and not get_extra_info("peercert"):
            on_result(None, auth.CERTIFICATE_REQUIRED.text)
        else:
            auth.identify(service, request.headers.get(b"authorization", b"").strip(), get_extra_info, on_result)


class Http2Handler(Handler):
    """Passes the plain HTTP requests of HTTP/2 connections to the gateway."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self.number = UNCOUNTED     # the gateway counts its own call

    def on_message(self, call: Call, message: bytes) -> None:
        """Handle a request with its body."""
        assert isinstance(call, GrpcCall)
        request = Http2Request(call, message)
        self._gateway.http2_requests.add(request)
        self._gateway.handle(request)


def _require_method(request: GatewayRequest, *allowed: bytes) -> None:
    if request.method not in allowed:
        allow = b"Allow: %b\r\n" % b", ".join(allowed)
        raise HttpError(405, "METHOD_NOT_ALLOWED", f"method not allowed; use {allowed[0].decode()}", headers=allow)
