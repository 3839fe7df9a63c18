"""A pipelined gRPC stream, which uses less CPU than any Python gRPC client."""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence

from bench.compare.grpc import framed
from bench.compare.system import BenchmarkError

TIMEOUT_S = 30.0
STREAM = 1


class Stream:
    """A bidirectional streaming call on its own connection."""

    def __init__(self, address: tuple[str, int], path: str) -> None:
        from h2.connection import H2Connection

        self._socket = socket.create_connection(address, TIMEOUT_S)
        self._http = H2Connection()
        self._http.initiate_connection()
        headers = {":method": "POST", ":scheme": "http", ":authority": "etcd", ":path": path}
        self._http.send_headers(STREAM, [*headers.items(), ("content-type", "application/grpc"), ("te", "trailers")])
        self._buffer = b""

    def close(self) -> None:
        self._socket.close()

    def request(self, messages: Sequence[bytes]) -> list[bytes]:
        """Send messages and return as many responses. Raises BenchmarkError if the stream closes."""
        self._http.send_data(STREAM, b"".join(map(framed, messages)))
        responses: list[bytes] = []
        while len(responses) < len(messages):
            self._socket.sendall(self._http.data_to_send())
            responses += self._read()
        return responses

    def _read(self) -> list[bytes]:
        """Read from the socket and return the complete messages."""
        from h2.events import ConnectionTerminated, DataReceived, StreamEnded, StreamReset

        received = self._socket.recv(1 << 16)
        events = self._http.receive_data(received)
        if not received or any(isinstance(event, (ConnectionTerminated, StreamEnded, StreamReset)) for event in events):
            raise BenchmarkError("the gRPC stream was closed")
        for event in events:
            if isinstance(event, DataReceived):
                self._buffer += event.data
                self._http.acknowledge_received_data(event.flow_controlled_length, STREAM)
        found = []
        while len(self._buffer) >= 5 and len(self._buffer) >= (end := 5 + struct.unpack_from(">I", self._buffer, 1)[0]):
            found.append(self._buffer[5:end])
            self._buffer = self._buffer[end:]
        return found
