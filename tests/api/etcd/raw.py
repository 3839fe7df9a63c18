"""An HTTP/2 client that sends exactly what a test says, including what a correct gRPC client never would."""

import socket
from collections import defaultdict
from urllib.parse import unquote, urlsplit

import h2.connection
import h2.events

from fastkv.api.etcd.schema import METHODS
from tests.api.etcd.client import TIMEOUT_S


def framed(message: bytes) -> bytes:
    return b"\0" + len(message).to_bytes(4) + message


class RawClient:
    """`statuses`, `data` and `resets` record what has arrived for each stream. It never opens a window by itself."""

    def __init__(self, url, context=None):
        address = urlsplit(url)
        self.socket = socket.create_connection((address.hostname, address.port), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if context is not None:
            self.socket = context.wrap_socket(self.socket, server_hostname=address.hostname)
        self.h2 = h2.connection.H2Connection()
        self.h2.initiate_connection()
        self.statuses, self.resets, self.data = {}, {}, defaultdict(bytes)
        self.goaway = self.last_stream = None
        self.pongs = 0
        self.sync()

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.socket.close()

    def start(self, method, data=b"", headers=(), *, end=True):
        """Start a call with the bytes of its body, and return its stream ID."""
        stream = self.h2.get_next_available_stream_id()
        pseudo = {":method": "POST", ":scheme": "http", ":authority": "[::1]", ":path": METHODS[method].path}
        self.h2.send_headers(stream, list({**pseudo, "content-type": "application/grpc", **dict(headers)}.items()))
        for at in range(0, len(data), 16384):
            self.h2.send_data(stream, data[at : at + 16384])
        if end:
            self.h2.end_stream(stream)
        return stream

    def status_of(self, stream):
        self.read_until(lambda: stream in self.statuses)
        return self.statuses[stream]

    def sync(self):
        """Wait until the node has processed everything so far, or has sent GOAWAY."""
        before = self.pongs
        self.h2.ping(bytes(8))
        self.read_until(lambda: self.pongs > before or self.goaway)

    def read_until(self, condition):
        while not condition():
            self.socket.sendall(self.h2.data_to_send())
            received = self.socket.recv(1 << 20)
            assert received, "the node closed the connection"
            for event in self.h2.receive_data(received):
                self._record(event)

    def _record(self, event):
        match event:
            case h2.events.ResponseReceived() | h2.events.TrailersReceived() if b"grpc-status" in dict(event.headers):
                headers = dict(event.headers)
                self.statuses[event.stream_id] = int(headers[b"grpc-status"]), unquote(headers.get(b"grpc-message", ""))
            case h2.events.DataReceived():
                self.data[event.stream_id] += event.data
            case h2.events.StreamReset():
                self.resets[event.stream_id] = event.error_code
            case h2.events.PingAckReceived():
                self.pongs += 1
            case h2.events.ConnectionTerminated():
                self.goaway = event.error_code, event.additional_data or b""
                self.last_stream = event.last_stream_id
