"""Helpers to receive a store's backup stream as a client connection does."""

import socket

from fastkv.storage.lmdb.backup_stream import LmdbStream
from tests.storage.stores import OpenStore


def begin(opened: OpenStore) -> LmdbStream:
    """Start a stream and wait until it is ready."""
    answers: list[tuple[LmdbStream | None, BaseException | None]] = []
    opened.store.stream(lambda stream, error: answers.append((stream, error)))
    opened.run_one()
    ((stream, error),) = answers
    assert error is None
    assert stream is not None
    return stream


class StreamClient:
    """The receiver of a stream. `ends` holds the outcome once the stream has ended."""

    def __init__(self, stream: LmdbStream) -> None:
        self.ends: list[BaseException | None] = []
        stream.on_end = self.ends.append
        self.socket, theirs = socket.socketpair()
        self.socket.settimeout(60)
        stream.send(theirs)

    def take(self, nbytes: int) -> bytes:
        """Read `nbytes` bytes, or fewer at the end of the stream."""
        parts = []
        while nbytes and (part := self.socket.recv(min(nbytes, 100_000))):
            parts.append(part)
            nbytes -= len(part)
        return b"".join(parts)


def take_all(opened: OpenStore, stream: LmdbStream) -> bytes:
    """Read the whole stream, and check that the connection then closes."""
    client = StreamClient(stream)
    with client.socket:
        content = client.take(stream.info.nbytes)
        while not client.ends:
            opened.run_one()
        assert client.ends == [None]
        assert client.take(1) == b""
    return content
