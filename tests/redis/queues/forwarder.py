"""A TCP load balancer that also observes the replies, and can lose one of them."""

from __future__ import annotations

import contextlib
import re
import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator, Sequence

from fastkv.chaos.ports import HOST

ERROR_REPLY = re.compile(rb"(?:\A|\r\n)-([A-Z]+ [^\r]*)")
CHUNK_BYTES = 1 << 16


class Forwarder(socketserver.ThreadingTCPServer):
    """Connects each client to the first of `ports` that accepts."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, ports: Sequence[int]) -> None:
        super().__init__((HOST, 0), socketserver.BaseRequestHandler)
        self.port = self.server_address[1]
        self.errors: list[str] = []
        """The error replies and the connections that a node closed, which a library might retry silently."""
        self.intercepted = threading.Event()
        self._ports = ports
        self._interception: tuple[bytes, Callable[[], None]] | None = None
        self._lock = threading.Lock()

    def intercept(self, pattern: bytes, action: Callable[[], None]) -> None:
        """At the next exchange that matches `pattern`, call `action` and disconnect instead of delivering the reply.

        An exchange is the end of a request, followed by the start of its reply.
        """
        self._interception = (pattern, action)

    def finish_request(self, client: socket.socket, address: object) -> None:
        for port in self._ports:
            with socket.socket() as node:
                if node.connect_ex((HOST, port)) == 0:
                    with contextlib.suppress(ConnectionError):      # either end was killed
                        self._relay(client, node)
                    return

    def _relay(self, client: socket.socket, node: socket.socket) -> None:
        poller = select.poll()
        for end in (client, node):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            poller.register(end, select.POLLIN)
        request = b""
        while True:
            if poller.poll()[0][0] == client.fileno():
                if not (request := client.recv(CHUNK_BYTES)):
                    return
                node.sendall(request)
            elif (reply := self._receive_reply(node)) and not self._intercepts(request + reply):
                client.sendall(reply)
            else:
                return

    def _receive_reply(self, node: socket.socket) -> bytes:
        try:
            reply = node.recv(CHUNK_BYTES)
        except ConnectionResetError:
            reply = b""
        if not reply:
            self.errors.append("the node closed the connection")
        self.errors.extend(error.decode(errors="replace") for error in ERROR_REPLY.findall(reply))
        return reply

    def _intercepts(self, exchange: bytes) -> bool:
        with self._lock:
            if self._interception is None or not re.search(self._interception[0], exchange, re.DOTALL):
                return False
            action, self._interception = self._interception[1], None
            action()
        self.intercepted.set()
        return True


@contextlib.contextmanager
def forwarding(ports: Sequence[int]) -> Iterator[Forwarder]:
    """Run a forwarder on a free port."""
    with Forwarder(ports) as forwarder:
        threading.Thread(target=forwarder.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield forwarder
        finally:
            forwarder.shutdown()
