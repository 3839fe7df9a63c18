"""The load generator's handshake as a Redis client."""

from __future__ import annotations

import socket

from fastkv.loadgen.tls import TlsSocket
from fastkv.wire.credentials import auth_arguments

LINE_LIMIT_BYTES = 1024


def redis_handshake(client: socket.socket | TlsSocket, credentials: bytes, *, stale: bool, db: int = 0) -> None:
    """Authenticate as HELLO does, and select the database and the read mode. Raises ConnectionError if refused."""
    if credentials:
        _call(client, b"AUTH", *auth_arguments(credentials))
    if db:
        _call(client, b"SELECT", b"%d" % db)
    _call(client, b"READONLY" if stale else b"READWRITE")


def _call(client: socket.socket | TlsSocket, *words: bytes) -> None:
    client.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words))
    line = b""
    while not line.endswith(b"\n") and len(line) < LINE_LIMIT_BYTES and (more := client.recv(LINE_LIMIT_BYTES)):
        line += more
    if line != b"+OK\r\n":
        reason = line[1:].decode(errors="replace").strip() or "connection closed"
        raise ConnectionError(f"the server refused {words[0].decode()}: {reason}")
