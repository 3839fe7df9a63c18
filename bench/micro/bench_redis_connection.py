"""A Redis connection, from received bytes to sent replies, on the fast path and through the engine.

See `bench_binary_connection`.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator

import pytest

from bench.micro.bench_resp import request
from bench.micro.data import key, value
from bench.micro.engine import NOW_MS, BareEngine
from bench.micro.frontend import Frontend, SocketTransport
from bench.micro.measure import Measure
from fastkv._core.redis.client_state import FastPath
from fastkv._core.redis.command_ingress import CommandIngress
from fastkv._core.redis.redis_connection import RedisConnection
from fastkv.config import NodeConfig
from fastkv.version import PROTOCOL_VERSION

DEPTH = 16


class Owner:
    """A stub owner, which receives no commands because the connection dispatches them all."""

    def connection_made(self, connection: RedisConnection) -> None:
        """Do nothing."""

    def connection_lost(self, connection: RedisConnection) -> None:
        """Do nothing."""

    def command(self, connection: RedisConnection, arguments: object, status: int = 0) -> None:
        raise AssertionError(f"{arguments} has reached the owner")

    def rejected(self, connection: RedisConnection, name: bytes) -> None:
        raise AssertionError(f"{name!r} was rejected")

    def encode_error(self, status: int, text: bytes) -> bytes:
        raise AssertionError(text)

    def protocol_error(self, connection: RedisConnection, text: str) -> bytes:
        raise AssertionError(text)


@pytest.fixture
def pipeline() -> Iterator[Callable[[bytes], bytes]]:
    """Yield a function that executes a stream of commands in one iteration and returns the replies."""
    frontend = Frontend(0)
    frontend.ingress.protocol_version = frontend.ingress.newest_version = PROTOCOL_VERSION
    engine = BareEngine(frontend.state)
    commands = CommandIngress(frontend.ingress, engine.engine, lambda: (NOW_MS, True))
    client, server = socket.socketpair()
    connection = RedisConnection(frontend.outbox, commands, Owner(), NodeConfig())
    connection.connection_made(SocketTransport(server))
    connection.state.fast_path = FastPath.TRANSACTIONS

    def execute(stream: bytes) -> bytes:
        memoryview(connection.get_buffer(-1))[: len(stream)] = stream
        connection.buffer_updated(len(stream))
        if commands.has_writes:
            batch = commands.take_writes()
            for first, count, replies in engine.execute(batch.data):
                batch.deliver(replies, first, count)
        commands.resume_reads()     # renews their share of an iteration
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
    stream = b"".join(request(b"GET", key(number)) for number in range(DEPTH))
    assert measure.repeat(lambda: pipeline(stream), operations=DEPTH).count(b"$") >= DEPTH


def bench_hset(measure: Measure, pipeline: Callable[[bytes], bytes]) -> None:
    """Execute a pipeline of HSETs in the engine, and apply their entry. Time per command."""
    stream = b"".join(request(b"HSET", b"hash", key(number), value(number)) for number in range(DEPTH))
    changed = b"".join(request(b"HSET", b"hash", key(number), value(number + 1)) for number in range(DEPTH))
    pipeline(changed)
    assert measure.repeat(lambda: pipeline(stream) + pipeline(changed), operations=2 * DEPTH) == 2 * DEPTH * b":0\r\n"


def bench_ttl(measure: Measure, pipeline: Callable[[bytes], bytes]) -> None:
    """Execute a pipeline of TTLs in the engine, in a read round. Time per command."""
    stream = b"".join(request(b"TTL", key(number)) for number in range(DEPTH))
    assert measure.repeat(lambda: pipeline(stream), operations=DEPTH) == DEPTH * b":-1\r\n"
