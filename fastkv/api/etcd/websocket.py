"""A call of the JSON gateway on a WebSocket (RFC 6455), which etcd accepts for every route.

Each message from the client is like the body of a POST, except that a small request may continue in the next one. Each
response is one text message. The call starts with the first request, so it is authenticated then. The socket closes
when the call ends.

To its connection, a WebSocket is a request whose response never ends. So it has the same backpressure, timeouts and
accounting as a streamed response, and its messages use the budgets for bodies.
"""

import asyncio
import hashlib
import logging
import re
from base64 import b64encode
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, cast

from fastkv._core.json_bounds import skip_space, value_end
from fastkv.api.etcd.message_budget import MessageBudget
from fastkv.api.etcd.schema import Method
from fastkv.api.http.connection.protocol import HttpProtocol, State
from fastkv.api.http.connection.server import TIME_LIMITS_S
from fastkv.api.http.request import LongLivedResponse, Request
from fastkv.api.http.responses import HttpError
from fastkv.api.memory_costs import REQUEST_BYTES
from fastkv.api.receive_budget import LARGE_BYTES
from fastkv.service.requests.slices import is_over

if TYPE_CHECKING:
    from websockets.frames import Frame

log = logging.getLogger(__name__)
_library_log = logging.getLogger(f"{__name__}.frames")
_library_log.setLevel(logging.WARNING)      # otherwise it logs the contents of messages

STEP_BYTES = 2048
"""How much input is parsed in one step. It may hold hundreds of frames."""
MAX_SPLIT_BYTES, MAX_SPLIT_MESSAGES = 256 << 10, 16
"""The limits of a request in several messages, which is searched for its end after each."""
SOCKET_BYTES = 4 * REQUEST_BYTES
_ACCEPT_SUFFIX = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_KEY = re.compile(rb"[A-Za-z0-9+/]{22}==")
_BEARER = re.compile(rb"Bearer\s*(?:,\s*([^\s,]+)|$)")
_COOKIE = re.compile(rb'(?:^|[;,])\s*token="?([^\s;,"]+)')
_FRAME_HEADER_BYTES = 14
_FIRST_CONTROL_OPCODE = 8
# Close codes.
_NORMAL = 1000
_GOING_AWAY = 1001
_ABNORMAL = 1006
_POLICY_VIOLATION = 1008
_TOO_BIG = 1009
_TRY_AGAIN_LATER = 1013


def wants_websocket(request: Request) -> bool:
    """Return whether a request is the handshake of a WebSocket."""
    return b"websocket" in request.headers.get(b"upgrade", b"").lower() and not request.http_1_0


def _handshake_response(headers: dict[bytes, bytes]) -> bytes:
    key = headers.get(b"sec-websocket-key", b"").strip()
    if headers.get(b"sec-websocket-version", b"").strip() != b"13" or not _KEY.fullmatch(key):
        message = "invalid WebSocket handshake: it needs Sec-WebSocket-Version 13 and a Sec-WebSocket-Key of 16 bytes"
        raise HttpError(400, "INVALID_REQUEST", message, headers=b"Sec-WebSocket-Version: 13\r\n")
    proof = b64encode(hashlib.sha1(key + _ACCEPT_SUFFIX, usedforsecurity=False).digest())
    lines = [b"HTTP/1.1 101 Switching Protocols", b"Upgrade: websocket", b"Connection: Upgrade"]
    lines.append(b"Sec-WebSocket-Accept: " + proof)
    if _BEARER.match(headers.get(b"sec-websocket-protocol", b"")):
        lines.append(b"Sec-WebSocket-Protocol: Bearer")
    return b"\r\n".join(lines) + b"\r\n\r\n"


def _token_of(headers: dict[bytes, bytes]) -> bytes:
    """Return the credentials. A browser can set no header, so it sends the subprotocols `Bearer, TOKEN` or a cookie."""
    if b"authorization" in headers:
        return headers[b"authorization"]
    if (found := _BEARER.match(headers.get(b"sec-websocket-protocol", b""))) and found[1]:
        return found[1]
    found = _COOKIE.search(headers.get(b"cookie", b""))
    return found[1] if found else b""


def _find_unfinished(text: bytes) -> int:
    """Return where a JSON object begins that does not end within the text, or else the text's length."""
    at = skip_space(text, 0)
    while text.startswith(b"{", at):
        if (end := value_end(text, at, len(text))) is None:
            return at
        at = skip_space(text, end)
    return len(text)


class WebSocket:
    """For the call that `start_call` begins, it has the interface that `api.http.request.Request` documents."""

    def __init__(self, request: Request, method: Method, start_call: Callable[[WebSocket], None]) -> None:
        from websockets.protocol import Protocol, Side  # only now, because importing it slows the start

        assert isinstance(request.connection, HttpProtocol)
        self.connection = request.connection
        self.headers = request.headers | {b"authorization": _token_of(request.headers)}
        self.body = b""
        """The message that the call reads next."""
        self.limit_bytes = self.connection.server.limits.http_body_bytes
        """The size of the largest message."""
        self.streaming = False
        self.produce: Callable[[], None] | None = None
        self.long_lived: LongLivedResponse | None = None
        """The call."""
        self._request = request
        self._method = method
        self._on_body: Callable[[], None] | None = partial(start_call, self)
        """Set while the call waits for a message."""
        self._frames = Protocol(Side.SERVER, max_size=None, logger=_library_log)
        self._input = bytearray()
        """Received bytes that the library has not seen."""
        self._frame_bytes = 0
        """Those that it holds of an incomplete frame. Up to one step is not counted."""
        self._fragments = bytearray()
        """The current message, after the start of a request that earlier ones have left unfinished."""
        self._split_messages = 0
        self._has_request = False
        self._messages: list[bytes] = []
        """The complete messages of the last step, until the call takes them."""
        self._body_bytes = 0
        """The size of the message that the call is working on."""
        self._budget = MessageBudget(self.connection.server, self._continue, self._time_out)
        self._is_scheduled = False
        self._first_message_timer: asyncio.TimerHandle | None = None

    def accept(self) -> None:
        """Respond to the handshake. Raise HttpError if it is invalid."""
        request = self._request
        response = _handshake_response(request.headers)
        if not self.connection.switch_protocol(self):
            raise HttpError(400, "INVALID_REQUEST", "invalid WebSocket handshake: the client must await the response")
        request.http_1_0 = True     # the stream has no chunks, and ends with the connection
        request.keep_alive = False
        request.streaming = True
        request.has_waited = True
        request.long_lived = self
        # The client authenticates with its first message, and until then is no better than an idle connection.
        self._first_message_timer = asyncio.get_running_loop().call_later(TIME_LIMITS_S[State.IDLE], self._close_unused)
        request.send(response)

    # -- called by the connection --------------------------------------------------------------------------------------

    @property
    def is_full(self) -> bool:
        """Whether the connection must stop reading."""
        return bool(self._input or self._messages) or self._budget.is_waiting

    @property
    def memory_bytes(self) -> int:
        """The memory of the socket and its call. A large message has a budget of its own."""
        call_bytes = 0 if self.long_lived is None else self.long_lived.memory_bytes
        return SOCKET_BYTES + len(self._input) + min(self._undelivered_bytes, LARGE_BYTES) + call_bytes

    def feed(self, data: bytes) -> None:
        """Handle bytes from the client."""
        if not self.finished:
            self._input += data
            self._parse()

    def finish_now(self) -> None:
        """End a socket that may wait indefinitely, because the client has half-closed or the node is stopping."""
        if self.long_lived is None:
            self._close(_GOING_AWAY)
        else:
            self.long_lived.finish_now()

    def cancel(self) -> None:
        """End the call and release the memory, because the socket has closed."""
        self._input.clear()
        self._fragments.clear()
        self._messages.clear()
        self._frames.fail(_ABNORMAL)    # it sends nothing, and discards an incomplete frame
        self._budget.release()
        self._stop_first_message_timer()
        self._on_body = None
        if self.long_lived is not None:
            self.long_lived.cancel()

    # -- input ---------------------------------------------------------------------------------------------------------

    @property
    def _undelivered_bytes(self) -> int:
        return self._frame_bytes + len(self._fragments) + sum(map(len, self._messages))

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._continue)

    def _continue(self) -> None:
        self._is_scheduled = False
        if not self.finished:
            self._parse()
            self.connection.resume()

    def _parse(self) -> None:
        try:
            self._deliver()
            while self._input and not self._messages and not self._budget.is_waiting:
                self._parse_step()
                self._deliver()
                if self._input and is_over():
                    self._schedule()
                    break
        except Exception:
            self.fail_internal()

    def _parse_step(self) -> None:
        part = self._input[:STEP_BYTES]
        del self._input[:STEP_BYTES]
        self._frame_bytes += len(part)
        self._frames.receive_data(part)
        for frame in self._frames.events_received():
            self._add_frame(cast("Frame", frame))
        self._flush()
        if self._frames.close_sent is not None:     # the library has answered a Close or an invalid frame
            self._end()

    def _add_frame(self, frame: Frame) -> None:
        self._frame_bytes = 0
        if frame.opcode >= _FIRST_CONTROL_OPCODE:
            return
        self._fragments += frame.data
        if frame.fin:
            self._end_message()

    def _end_message(self) -> None:
        text = bytes(self._fragments)
        may_continue = len(text) <= MAX_SPLIT_BYTES and self._split_messages + 1 < MAX_SPLIT_MESSAGES
        end = _find_unfinished(text) if may_continue else len(text)
        del self._fragments[:end]
        start = skip_space(text, 0)
        self._split_messages = (self._split_messages + 1 if end == start else 1) if self._fragments else 0
        is_heartbeat = self._has_request and not text.startswith(b"{", start)       # such as `ping`
        if start < end and not is_heartbeat:
            self._messages.append(text[:end])
            self._has_request = True

    def _deliver(self) -> None:
        """Check and count what has arrived, and pass the complete messages to the call if it waits for one."""
        if self.finished:
            return
        largest_bytes = max([self._frame_bytes - _FRAME_HEADER_BYTES + len(self._fragments), *map(len, self._messages)])
        if largest_bytes > self.limit_bytes:
            self._close(_TOO_BIG, f"message too large: the limit is {self.limit_bytes} bytes")
            return
        on_body = self._on_body if self._messages else None
        if on_body is not None:
            self._stop_first_message_timer()
            self._on_body = None
            self.body = b"\n".join(self._messages)
            self._body_bytes = len(self.body)
        if on_body is not None or not self._method.streams_requests:    # as in etcd, such a call ignores the others
            self._messages.clear()
        if not self._budget.update(self._undelivered_bytes, self._body_bytes):
            self._close(_TRY_AGAIN_LATER, "too much request data is buffered; retry")
        elif on_body is not None:
            on_body()

    def _stop_first_message_timer(self) -> None:
        if self._first_message_timer is not None:
            self._first_message_timer.cancel()
            self._first_message_timer = None

    def _close_unused(self) -> None:
        if not self.finished and self._undelivered_bytes <= LARGE_BYTES:    # a large message has its own timeout
            self._close(_POLICY_VIOLATION, "timed out waiting for the first message")

    def _time_out(self) -> None:
        if not self._messages:      # otherwise the node has stopped reading
            self._close(_POLICY_VIOLATION, "timed out receiving the message")

    # -- called by the call --------------------------------------------------------------------------------------------

    @property
    def finished(self) -> bool:
        """Whether the socket has closed."""
        return self._request.finished

    def await_body(self, then: Callable[[], None]) -> None:
        """Call `then` once `body` has the next message."""
        self._body_bytes = 0
        self._on_body = then
        self._schedule()

    def respond(self, status: int, body: bytes) -> None:
        """Send the only response. There is no place for its status."""
        self.end_stream(body)

    def start_stream(self, content_type: bytes, headers: bytes) -> None:
        """Start a response of unknown length. There is no place for its headers."""
        self.streaming = True

    def send(self, data: bytes, then: Callable[[], None] | None = None) -> None:
        """Send a message of a stream, or a part of the only response. `then` is called when there is room for more."""
        self.produce = then
        self._write(data, is_last=self._method.streams_responses)

    def end_stream(self, data: bytes = b"") -> None:
        """Send the last message or part, which may be empty, and close."""
        if data or self._frames.expect_continuation_frame:
            self._write(data, is_last=True)
        self._close(_NORMAL)

    def fail_internal(self) -> None:
        """Log the current exception, and abort the connection, because a write may have been applied."""
        log.exception("internal error in a WebSocket of the etcd port")
        self.connection.abort()

    # -- output --------------------------------------------------------------------------------------------------------

    def _write(self, data: bytes, *, is_last: bool) -> None:
        text = data.removesuffix(b"\n")
        if self._frames.expect_continuation_frame:
            self._frames.send_continuation(text, is_last)
        else:
            self._frames.send_text(text, is_last)
        self._flush()

    def _flush(self) -> None:
        if data := b"".join(self._frames.data_to_send()):
            self._request.send(data, self._on_drained)

    def _on_drained(self) -> None:
        produce = self.produce
        self.produce = None
        if produce is not None:
            produce()

    def _close(self, code: int, reason: str = "") -> None:
        self._frames.send_close(code, reason)
        self._flush()
        self._end()

    def _end(self) -> None:
        self.cancel()
        self._request.end_stream()
