"""Taking a stream of a store, as a client's connection does."""

from __future__ import annotations

import socket

from fastkv.storage.lmdb.backup_stream import LmdbStream
from tests.storage.stores import OpenStore


def begin(opened: OpenStore) -> LmdbStream:
    """A stream that is ready."""
    answers: list[tuple[LmdbStream | None, BaseException | None]] = []
    opened.store.stream(lambda stream, error: answers.append((stream, error)))
    opened.run_one()
    ((stream, error),) = answers
    assert error is None
    assert stream is not None
    return stream


class StreamClient:
    """Who takes one: what it was told at the end is in `ends`."""

    def __init__(self, stream: LmdbStream) -> None:
        self.ends: list[BaseException | None] = []
        stream.on_end = self.ends.append
        self.socket, theirs = socket.socketpair()
        self.socket.settimeout(60)
        stream.send(theirs)

    def take(self, nbytes: int) -> bytes:
        """So many bytes, or fewer where there are no more."""
        parts = []
        while nbytes and (part := self.socket.recv(min(nbytes, 100_000))):
            parts.append(part)
            nbytes -= len(part)
        return b"".join(parts)


def take_all(opened: OpenStore, stream: LmdbStream) -> bytes:
    """Everything, up to the end of the connection."""
    client = StreamClient(stream)
    with client.socket:
        content = client.take(stream.info.nbytes)
        while not client.ends:
            opened.run_one()
        assert client.ends == [None]
        assert client.take(1) == b""
    return content
