"""A gRPC connection. libnghttp2 implements HTTP/2, including HPACK, flow control and the defences against floods.

The library's callbacks only record what happened. Handlers run after it has returned, so they may do anything to their
call. Responses are queued per call, and are framed and sent together when the node flushes its outbox.

A stream without gRPC's content type is a plain HTTP request, whose whole body is its only message.

A client may pause a streaming call for as long as it likes. That delays no other call on its connection.

A stream's window lets the client send only as much as the node has memory for: 64 KiB, or the call's reservation in the
receive budget (`api/receive_budget.py`). So a large request that has to wait delays no other call either.

A connection is *trusted* once a user has authenticated on it, or if none has to. Until then it can hold little memory.
"""

import logging
import zlib
from asyncio import get_running_loop
from urllib.parse import quote

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int32_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, strlen
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec

from fastkv._core.buffer cimport WriteBuffer
from fastkv._core.codes cimport Status
from fastkv._core.cursor cimport load_u32
from fastkv._core.frontend.base_connection cimport BaseConnection
from fastkv._core.frontend.ingress cimport Ingress
from fastkv._core.frontend.rate_limit cimport Pacer, RateLimiter
from fastkv._core.frontend.request_metrics cimport read_clock
from fastkv._core.grpc.call cimport Call, Code, Endpoint, Handler
from fastkv._core.limits cimport Limit, refusal
from fastkv._core.grpc.nghttp2 cimport (
    DATA_EOF, DATA_NO_END_STREAM, ERROR_CALLBACK, ERROR_DEFERRED, FLAG_END_STREAM, FRAME_DATA, FRAME_HEADERS,
    HEADER_NO_COPY, SETTING_MAX_HEADER_BYTES, SETTING_MAX_STREAMS, DataProvider, FrameHeader, Header, Library, Setting,
    library,
)

log = logging.getLogger(__name__)

cpdef enum:
    MAX_UNTRUSTED_BYTES = 64 << 10      # of the open calls of a connection that is not trusted

cdef enum:
    STALL_TIMEOUT_MS = 30_000           # to send the next PROGRESS_BYTES of a request
    PROGRESS_BYTES = 1 << 20
    SMALL_REQUEST_BYTES = 1024          # always accepted, so that large ones cannot crowd them out
    CALL_BYTES = 512                    # about what an open call costs without its metadata and messages
    MAX_PATH_BYTES = 1024
    MAX_HTTP_HEADERS = 8
    MAX_TEXT_CHARS = 1024               # of an error, because clients limit the size of headers
    PREFIX_BYTES = 5                    # before each message: `u8 compressed | big-endian u32 length`
    STREAM_WINDOW_BYTES = 65_535        # HTTP/2's default
    WINDOW_GROWTH = 32                  # a reservation is at most this multiple of what has arrived
    GZIP_SIZE_BYTES = 4                 # a gzip stream ends with its uncompressed size
    CONNECTION_WINDOW_BYTES = 8 << 20
    RESETS_PER_S = 100_000              # clients cancel calls by resetting their streams
    MESSAGES_PER_TURN = 512             # dispatched without returning to the event loop
    BYTES_PER_TURN = 4 << 20            # dispatched, or framed, without returning to the event loop
    UNREAD_RESULTS_BYTES = 128 << 20    # of writes that were in flight when the connection became congested
    PAUSED_STREAMS_BYTES = 128 << 20    # beyond this, even the streams whose client reads must wait
    SEND_BYTES = 256 << 10
    MAX_CACHED_TOKENS = 16
    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    ENHANCE_YOUR_CALM = 11

cdef const Library* h2 = NULL
cdef void* callbacks = NULL
cdef void* options = NULL
cdef Handler NO_HANDLER = Handler()
cdef str UNESCAPED = "".join([chr(code) for code in range(0x20, 0x7F) if code != ord("%")])


cdef inline Header static_header(const char* name, const char* value) noexcept:
    return Header(name, value, strlen(name), strlen(value), HEADER_NO_COPY)


cdef Header[2] RESPONSE_HEADERS
RESPONSE_HEADERS[0] = static_header(b":status", b"200")
RESPONSE_HEADERS[1] = static_header(b"content-type", b"application/grpc")
cdef Header OK_TRAILER = static_header(b"grpc-status", b"0")


cdef class GrpcCall(Call):
    """A call on one HTTP/2 stream."""

    cdef GrpcConnection connection
    cdef int32_t stream_id
    cdef readonly bytes path
    cdef readonly bytes token           # the `token` or `authorization` metadata
    cdef readonly bytes method          # None for POST
    cdef readonly bytes authority
    cdef readonly bytes origin
    cdef Py_ssize_t metadata_bytes
    cdef uint64_t deadline_ms           # on the monotonic clock; 0 if the client set no timeout
    cdef uint64_t incomplete_since_ms   # since when a request message has made no progress; 0 if none is incomplete
    cdef bint is_grpc                   # the content type is gRPC's
    cdef bint is_gzip                   # the encoding of compressed messages
    cdef bint is_pausable               # it produces more output only once the client has read the last
    cdef bint is_ready                  # it is in the connection's `ready` list
    cdef bint is_authenticating
    cdef bint is_half_closed
    cdef bint is_stream_closed
    cdef bint has_request
    cdef bint is_over_budget
    cdef Pacer pacer                    # for the messages of a stream under a rate limit, or None
    cdef object reservation             # for a large message, or None
    cdef WriteBuffer input
    cdef Py_ssize_t input_at            # the start of the first message that is not dispatched yet
    cdef list output                    # the queued messages, from `output_index`; a part of one is in a tuple
    cdef Py_ssize_t output_index
    cdef Py_ssize_t output_at           # the bytes of that message, including its prefix, that were sent
    cdef Py_ssize_t output_bytes
    cdef int code
    cdef str text

    cpdef int write_message(self, bytes message) except -1:
        return self.queue_output(message, PREFIX_BYTES + PyBytes_GET_SIZE(message))

    @property
    def sends_parts(self):
        """Whether a message can be sent in parts."""
        return True

    def begin_message(self, uint32_t nbytes):
        self.send_part(b"\0" + int(nbytes).to_bytes(4, "big"))

    def send_part(self, bytes part not None):
        if part and not self.is_finished:
            self.queue_output((part,), len(part))
            self.endpoint.ingress.wake()

    def get_extra_info(self, name):
        """Return information about the connection, like a transport."""
        return self.connection.get_extra_info(name)

    def start_http(self, list headers not None):
        """Begin the response to a plain HTTP request with (name, value) pairs. `send_part` sends the body."""
        cdef DataProvider provider = DataProvider(<void*>self, read_output)
        cdef Header[MAX_HTTP_HEADERS] fields
        cdef bytes name, value
        if len(headers) > MAX_HTTP_HEADERS:
            raise ValueError(f"too many headers: {len(headers)}")
        if self.is_stream_closed or self.output is not None:
            return
        for i, (name, value) in enumerate(headers):
            fields[i] = Header(name, value, len(name), len(value), 0)
        self.output = []
        check(h2.submit_response(self.connection.session, self.stream_id, fields, len(headers), &provider))
        self.connection.mark_dirty()

    def when_drained(self, callback):
        """Call `callback` from the event loop once everything so far has been sent."""
        self.on_drained = callback
        if not self.output_bytes:
            self._wake()

    def _wake(self):
        self.connection.add_ready(self)
        self.connection.schedule()

    cdef int queue_output(self, item, Py_ssize_t nbytes) except -1:
        cdef DataProvider provider = DataProvider(<void*>self, read_output)
        if self.is_stream_closed:
            return 0
        if self.output is None:
            self.output = []
            check(h2.submit_response(self.connection.session, self.stream_id, RESPONSE_HEADERS, 2, &provider))
        elif not self.output_bytes:
            h2.session_resume_data(self.connection.session, self.stream_id)     # fails if it was not deferred yet
        self.output.append(item)
        self.count_output(nbytes)
        return self.connection.mark_dirty()

    cpdef int write_status(self, int code, str text) except -1:
        self.code, self.text = code, text
        self.drop_input()
        self.release_memory()
        if self.is_stream_closed:
            return 0
        self.open_window()
        if self.output is None and not self.is_grpc:
            self.connection.owner.write_http_error(self, code, text)
        elif code != Code.GRPC_OK and not self.is_grpc:
            check(h2.submit_rst_stream(self.connection.session, 0, self.stream_id, INTERNAL_ERROR))
        elif self.output is None:
            self.submit_status(True)
        elif not self.output_bytes:
            h2.session_resume_data(self.connection.session, self.stream_id)
        return self.connection.mark_dirty()

    cpdef Py_ssize_t unsent_bytes(self) except -1:
        return self.output_bytes

    @property
    def congested(self):
        """Whether reads must be rejected because the client has too many unread responses."""
        return self.is_congested()

    cdef bint is_congested(self) except -1:
        cdef GrpcConnection connection = self.connection
        if not self.is_pausable:
            return connection.is_congested(connection.output_bytes - connection.pausable_bytes)
        return connection.is_congested(connection.output_bytes - (0 if self.output_bytes else PAUSED_STREAMS_BYTES))

    @property
    def overflowing(self):
        """Whether the client has so many unread responses that even the large results of writes must be dropped."""
        cdef GrpcConnection connection = self.connection
        return connection.is_congested(connection.output_bytes - connection.pausable_bytes - UNREAD_RESULTS_BYTES)

    cdef inline void count_output(self, Py_ssize_t nbytes) noexcept:
        self.output_bytes += nbytes
        self.connection.output_bytes += nbytes
        if self.is_pausable:
            self.connection.pausable_bytes += nbytes

    cdef int submit_status(self, bint is_whole_response) except -1:
        """Submit the trailers, or a response that consists only of them."""
        cdef Header[4] headers
        cdef bytes code, text
        if self.code == Code.GRPC_OK and not is_whole_response:
            return check(h2.submit_trailer(self.connection.session, self.stream_id, &OK_TRAILER, 1))
        code, text = b"%d" % self.code, quote(self.text[:MAX_TEXT_CHARS], UNESCAPED, errors="replace").encode()
        headers[0] = RESPONSE_HEADERS[0]
        headers[1] = RESPONSE_HEADERS[1]
        headers[2] = Header(b"grpc-status", code, 11, len(code), 0)
        headers[3] = Header(b"grpc-message", text, 12, len(text), 0)
        if is_whole_response:
            return check(h2.submit_response(self.connection.session, self.stream_id, headers, 4, NULL))
        return check(h2.submit_trailer(self.connection.session, self.stream_id, &headers[2], 2))

    cdef ssize_t read_output(self, uint8_t* out, Py_ssize_t capacity, uint32_t* flags) except -1:
        """Copy queued messages into a DATA frame, and return their length."""
        cdef Py_ssize_t length = 0, nbytes, part
        cdef bytes message
        while length < capacity and self.output_index < len(self.output):
            item = self.output[self.output_index]
            if type(item) is tuple:
                item, self.output_at = (<tuple>item)[0], max(self.output_at, <Py_ssize_t>PREFIX_BYTES)
            message = item
            nbytes = PyBytes_GET_SIZE(message)
            while self.output_at < PREFIX_BYTES and length < capacity:
                out[length] = <uint8_t>(nbytes >> (32 - 8 * self.output_at))
                self.output_at += 1
                length += 1
            part = min(capacity - length, PREFIX_BYTES + nbytes - self.output_at)
            if part:
                memcpy(out + length, PyBytes_AS_STRING(message) + self.output_at - PREFIX_BYTES, part)
            self.output_at += part
            length += part
            if self.output_at == PREFIX_BYTES + nbytes:
                self.output[self.output_index] = None
                self.output_index, self.output_at = self.output_index + 1, 0
        self.count_output(-length)
        if length and not self.is_pausable:
            self.connection.stalled_since_ms = 0
        if not self.is_finished and 2 * self.output_index >= len(self.output):
            del self.output[:self.output_index]
            self.output_index = 0
        if self.output_bytes:
            return length
        if self.is_finished and not self.is_grpc:
            flags[0] |= DATA_EOF
            return length
        if self.is_finished:
            flags[0] |= DATA_EOF | DATA_NO_END_STREAM
            self.submit_status(False)
            return length
        if self.on_drained is not None:
            self.connection.add_ready(self)
        return length or ERROR_DEFERRED

    # -- requests ------------------------------------------------------------------------------------------------------

    cdef int add_header(self, const char* name, size_t name_bytes, const char* value, size_t nbytes) except -1:
        self.metadata_bytes += <Py_ssize_t>(name_bytes + nbytes)
        if equals(name, name_bytes, b":path"):
            nbytes = min(nbytes, <size_t>MAX_PATH_BYTES)
            self.path = self.connection.last_path = share(self.connection.last_path, value, nbytes)
            self.handler = self.endpoint.handlers.get(self.path, NO_HANDLER)
        elif equals(name, name_bytes, b"content-type"):
            self.is_grpc = nbytes >= 16 and not memcmp(value, b"application/grpc", 16)
        elif equals(name, name_bytes, b"grpc-timeout"):
            self.deadline_ms = deadline_of(value, nbytes)
        elif equals(name, name_bytes, b"hasleader") or equals(name, name_bytes, b"grpc-metadata-hasleader"):
            self.requires_leader = equals(value, nbytes, b"true")
        elif equals(name, name_bytes, b"token") or equals(name, name_bytes, b"authorization"):
            if self.metadata_bytes <= self.connection.header_limit_bytes:
                self.token = self.connection.last_token = share(self.connection.last_token, value, nbytes)
        elif equals(name, name_bytes, b"grpc-encoding"):
            self.is_gzip = equals(value, nbytes, b"gzip")
        elif self.metadata_bytes > self.connection.header_limit_bytes:
            return 0
        elif equals(name, name_bytes, b":authority"):
            self.authority = self.connection.last_authority = share(self.connection.last_authority, value, nbytes)
        elif equals(name, name_bytes, b":method") and not equals(value, nbytes, b"POST"):
            self.method = value[:nbytes]
        elif equals(name, name_bytes, b"origin"):
            self.origin = value[:nbytes]
        return 0

    cdef int add_input(self, const uint8_t* data, Py_ssize_t nbytes) except -1:
        cdef Py_ssize_t total = nbytes + self.input_bytes()
        cdef Py_ssize_t budget = self.connection.input_limit_bytes // (1 if self.connection.is_trusted else 2)
        if total > STREAM_WINDOW_BYTES:     # the calls that wait must leave room for those that they wait for
            budget += self.endpoint.message_limit_bytes
        if self.is_finished or self.is_over_budget or self.has_request and not self.handler.streams_requests:
            return 0
        if total > SMALL_REQUEST_BYTES and (
                self.endpoint.buffered_bytes + nbytes > budget
                or total > self.endpoint.message_limit_bytes + STREAM_WINDOW_BYTES):
            self.is_over_budget = True
            return 0
        if self.input is None:
            self.input = WriteBuffer.__new__(WriteBuffer)
        if total // PROGRESS_BYTES > (total - nbytes) // PROGRESS_BYTES:
            self.incomplete_since_ms = 0
        self.endpoint.buffered_bytes += nbytes
        return self.input.put(data, nbytes)

    cdef inline Py_ssize_t input_bytes(self) noexcept:
        return 0 if self.input is None else self.input.length - self.input_at

    cdef inline Py_ssize_t held_bytes(self) noexcept:
        return CALL_BYTES + self.metadata_bytes + self.input_bytes() + self.output_bytes

    cdef void drop_input(self) noexcept:
        if self.input is not None:
            self.endpoint.buffered_bytes -= self.input.length
            self.input, self.input_at = None, 0

    cdef bint reserve(self, Py_ssize_t nbytes) except -1:
        """Return whether the call may hold this much. If not, it advances again once it may."""
        if self.reservation is None:
            self.reservation = self.connection.owner.receive_budget.reserve(self._wake)
        return self.reservation.update(self.input_bytes(), nbytes)

    cdef int reserve_rest(self, Py_ssize_t total_bytes) except -1:
        """Reserve memory for more of an incomplete message, which has at most `total_bytes`."""
        if total_bytes > STREAM_WINDOW_BYTES and self.connection.is_trusted:
            self.reserve(min(total_bytes, WINDOW_GROWTH * self.input_bytes()))
        return 0

    cdef inline int release_memory(self) except -1:
        if self.reservation is not None:
            self.reservation.release()
            self.reservation = None
        return 0

    cdef int open_window(self) except -1:
        """Let the client send what there is memory for. A finished call discards it, but curl insists on sending it."""
        cdef Py_ssize_t room_bytes = STREAM_WINDOW_BYTES, window_bytes
        if self.is_half_closed or self.is_stream_closed:
            return 0
        if self.reservation is not None:
            room_bytes = max(room_bytes, <Py_ssize_t>self.reservation.granted_bytes)
        room_bytes = min(room_bytes - self.input_bytes(), <Py_ssize_t>CONNECTION_WINDOW_BYTES)
        window_bytes = h2.session_get_stream_local_window_size(self.connection.session, self.stream_id)
        if 0 <= 2 * window_bytes < room_bytes:
            check(h2.submit_window_update(
                self.connection.session, 0, self.stream_id, <int32_t>(room_bytes - window_bytes)))
        return 0

    cdef int advance(self) except -1:
        """Act on everything that has happened to the stream. Stop early if the connection's turn is over."""
        if self.is_stream_closed:
            self.drop_input()
            return 0 if self.is_finished else self.release(Code.CANCELLED)
        if self.is_finished or self.is_authenticating:
            return self.open_window()
        if self.is_over_budget:
            is_too_large = not self.is_grpc and self.input_bytes() > self.endpoint.message_limit_bytes
            self.fail(Status.FRAME_TOO_LARGE if is_too_large else Status.OVERLOADED)
        elif self.caller is not None or self.connection.open_call(self):
            self.dispatch_input() if self.is_grpc else self.dispatch_body()
        if self.on_drained is not None and not self.output_bytes:
            callback, self.on_drained = self.on_drained, None
            callback()
        return self.open_window()

    cdef int dispatch_input(self) except -1:
        cdef WriteBuffer buffer = self.input        # a handler that finishes the call drops `input`
        cdef const uint8_t* at
        cdef Py_ssize_t nbytes, plain_bytes
        while self.input is not None and buffer.length - self.input_at >= PREFIX_BYTES:
            at = buffer.data + self.input_at
            nbytes = <Py_ssize_t>at[1] << 24 | at[2] << 16 | at[3] << 8 | at[4]
            if at[0] and not self.is_gzip:
                return self.refuse(Code.UNIMPLEMENTED, "fastkv: unsupported message encoding; use gzip or none")
            if nbytes > self.endpoint.message_limit_bytes:
                self.fail(Status.FRAME_TOO_LARGE, refusal(Limit.FRAME_SIZE, nbytes, self.endpoint.message_limit_bytes))
                return 0
            if buffer.length - self.input_at < PREFIX_BYTES + nbytes:
                self.reserve_rest(PREFIX_BYTES + nbytes)
                break
            self.incomplete_since_ms = 0
            if self.is_congested():
                self.connection.blocked[self.stream_id] = self
                return self.compact_input()
            plain_bytes = self.declared_size(at + PREFIX_BYTES, nbytes) if at[0] else nbytes
            if at[0] and plain_bytes > MAX_UNTRUSTED_BYTES and not self.reserve(plain_bytes):
                return self.compact_input()
            if not self.connection.take_turn(max(nbytes, plain_bytes)):
                self.connection.add_ready(self)
                return self.compact_input() if 2 * self.input_at > buffer.length else 0
            if self.has_request and not self.is_within_rate_limits():
                return self.compact_input()
            self.input_at += PREFIX_BYTES + nbytes
            self.complete_request()
            if not self.handler.streams_requests:
                self.drop_input()
            if at[0]:
                self.dispatch_gzip((<const char*>at)[PREFIX_BYTES:PREFIX_BYTES + nbytes], plain_bytes)
            else:
                self.dispatch(at + PREFIX_BYTES, nbytes)
        self.compact_input()
        if not self.is_half_closed or self.is_finished:
            return 0
        if self.input is not None or not (self.has_request or self.handler.streams_requests):
            return self.refuse(Code.INTERNAL, "fastkv: the request message is incomplete")
        if self.on_half_close is not None:
            callback, self.on_half_close = self.on_half_close, None
            callback()
        elif not self.has_request:
            self.finish()
        return 0

    cdef inline int complete_request(self) except -1:
        """Keep a message's reservation until the response, unless the call is a stream, which may never end."""
        self.has_request = True
        if self.handler.streams_responses:
            self.release_memory()
        elif self.reservation is not None:
            self.reservation.is_complete = True
        return 0

    cdef Py_ssize_t gzip_limit_bytes(self) noexcept:
        cdef Py_ssize_t limit_bytes = self.endpoint.message_limit_bytes
        return limit_bytes if self.connection.is_trusted else min(limit_bytes, <Py_ssize_t>MAX_UNTRUSTED_BYTES)

    cdef Py_ssize_t declared_size(self, const uint8_t* compressed, Py_ssize_t nbytes) noexcept:
        """Return how much of a message to decompress. One that has more is invalid or too large."""
        if nbytes < GZIP_SIZE_BYTES:
            return 0
        return min(<Py_ssize_t>load_u32(compressed + nbytes - GZIP_SIZE_BYTES), self.gzip_limit_bytes())

    cdef int dispatch_gzip(self, bytes compressed, Py_ssize_t plain_bytes) except -1:
        cdef Py_ssize_t limit_bytes = self.gzip_limit_bytes()
        cdef bytes message
        decompressor = zlib.decompressobj(16 + zlib.MAX_WBITS)
        try:
            message = decompressor.decompress(compressed, plain_bytes + 1)
        except zlib.error as error:
            return self.refuse(Code.INTERNAL, f"fastkv: cannot decompress the request: {error}")
        if len(message) > limit_bytes:
            self.fail(Status.FRAME_TOO_LARGE, refusal(Limit.FRAME_SIZE, len(message), limit_bytes))
            return 0
        if not decompressor.eof or decompressor.unused_data:
            return self.refuse(Code.INTERNAL, "fastkv: cannot decompress the request: not one complete gzip stream")
        return self.dispatch(<const uint8_t*>PyBytes_AS_STRING(message), len(message))

    cdef int dispatch_body(self) except -1:
        """Pass a plain HTTP request to its handler once it is complete."""
        cdef WriteBuffer body = WriteBuffer() if self.input is None else self.input
        if self.has_request:
            return 0
        if not self.is_half_closed:
            return self.reserve_rest(2 * body.length)
        if self.is_congested():
            self.connection.blocked[self.stream_id] = self
            return 0
        if not self.connection.take_turn(body.length):
            return self.connection.add_ready(self)
        self.complete_request()
        self.drop_input()
        return self.handler.receive(self, body.data, body.length)

    cdef bint is_within_rate_limits(self) except -1:
        """Count a further message of a stream, or make it wait. `admit` has counted the first."""
        if self.caller.rate_limiter is None and self.connection.address is None:
            return True
        self.pacer = self.pacer or Pacer(self._wake)
        if not self.pacer.pay(self.caller.rate_limiter, self.connection.address):
            return False
        self.pacer.is_paid = False
        return True

    cdef int release(self, int code) except -1:
        if self.pacer is not None:
            self.pacer.cancel()
            self.pacer = None
        return Call.release(self, code)

    cdef int compact_input(self) except -1:
        """Free the dispatched messages. The rest moves to a new buffer, because the old one may be much larger."""
        cdef WriteBuffer rest
        if self.input is None or self.input_at == self.input.length:
            self.drop_input()
        elif self.input_at:
            rest = WriteBuffer.__new__(WriteBuffer)
            rest.put(self.input.data + self.input_at, self.input_bytes())
            self.endpoint.buffered_bytes -= self.input_at
            self.input, self.input_at = rest, 0
        return 0

    cdef int check_timeouts(self, uint64_t now_ms) except -1:
        if self.deadline_ms and self.deadline_ms <= now_ms:
            self.finish(Code.DEADLINE_EXCEEDED, "context deadline exceeded")
        elif self.pacer is not None and self.pacer.is_waiting:
            self.incomplete_since_ms = 0
        elif self.reservation is not None and self.reservation.is_waiting:
            self.incomplete_since_ms = 0
        elif self.stream_id in self.connection.blocked or self.input is None and (
                self.has_request or self.handler.streams_requests and self.caller is not None):
            self.incomplete_since_ms = 0
        elif not self.incomplete_since_ms:
            self.incomplete_since_ms = now_ms
        elif now_ms - self.incomplete_since_ms >= STALL_TIMEOUT_MS:
            self.finish(Code.DEADLINE_EXCEEDED, "fastkv: timed out waiting for the rest of the request")
        return 0

    cdef int refuse(self, int code, str text) except -1:
        self.finish(code, text)
        return 0


cdef class GrpcConnection(BaseConnection):
    """An asyncio protocol that serves the calls of one client. It passes everything off the hot path to `owner`:

    * `connection_made(connection)`, `connection_lost(connection)`;
    * `authenticate(connection, call)`: the owner calls `authenticated`, or finishes the call;
    * `unknown_method(call)`: the owner finishes the call;
    * `http_handler`, for plain HTTP requests, and `open_http(connection, call)`: the owner calls `authenticated`;
    * `write_http_error(call, code, text)`: the owner sends the response of a plain request that has failed here;
    * `receive_budget`, and `input_limit_bytes` for the requests of all connections that are not dispatched yet;
    * `stream_limit` for the concurrent calls of a connection, and `header_limit_bytes` for the metadata of a call.

    Raises OSError if libnghttp2 is not installed.
    """

    cdef void* session
    cdef Endpoint endpoint
    cdef object owner
    cdef object default_caller          # makes all calls, unless it is None
    cdef bytes last_path
    cdef bytes last_token
    cdef bytes last_authority
    cdef dict callers                   # by token; None stands for the client certificate
    cdef dict calls                     # by stream ID
    cdef GrpcCall opening               # the call whose headers are being received
    cdef list ready                     # the calls that must `advance`
    cdef dict blocked                   # by stream ID: the calls that wait until the client has read more
    cdef Py_ssize_t output_bytes        # of the messages that are queued in calls
    cdef Py_ssize_t pausable_bytes      # the part of them that belongs to pausable calls
    cdef Py_ssize_t input_limit_bytes
    cdef Py_ssize_t header_limit_bytes
    cdef uint64_t stalled_since_ms      # when the client was first seen to read none of a large backlog; or 0
    cdef Py_ssize_t messages_left       # in this turn
    cdef Py_ssize_t bytes_left
    cdef bint is_scheduled
    cdef bint is_held_back              # it is not trusted, and its calls must finish before more is read
    cdef readonly bint is_trusted
    cdef public RateLimiter address
    cdef readonly bint has_calls        # whether the client has ever started a call

    def __init__(self, Endpoint endpoint not None, owner, *, Py_ssize_t output_limit_bytes, double output_timeout_s=30):
        BaseConnection.__init__(self, endpoint.outbox, output_limit_bytes, output_timeout_s)
        self.endpoint, self.owner, self.input_limit_bytes = endpoint, owner, owner.input_limit_bytes
        self.header_limit_bytes = owner.header_limit_bytes
        self.callers, self.calls, self.blocked, self.ready = {}, {}, {}, []
        set_up_library()

    def __dealloc__(self):
        if self.session != NULL:
            h2.session_del(self.session)

    # -- asyncio callbacks ---------------------------------------------------------------------------------------------

    def connection_made(self, transport):
        cdef Setting[2] settings
        settings[0] = Setting(SETTING_MAX_STREAMS, self.owner.stream_limit)
        settings[1] = Setting(SETTING_MAX_HEADER_BYTES, <uint32_t>self.header_limit_bytes)
        self.open(transport)
        check(h2.session_server_new2(&self.session, callbacks, <void*>self, options))
        check(h2.submit_settings(self.session, 0, settings, 2))
        check(h2.session_set_local_window_size(self.session, 0, 0, CONNECTION_WINDOW_BYTES))
        self.owner.connection_made(self)

    def connection_lost(self, exc):
        self.forget_transport()
        for stream_id in list(self.calls):
            self.close_stream(stream_id)
        h2.session_del(self.session)
        self.session = NULL
        self.opening = None
        self.owner.connection_lost(self)
        self.run_ready()

    def data_received(self, bytes data not None):
        cdef ssize_t result
        if self.transport is None or self.transport.is_closing():
            return
        self.endpoint.received_bytes += len(data)
        read_clock(&self.endpoint.stats.counts)
        self.active_s = self.endpoint.stats.counts.now_s
        result = h2.session_mem_recv(self.session, <const uint8_t*>PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
        if result < 0:
            self.log_closing(h2.strerror(<int>result).decode())
            h2.session_terminate_session(self.session, PROTOCOL_ERROR)
            self.close()
            return
        self.run_ready()
        if not self.marked or not self.is_trusted:      # acknowledge PING and SETTINGS without waking the node
            self.flush()

    def _input_bytes(self):
        return sum([(<GrpcCall>call).held_bytes() for call in self.calls.values()])

    def eof_received(self):
        return False

    def pause_writing(self):
        """Stop reading requests, because the client is not reading its responses."""
        self.output_full = True
        self.update_reading()

    def resume_writing(self):
        self.output_full = False
        self.schedule()

    # -- calls ---------------------------------------------------------------------------------------------------------

    cdef int begin_call(self, int32_t stream_id) except -1:
        cdef GrpcCall call = GrpcCall.__new__(GrpcCall)
        call.start(self.endpoint, NO_HANDLER)
        call.connection, call.stream_id = self, stream_id
        self.calls[stream_id] = self.opening = call
        self.has_calls = True
        return 0

    cdef GrpcCall call_of(self, int32_t stream_id):
        if self.opening is not None and self.opening.stream_id == stream_id:
            return self.opening
        return self.calls.get(stream_id)

    cdef int close_stream(self, int32_t stream_id) except -1:
        cdef GrpcCall call = self.calls.pop(stream_id, None)
        if call is None:
            return 0
        if self.blocked:
            self.blocked.pop(stream_id, None)
        call.is_stream_closed = True
        call.count_output(-call.output_bytes)
        call.output = None
        call.release_memory()
        return 0 if call.is_finished else self.add_ready(call)

    cdef int add_ready(self, GrpcCall call) except -1:
        if not call.is_ready:
            call.is_ready = True
            self.ready.append(call)
        return 0

    cdef bint take_turn(self, Py_ssize_t nbytes) noexcept:
        """Count a message against this turn. Return False if it must wait for the next one."""
        cdef Ingress ingress = self.endpoint.ingress
        if self.messages_left <= 0 or self.bytes_left <= 0:
            return False
        if nbytes > STREAM_WINDOW_BYTES and ingress.writes_bytes > max(
                ingress.open_limit_bytes // 2 - nbytes, <Py_ssize_t>STREAM_WINDOW_BYTES):
            return False            # it would fill the open batch, and delay the small writes after it
        self.messages_left -= 1
        self.bytes_left -= nbytes
        return True

    cdef int run_ready(self) except -1:
        cdef list calls = self.ready
        cdef GrpcCall call
        self.ready = []
        self.messages_left, self.bytes_left = MESSAGES_PER_TURN, BYTES_PER_TURN
        for call in calls:
            call.is_ready = False
            try:
                call.advance()
            except Exception:       # from a handler's callback; the other calls must still advance
                log.exception("an etcd request failed unexpectedly")
                call.finish(Code.INTERNAL, "fastkv: internal error; the node's log has the details")
        self.update_reading()
        return self.schedule() if self.ready else 0

    cdef int update_reading(self) except -1:
        cdef bint reading = not (self.ready or self.output_full or self.is_held_back)
        if reading != self.reading and self.transport is not None and not self.transport.is_closing():
            self.set_reading(reading)
        return 0

    cdef int limit_untrusted(self) except -1:
        """If the calls hold too much memory, stop reading until the node has answered them, or else disconnect."""
        cdef Py_ssize_t nbytes = 0
        cdef bint awaits_node = False
        cdef GrpcCall call
        for call in self.calls.values():
            nbytes += call.held_bytes()
            if not call.is_finished:
                awaits_node |= call.is_authenticating or call.has_request and not call.handler.streams_responses
        self.is_held_back = nbytes > MAX_UNTRUSTED_BYTES
        if self.is_held_back and not awaits_node:
            self.refuse(f"fastkv: requests are limited to {MAX_UNTRUSTED_BYTES} bytes before authentication")
        return self.update_reading()

    cdef int schedule(self) except -1:
        if not self.is_scheduled:
            self.is_scheduled = True
            get_running_loop().call_soon(self._resume)
        return 0

    def _resume(self):
        self.is_scheduled = False
        self.run_ready()
        self.flush()

    cdef bint open_call(self, GrpcCall call) except -1:
        """Check a call's headers and identify its caller. Return whether its messages can be dispatched now."""
        caller = self.default_caller
        if not call.is_grpc:
            call.handler = self.owner.http_handler
        call.is_pausable = call.handler.streams_responses or not call.is_grpc
        if call.metadata_bytes > self.header_limit_bytes:
            text = f"fastkv: the request's metadata exceeds {self.header_limit_bytes} bytes (limits.header_bytes)"
            call.refuse(Code.RESOURCE_EXHAUSTED, text)
        elif not call.is_grpc:
            call.is_authenticating = True
            self.owner.open_http(self, call)
        elif call.handler is NO_HANDLER:
            self.owner.unknown_method(call)
        elif caller is not None:
            return call.admit(caller, self.address)
        elif (caller := self.callers.get(call.token)) is not None and not caller.revoked:
            return call.admit(caller, self.address)
        else:
            call.is_authenticating = True
            self.owner.authenticate(self, call)
        return False

    def trust(self, caller):
        """Make all further calls as `caller` without authenticating them or, with None, authenticate each."""
        self.default_caller, self.is_trusted = caller, caller is not None
        self.callers.clear()

    def authenticated(self, GrpcCall call not None, caller):
        """Continue a call as `caller`. Later calls with the same token are made by that user until it is revoked."""
        if caller.name:
            if len(self.callers) >= MAX_CACHED_TOKENS:
                self.callers.clear()
            self.callers[call.token] = caller
            self.is_trusted, self.is_held_back = True, False
        call.is_authenticating = False
        if not call.is_grpc:        # its handler counts it against the rate limits
            call.set_principal(caller)
        if not call.is_grpc or call.admit(caller, self.address):
            self.add_ready(call)
        self.schedule()

    def held_callers(self):
        """Return the users whose tokens this connection has used recently, or uses in open calls."""
        return [*self.callers.values(), *[(<GrpcCall>call).caller for call in self.calls.values()]]

    def open_calls(self):
        """Return the calls that have not finished."""
        return [call for call in self.calls.values() if not (<GrpcCall>call).is_finished]

    def check_timeouts(self, uint64_t now_ms):
        """Fail the calls that have timed out, continue throttled ones, and disconnect a client that does not read.

        `now_ms` is the time of the monotonic clock.
        """
        cdef GrpcCall call
        for call in list(self.calls.values()):
            if not call.is_finished:
                call.check_timeouts(now_ms)
        if self.output_bytes - self.pausable_bytes <= self.output_limit_bytes:
            self.stalled_since_ms = 0
        elif not self.stalled_since_ms:
            self.stalled_since_ms = now_ms
        elif now_ms - self.stalled_since_ms >= 1000 * self.output_timeout_s and not self.output_full:
            # A full transport is left to `_check_output`.
            self.refuse(f"fastkv: the client has read none of {self.output_bytes} bytes for too long")

    # -- output --------------------------------------------------------------------------------------------------------

    cdef int flush(self) except -1:
        cdef bint has_more
        if self.transport is None or self.transport.is_closing():
            return 0
        has_more = self.send_frames()
        if self.blocked:
            for call in [call for call in self.blocked.values() if not (<GrpcCall>call).is_congested()]:
                del self.blocked[(<GrpcCall>call).stream_id]
                self.add_ready(call)
        if self.ready or has_more:
            self.schedule()
        elif not (h2.session_want_read(self.session) or h2.session_want_write(self.session)):
            self.transport.close()      # after GOAWAY, once no stream is open
        elif not self.is_trusted:
            self.limit_untrusted()
        return 0

    cdef bint send_frames(self) except -1:
        """Send what flow control allows. Return whether this stopped because the connection's turn is over."""
        cdef const uint8_t* data = NULL
        cdef ssize_t nbytes = 1
        cdef Py_ssize_t framed = 0
        while nbytes > 0 and self.transport is not None and not self.output_full and framed < BYTES_PER_TURN:
            nbytes = h2.session_mem_send(self.session, &data)
            if nbytes < 0:      # an exception here would stop the node
                self.log_closing(h2.strerror(<int>nbytes).decode())
                self.abort()
            elif nbytes:
                self.out.put(data, nbytes)
                framed += nbytes
            if self.out.length >= SEND_BYTES:
                self.send()
        self.send()
        self.endpoint.sent_bytes += framed
        return framed >= BYTES_PER_TURN

    cdef int log_closing(self, str reason) except -1:
        log.warning("closing the gRPC connection of %s: %s", self.get_extra_info("peername"), reason)
        return 0

    cdef int submit_goaway(self, uint32_t error_code, bytes reason, GrpcCall unprocessed=None) except -1:
        cdef int32_t last_stream_id = h2.session_get_last_proc_stream_id(self.session)
        if unprocessed is not None:
            last_stream_id = max(0, unprocessed.stream_id - 2)
        return check(h2.submit_goaway(self.session, 0, last_stream_id, error_code, reason, len(reason)))

    def announce_shutdown(self):
        """Tell the client to start no more calls. Those that it has already started are still accepted."""
        if self.transport is not None:
            check(h2.submit_shutdown_notice(self.session))
            self.flush()

    def send_goaway(self):
        """Accept no more calls. The client learns which ones have not arrived and can be sent to another node."""
        if self.transport is not None:
            self.submit_goaway(NO_ERROR, b"")
            self.flush()

    def refuse(self, str reason not None, GrpcCall unprocessed=None):
        """Disconnect a client that exceeds a limit, with the reason. It may resend `unprocessed` and later calls."""
        if self.transport is not None and not self.transport.is_closing():
            self.log_closing(reason.removeprefix("fastkv: "))
            self.submit_goaway(ENHANCE_YOUR_CALM, reason.encode(), unprocessed)
            self.close()

    def close(self):
        """Send what can be sent now, then close."""
        if self.transport is not None and not self.transport.is_closing():
            while self.send_frames():
                pass
            self.transport.close()


# -- libnghttp2's callbacks --------------------------------------------------------------------------------------------


cdef ssize_t check(ssize_t result) except -1:
    if result < 0:
        raise RuntimeError(f"libnghttp2 failed: {h2.strerror(<int>result).decode()}")
    return result


cdef int callback_failed() noexcept:
    log.exception("closing a gRPC connection after an unexpected error")
    return ERROR_CALLBACK


cdef int on_begin_headers(void* session, const FrameHeader* frame, void* user) noexcept:
    try:
        if frame.stream_id not in (<GrpcConnection>user).calls:     # otherwise these are trailers
            (<GrpcConnection>user).begin_call(frame.stream_id)
        else:
            (<GrpcConnection>user).opening = None
    except Exception:
        return callback_failed()
    return 0


cdef int on_header(
    void* session, const FrameHeader* frame, const char* name, size_t name_bytes, const char* value, size_t value_bytes,
    uint8_t flags, void* user,
) noexcept:
    cdef GrpcCall call = (<GrpcConnection>user).opening
    try:
        return 0 if call is None else call.add_header(name, name_bytes, value, value_bytes)
    except Exception:
        return callback_failed()


cdef int on_frame(void* session, const FrameHeader* frame, void* user) noexcept:
    cdef GrpcCall call
    if frame.type != FRAME_DATA and frame.type != FRAME_HEADERS:
        return 0
    try:
        call = (<GrpcConnection>user).call_of(frame.stream_id)
        if call is not None:
            call.is_half_closed = call.is_half_closed or frame.flags & FLAG_END_STREAM
            call.connection.add_ready(call)
    except Exception:
        return callback_failed()
    return 0


cdef int on_frame_sent(void* session, const FrameHeader* frame, void* user) noexcept:
    """Close a stream whose response is complete, even if the client has not finished sending (RFC 9113, 8.1)."""
    if frame.type == FRAME_HEADERS and frame.flags & FLAG_END_STREAM:
        if h2.session_get_stream_remote_close(session, frame.stream_id) == 0:
            return ERROR_CALLBACK if h2.submit_rst_stream(session, 0, frame.stream_id, NO_ERROR) else 0
    return 0


cdef int on_data(
    void* session, uint8_t flags, int32_t stream_id, const uint8_t* data, size_t nbytes, void* user,
) noexcept:
    cdef GrpcCall call
    try:
        call = (<GrpcConnection>user).call_of(stream_id)
        check(h2.session_consume_connection(session, nbytes))
        return 0 if call is None else call.add_input(data, <Py_ssize_t>nbytes)
    except Exception:
        return callback_failed()


cdef int on_stream_close(void* session, int32_t stream_id, uint32_t error_code, void* user) noexcept:
    try:
        return (<GrpcConnection>user).close_stream(stream_id)
    except Exception:
        return callback_failed()


cdef ssize_t read_output(
    void* session, int32_t stream_id, uint8_t* out, size_t nbytes, uint32_t* flags, void** source, void* user,
) noexcept:
    try:
        return (<GrpcCall>source[0]).read_output(out, <Py_ssize_t>nbytes, flags)
    except Exception:
        return callback_failed()


cdef int set_up_library() except -1:
    """Create the callbacks and options that all sessions share."""
    global h2
    cdef const Library* loaded
    if h2 != NULL:
        return 0
    loaded = library()
    if loaded.session_callbacks_new(&callbacks) or loaded.option_new(&options):
        raise MemoryError("out of memory setting up libnghttp2")
    loaded.set_on_begin_headers(callbacks, on_begin_headers)
    loaded.set_on_header(callbacks, on_header)
    loaded.set_on_frame_recv(callbacks, on_frame)
    loaded.set_on_frame_send(callbacks, on_frame_sent)
    loaded.set_on_data_chunk_recv(callbacks, on_data)
    loaded.set_on_stream_close(callbacks, on_stream_close)
    loaded.option_set_no_closed_streams(options, 1)
    loaded.option_set_no_auto_window_update(options, 1)
    # Some etcd clients send a whole URL as `:authority`, which etcd accepts. `open_call` checks the headers we use.
    loaded.option_set_no_http_messaging(options, 1)
    if loaded.option_set_stream_reset_rate_limit != NULL:
        loaded.option_set_stream_reset_rate_limit(options, RESETS_PER_S, RESETS_PER_S)
    h2 = loaded
    return 0


cdef inline bytes share(bytes last, const char* value, size_t nbytes):
    """Return a header's value. Consecutive calls share one object, which saves allocating and hashing it."""
    if last is not None and <size_t>len(last) == nbytes and not memcmp(<char*>last, value, nbytes):
        return last
    return value[:nbytes]


cdef inline bint equals(const char* text, size_t nbytes, const char* wanted) noexcept:
    return nbytes == strlen(wanted) and not memcmp(text, wanted, nbytes)


cdef uint64_t monotonic_ms() noexcept:
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    return <uint64_t>now.tv_sec * 1000 + <uint64_t>now.tv_nsec // 1_000_000


cdef uint64_t deadline_of(const char* text, size_t nbytes) noexcept:
    """Return the deadline for a `grpc-timeout`, which is up to 8 digits and a unit; 0 if it is invalid."""
    cdef uint64_t number = 0
    cdef char unit
    cdef size_t i
    if not 2 <= nbytes <= 9:
        return 0
    for i in range(nbytes - 1):
        if not b"0" <= text[i] <= b"9":
            return 0
        number = 10 * number + <uint64_t>(text[i] - 48)
    unit = text[nbytes - 1]
    if not number or unit == b"n" or unit == b"u":
        return monotonic_ms() + 1 + number // (1_000_000 if unit == b"n" else 1000)
    number *= 1 if unit == b"m" else 1000 if unit == b"S" else 60_000 if unit == b"M" else 3_600_000 * (unit == b"H")
    return monotonic_ms() + 1 + number if number else 0
