"""A gRPC connection that costs a few microseconds per message. A Python gRPC library would dominate a watch's latency.

It ignores response headers and the server's flow control, so it suits only small requests, one at a time.
"""

import socket
import struct

from bench.compare.grpc import framed
from bench.compare.system import BenchmarkError

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 4, 6, 7, 8
END_STREAM = ACK = 1
END_HEADERS = 4
INITIAL_WINDOW_SIZE = 4
WINDOW_BYTES = 1 << 30
TIMEOUT_S = 30.0


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


class Connection:
    """A connection with one call at a time."""

    def __init__(self, url: str) -> None:
        host, _, port = url.removeprefix("http://").partition(":")
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        settings = _frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW_BYTES))
        self.socket.sendall(PREFACE + settings + _frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_BYTES)))
        self._stream = -1
        self._input = bytearray()
        self._data = bytearray()

    def close(self) -> None:
        """Close the connection."""
        self.socket.close()

    def call(self, path: str, messages: list[bytes], *, half_close: bool) -> None:
        """Start a call, and send its messages."""
        self._stream += 2
        fields = {
            ":method": "POST", ":scheme": "http", ":authority": "etcd", ":path": path,
            "content-type": "application/grpc", "te": "trailers",
        }  # fmt: skip
        block = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in fields.items()).encode()
        data = _frame(DATA, END_STREAM if half_close else 0, self._stream, b"".join(map(framed, messages)))
        self.socket.sendall(_frame(HEADERS, END_HEADERS, self._stream, block) + data)

    def receive(self) -> list[bytes]:
        """Read from the socket once, and return the complete messages. Raises BenchmarkError if it is closed."""
        received = self.socket.recv(1 << 16)
        if not received:
            raise BenchmarkError("the gRPC connection was closed")
        unread, data = self._input, self._data
        unread += received
        while len(unread) >= 9 and len(unread) >= (end := 9 + int.from_bytes(unread[:3])):
            kind, flags, payload = unread[3], unread[4], bytes(unread[9:end])
            del unread[:end]
            if kind == DATA:
                data += payload
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self.socket.sendall(_frame(kind, ACK, 0, payload if kind == PING else b""))
            elif kind == GOAWAY:
                raise BenchmarkError(f"the server ended the gRPC connection: {payload[8:]!r}")
        messages = []
        while len(data) >= 5 and len(data) >= (end := 5 + int.from_bytes(data[1:5])):
            messages.append(bytes(data[5:end]))
            del data[:end]
        return messages
