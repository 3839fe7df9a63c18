"""The load generator's handshake as a Redis client."""

import socket

from fastkv.loadgen.tls import TlsSocket
from fastkv.wire.credentials import auth_arguments
from fastkv.wire.resp import RespReader, encode_command

RECEIVE_BYTES = 1024


def redis_handshake(client: socket.socket | TlsSocket, credentials: bytes, *, stale: bool | None, db: int = 0) -> None:
    """Authenticate as HELLO does, and select the database and any read mode. Raises ConnectionError if refused."""
    if credentials:
        _call(client, b"AUTH", *auth_arguments(credentials))
    if db:
        _call(client, b"SELECT", b"%d" % db)
    if stale is not None:
        _call(client, b"READONLY" if stale else b"READWRITE")


def _call(client: socket.socket | TlsSocket, *words: bytes) -> None:
    client.sendall(encode_command(words))
    reader = RespReader()
    reply: object = "connection closed"
    while data := client.recv(RECEIVE_BYTES):
        if replies := reader.feed(data):
            reply = replies[0][0]
            break
    if reply != b"OK":
        raise ConnectionError(f"the server refused {words[0].decode()}: {reply}")
