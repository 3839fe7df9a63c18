"""A Redis connection, from received bytes to sent replies, for fast-path commands. See `bench_binary_connection`."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator

import pytest

from bench.micro.bench_resp import request
from bench.micro.data import key, value
from bench.micro.frontend import LIMIT_BYTES, Frontend, SocketTransport
from bench.micro.measure import Measure
from fastkv._core.frontend.redis_connection import RedisConnection

DEPTH = 16


class Owner:
    """A stub owner, which receives no commands because all take the fast path."""

    def connection_made(self, connection: RedisConnection) -> None:
        """Do nothing."""

    def connection_lost(self, connection: RedisConnection) -> None:
        """Do nothing."""

    def command(self, connection: RedisConnection, arguments: object) -> None:
        raise AssertionError(f"{arguments} is not a fast-path command")

    def encode_error(self, status: int, text: bytes) -> bytes:
        raise AssertionError(text)

    def protocol_error(self, connection: RedisConnection, text: str) -> bytes:
        raise AssertionError(text)


@pytest.fixture
def pipeline() -> Iterator[Callable[[bytes], bytes]]:
    """Yield a function that executes a stream of commands in one iteration and returns the replies."""
    frontend = Frontend(0)
    client, server = socket.socketpair()
    connection = RedisConnection(
        frontend.outbox, frontend.ingress, Owner(), request_limit_bytes=LIMIT_BYTES, output_limit_bytes=LIMIT_BYTES
    )
    connection.connection_made(SocketTransport(server))
    connection.configure(None, 2, fast_path=True, stale=False, unauthenticated=False)

    def execute(stream: bytes) -> bytes:
        memoryview(connection.get_buffer(-1))[: len(stream)] = stream
        connection.buffer_updated(len(stream))
        frontend.run_iteration()
        return client.recv(1 << 20)

    yield execute
    connection.connection_lost(None)
    client.close()
    server.close()


def bench_set(measure: Measure, pipeline: Callable[[bytes], bytes]) -> None:
    """Execute a pipeline of SETs. Time per command."""
    stream = b"".join(request(b"SET", key(number), value(number)) for number in range(DEPTH))
    assert measure.repeat(lambda: pipeline(stream), operations=DEPTH) == DEPTH * b"+OK\r\n"


def bench_get(measure: Measure, pipeline: Callable[[bytes], bytes]) -> None:
    """Execute a pipeline of GETs. Time per command."""
    for number in range(DEPTH):         # a new connection expects large values, and reads only a few at a time
        pipeline(request(b"GET", key(number)))
    stream = b"".join(request(b"GET", key(number)) for number in range(DEPTH))
    assert measure.repeat(lambda: pipeline(stream), operations=DEPTH).count(b"$") >= DEPTH
