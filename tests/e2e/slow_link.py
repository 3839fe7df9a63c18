"""A TCP proxy with limited bandwidth."""

from __future__ import annotations

import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress


@contextmanager
def slow_link(ports: dict[int, int], bytes_per_s: int) -> Iterator[None]:
    """Forward each port to another. All connections share the bandwidth towards the targets; replies are not slowed."""
    lock, free_at = threading.Lock(), 0.0

    def transmit(nbytes: int) -> None:
        nonlocal free_at
        with lock:      # a late wake-up is made up for, so that a busy machine does not lower the rate
            sent_at = free_at = max(free_at, time.monotonic() - 0.1) + nbytes / bytes_per_s
        time.sleep(max(0, sent_at - time.monotonic()))

    def copy(source: socket.socket, target: socket.socket, slowly: bool) -> None:
        with suppress(OSError):     # either side may close at any time
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(64 << 10):
                if slowly:
                    transmit(len(data))
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def relay(client: socket.socket, _, server: socketserver.TCPServer) -> None:
        with socket.socket() as target:
            if target.connect_ex(("127.0.0.1", ports[server.server_address[1]])) == 0:
                replies = threading.Thread(target=copy, args=(target, client, False), daemon=True)
                replies.start()
                copy(client, target, True)
                replies.join()

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    servers = [Server(("127.0.0.1", port), relay) for port in ports]
    for server in servers:
        threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield
    finally:
        for server in servers:
            server.shutdown()
            server.server_close()
