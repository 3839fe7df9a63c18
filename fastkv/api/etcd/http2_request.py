"""A request of the JSON gateway or a probe on an HTTP/2 stream, with the interface of one on HTTP/1.1."""

import logging
from collections.abc import Callable
from typing import Any, NamedTuple

from fastkv._core.grpc.call import Code
from fastkv._core.grpc.connection import GrpcCall
from fastkv.api.http.request import LongLivedResponse, Request
from fastkv.api.http.responses import JSON, json_body
from fastkv.api.memory_costs import REQUEST_BYTES
from fastkv.net.peer_address import network_of

log = logging.getLogger(__name__)


class _Connection(NamedTuple):
    get_extra_info: Callable[[str], Any]
    network: str
    probes_only: bool = False


class Http2Request:
    """A complete request. `api.http.request.Request` documents the attributes and methods."""

    failure = None

    def __init__(self, call: GrpcCall, body: bytes) -> None:
        self._call = call
        self.connection = _Connection(call.get_extra_info, network_of(call.get_extra_info))
        self.method = call.method or b"POST"
        self.path, _, self.query = (call.path or b"").partition(b"?")
        self.body = body
        headers = {
            b"authorization": call.token,
            b"origin": call.origin,
            b"host": call.authority,
            b"grpc-metadata-hasleader": b"true" if call.requires_leader else None,
        }
        self.headers = {name: value for name, value in headers.items() if value is not None}
        self.op = ""
        self.finished = self.streaming = False
        self.long_lived: LongLivedResponse | None = None
        self.produce: Callable[[], None] | None = None
        call.state, call.on_close = self, self._on_close

    @property
    def memory_bytes(self) -> int:
        """The memory that it keeps until its response is sent."""
        return REQUEST_BYTES + len(self.body) + (self.long_lived.memory_bytes if self.long_lived else 0)

    def _on_close(self) -> None:
        was_finished, self.finished = self.finished, True
        if not was_finished and self.long_lived is not None:
            self.long_lived.cancel()

    def respond(self, status: int, body: bytes, *, content_type: bytes = JSON, headers: bytes = b"") -> None:
        """Send the response. `headers` are complete lines."""
        self._start(status, content_type, b"%bContent-Length: %d\r\n" % (headers, len(body)))
        self.end_stream(b"" if self.method == b"HEAD" else body)

    def respond_json(self, status: int, value: object) -> None:
        """Send a JSON response."""
        self.respond(status, json_body(value))

    def start_stream(self, content_type: bytes, headers: bytes) -> None:
        """Start a response of unknown length."""
        self.streaming = True
        self._start(200, content_type, headers)

    def _start(self, status: int, content_type: bytes, lines: bytes) -> None:
        headers = [(name.lower(), value) for name, _, value in (line.partition(b": ") for line in lines.splitlines())]
        self._call.start_http([(b":status", b"%d" % status), (b"content-type", content_type), *headers])

    def send(self, data: bytes, then: Callable[[], None] | None = None) -> None:
        """Send the next part of the stream. `then` is called when the client has taken it."""
        self.produce = then
        self._call.send_part(data)
        self._call.when_drained(self._on_drained)

    def _on_drained(self) -> None:
        produce, self.produce = self.produce, None
        if produce is not None:
            produce()

    def end_stream(self, data: bytes = b"") -> None:
        """Send the last part of the response, which may be empty."""
        self.finished = True
        self._call.send_part(data)
        self._call.finish()

    def fail_internal(self) -> None:
        """Log the current exception, and reset the stream, because a write may have been applied."""
        log.exception("internal error in a request of the etcd port")
        self._start(500, JSON, b"")
        self._call.finish(Code.INTERNAL)


GatewayRequest = Request | Http2Request
