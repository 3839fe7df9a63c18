"""A call of the JSON gateway: one HTTP request, whose body has the request messages, or one WebSocket."""

import asyncio
import io
from collections import deque
from collections.abc import Callable, Iterator
from http import HTTPStatus
from typing import Any

from fastkv._core.frontend.rate_limit import Pacer, RateLimiter
from fastkv._core.grpc.call import Call, Code, Endpoint, Handler
from fastkv.api.etcd import errors
from fastkv.api.etcd.context import state_bytes
from fastkv.api.etcd.http2_request import GatewayRequest
from fastkv.api.etcd.json_codec import encode_message, read_messages
from fastkv.api.etcd.schema import Method, deep_messages
from fastkv.api.etcd.websocket import WebSocket
from fastkv.api.http.responses import JSON, UNBUFFERED, json_body
from fastkv.api.memory_costs import REQUEST_BYTES
from fastkv.service.requests.slices import is_over

SLICE_BYTES = 256 << 10
"""How much a call sends before it waits for the connection. With more unsent, it dispatches no further request."""

HTTP_STATUSES = {
    0: 200, 1: 408, 3: 400, 4: 504, 5: 404, 6: 409, 7: 403, 8: 429, 9: 400, 10: 409, 11: 400, 12: 501, 14: 503, 16: 401,
}  # fmt: skip
"""By gRPC code. The others have status 500."""
_WAITING_ROUTES = frozenset({"lock/lock", "election/campaign"})


def error_body(code: int, text: str) -> bytes:
    """Encode an error as etcd's gateway does."""
    return json_body({"error": text, "code": int(code), "message": text})


def _stream_error(code: int, text: str) -> bytes:
    status = HTTPStatus(HTTP_STATUSES.get(code, 500))
    error = {"grpc_code": int(code), "http_code": status.value, "message": text, "http_status": status.phrase}
    return json_body({"error": error})


class JsonCall(Call):
    """Converts between a handler's protobuf messages and the JSON of an HTTP request and its response.

    Responses are converted from the event loop, never within `write_message`, which may run during an apply.
    """

    def __init__(
        self, endpoint: Endpoint, handler: Handler, method: Method, request: GatewayRequest | WebSocket,
        is_stopping: Callable[[], bool], memory_limit_bytes: int,
    ) -> None:  # fmt: skip
        super().__init__(endpoint, handler)
        self.requires_leader = request.headers.get(b"grpc-metadata-hasleader") == b"true"
        self._method = method
        self._request = request
        self._is_stopping = is_stopping
        self._memory_limit_bytes = memory_limit_bytes
        self._await_body = request.await_body if isinstance(request, WebSocket) else None
        self._input: Iterator[None] | None = None
        """The remaining work on the body."""
        self._messages: deque[bytes] = deque()
        """Response messages. The first is emptied once it is parsed, and removed once it is converted."""
        self._message_bytes = self._parsed_bytes = 0
        self._pieces: Iterator[bytes] | None = None
        """The remaining JSON of the first message."""
        self._text = io.BytesIO()
        """Its JSON so far, as far as that is not sent."""
        self._status: errors.Error | None = None
        self._is_scheduled = False
        self._is_waiting = False
        """Whether the next request message waits for a rate limit, or for the client."""
        request.long_lived = self

    def begin(self, address: RateLimiter | None) -> None:
        """Start passing the request messages to the handler. The call must have been admitted."""
        self._input = self._read_requests(address)
        self._continue_input()

    # -- called by the HTTP connection ---------------------------------------------------------------------------------

    @property
    def memory_bytes(self) -> int:
        """The memory of its unsent responses and of its handler."""
        return 2 * REQUEST_BYTES + self._message_bytes + self._text.tell() + state_bytes(self)

    def finish_now(self) -> None:
        """End a call that may wait indefinitely, because the client has half-closed or the node is stopping."""
        if self._method.streams_responses or self._method.route in _WAITING_ROUTES:
            self.finish(*(errors.STOPPED if self._is_stopping() else (Code.CANCELLED, "context canceled")))

    def cancel(self) -> None:
        """End the call, because the client has disconnected."""
        self._request.long_lived = self._request.produce = self._input = self._pieces = None
        self._messages.clear()
        self.abandon()

    # -- called by the handler -----------------------------------------------------------------------------------------

    def get_extra_info(self, name: str) -> object:
        """Return a property of the connection's transport."""
        return self._request.connection.get_extra_info(name)

    def write_message(self, message: bytes) -> int:
        """Queue a message for the client."""
        self._messages.append(message)
        self._message_bytes += len(message)
        self._schedule()
        return 0

    def write_status(self, code: int, text: str) -> int:
        """Queue the end of the call."""
        self._status = errors.Error(code, text)
        self._schedule()
        return 0

    def unsent_bytes(self) -> int:
        """Return the size of the messages that the connection has not accepted yet."""
        return self._message_bytes

    # -- requests ------------------------------------------------------------------------------------------------------

    def _read_requests(self, address: RateLimiter | None) -> Iterator[None]:
        count = 0
        for message in self._decode_requests():
            if message is None:
                yield
                continue
            encoded = message.SerializeToString()
            del message
            if len(encoded) > SLICE_BYTES:
                yield
            if len(encoded) > self.endpoint.message_limit_bytes:
                self.finish(*errors.REQUEST_TOO_LARGE)
                return
            if count:       # `admit` has counted the first message
                yield from self._wait_for_rate_limits(address)
            self.receive(encoded)
            del encoded
            count += 1
            if not self._method.streams_requests:
                return
            yield
        if not self._method.streams_requests:
            self.receive(b"")
        elif not count:
            self.finish()
        elif (on_half_close := self.on_half_close) is not None:
            self.on_half_close = None
            on_half_close()

    def _decode_requests(self) -> Iterator[Any]:
        """Yield each request message of the body and of a WebSocket's further messages, and None after each step."""
        request = self._request
        while True:
            messages = read_messages(request.body, self._method.request, self._memory_limit_bytes)
            request.body = b""
            yield from messages
            if self._await_body is None:
                return
            self._is_waiting = True
            self._await_body(self._end_waiting)
            yield None

    def _end_waiting(self) -> None:
        self._is_waiting = False
        self._schedule()

    def _wait_for_rate_limits(self, address: RateLimiter | None) -> Iterator[None]:
        pacer = Pacer(self._end_waiting)
        try:
            while not pacer.pay(self.caller.rate_limiter, address):
                self._is_waiting = True
                yield
        finally:        # also when the call drops its input
            pacer.cancel()

    def _continue_input(self) -> None:
        try:
            while self._input is not None and not self.is_finished and self._message_bytes < SLICE_BYTES:
                if self._is_waiting:
                    break
                next(self._input)
                if is_over():
                    self._schedule()
                    break
        except StopIteration:
            self._input = None
        except ValueError as error:
            self._input = None
            self.finish(Code.INVALID_ARGUMENT, f"fastkv: invalid JSON request: {error}")
        self.endpoint.ingress.request_wake()

    # -- responses -----------------------------------------------------------------------------------------------------

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._run)

    def _run(self) -> None:
        """Do one slice of work. The next one is scheduled, waits for the connection, or waits for the handler."""
        self._is_scheduled = False
        request = self._request
        if request.finished:
            return
        try:
            if self._method.streams_responses:
                self._write_stream()
            elif self._status is not None:
                self._write_response(self._status)
            if self._input is not None:
                self._continue_input()
        except Exception:
            self.cancel()
            request.fail_internal()
        if request.finished:
            request.long_lived = self._input = None

    def _convert(self, limit_bytes: float) -> bool:
        """Append more of the first message to `_text`. Return whether the message is complete."""
        if self._pieces is None:
            with deep_messages():
                self._pieces = encode_message(self._method.response.FromString(self._messages[0]))
            self._parsed_bytes, self._messages[0] = len(self._messages[0]), b""
        text = self._text
        for piece in self._pieces:
            text.write(piece)
            if text.tell() > limit_bytes or is_over():
                return False
        self._pieces = None
        self._messages.popleft()
        self._message_bytes -= self._parsed_bytes
        return True

    def _take_text(self) -> bytes:
        text, self._text = self._text, io.BytesIO()
        return text.getvalue()

    def _send(self, data: bytes) -> None:
        """Send one chunk, and continue when the connection is ready for more."""
        if not self._request.streaming:
            self._request.start_stream(JSON, UNBUFFERED if self._method.streams_responses else b"")
        self._is_scheduled = True
        self._request.send(data, self._run)

    def _write_response(self, status: errors.Error) -> None:
        """Send the only response. A large one is sent in chunks, as fast as the client reads."""
        request = self._request
        if status.code != Code.GRPC_OK:
            request.respond(HTTP_STATUSES.get(status.code, 500), error_body(*status))
        elif not self._convert(SLICE_BYTES):
            self._send(self._take_text())
        elif request.streaming:
            request.end_stream(self._take_text())
        else:
            request.respond(200, self._take_text())

    def _write_stream(self) -> None:
        """Send each message as exactly one chunk, on which clients rely."""
        sent_bytes = 0
        while self._messages and sent_bytes < SLICE_BYTES:
            if self._pieces is None:
                self._text.write(b'{"result":')
            if not self._convert(float("inf")):
                self._schedule()
                return
            self._text.write(b"}\n")
            sent_bytes += self._text.tell()
            self._send(self._take_text())
        if self._messages:
            return
        request, status = self._request, self._status
        if status is None:
            if not sent_bytes and (on_drained := self.on_drained) is not None:
                self.on_drained = None
                on_drained()
        elif request.streaming:
            request.produce = None
            request.end_stream(_stream_error(*status) if status.code else b"")
        else:
            request.respond(HTTP_STATUSES.get(status.code, 500), error_body(*status) if status.code else b"")
