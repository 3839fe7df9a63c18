"""An HTTP client of an in-process node, which can also send and read raw bytes."""

import http.client
import json
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Any
from unittest import mock

import fastkv
from tests.framework.in_process import InProcessNode

LIMITS = {"value_bytes": 4 << 20, "http_body_bytes": 16 << 20, "request_timeout_ms": 60_000}
"""Sizes that tests reach quickly, and a timeout that a busy machine does not."""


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
    """The HTTP API of a node. `base` is the node's revision when the test began."""

    def __init__(self, node: InProcessNode) -> None:
        self.node, self.port, self.base = node, node.http_port, node.revision()
        self.server, self.service = node.runtime.http, node.runtime.service
        self.call, self.until = node.call, node.until

    @property
    def is_unchanged(self) -> bool:
        return self.node.revision() == self.base

    def fill(self, keys: Iterable[str | bytes], value: bytes = b"v") -> None:
        with fastkv.connect(self.node.endpoint, timeout=60) as kv:
            kv.put_many(dict.fromkeys(keys, value))

    def stored(self) -> dict[bytes, bytes]:
        """Return all keys and values, as the binary protocol reads them."""
        with fastkv.connect(self.node.endpoint, timeout=60) as kv:
            return {item.key: item.value for item in kv.scan()}

    def limit_request_memory(self, nbytes: int) -> None:
        """Lower the limit below its setting's minimum, so that a few keys exceed it."""
        limits = self.service.request_limits._replace(memory_bytes=nbytes)
        self.node.call(lambda: self.node.runtime.machine.table.set_limits(limits))

    def spy(self, method: str) -> AbstractContextManager[mock.Mock]:
        """Record the calls of one of the service's methods."""
        owner = self.service.scans if method == "scan" else self.service.encoded
        return mock.patch.object(owner, method, wraps=getattr(owner, method))

    @contextmanager
    def in_flight(self, connection: socket.socket, data: bytes, writes: int = 1) -> Iterator[mock.Mock]:
        """Send `data`, wait until this many writes have reached the node, and commit them only on exit."""
        with self.spy("write") as write, self.node.commits_held():
            connection.sendall(data)
            self.until(lambda: write.call_count >= writes)
            yield write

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
    return b"".join(iter(lambda: connection.recv(65536), b""))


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
    lines = [f"GET {path} HTTP/{version}", "Host: [::1]", *headers, "", ""]
    return "\r\n".join(lines).encode()


def put(path: str, body: bytes, *headers: str) -> bytes:
    lines = [f"PUT {path} HTTP/1.1", "Host: [::1]", f"Content-Length: {len(body)}", *headers, "", ""]
    return "\r\n".join(lines).encode() + body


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
