"""Closing connections, with and without TLS: shutdown during a pipeline, and clients that read slowly or never."""

from __future__ import annotations

import asyncio
import socket
import ssl
from pathlib import Path
from typing import NamedTuple

import hiredis
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from fastkv._core.frontend import base_connection
from fastkv._core.redis import redis_connection
from fastkv.config import Limits
from fastkv.net.ca import CertificateAuthority
from fastkv.net.tls import NodeTls
from tests.api.redis.served import PATIENCE_S, run, serving, until
from tests.net.echo import certificates, client_context

MIB = 1 << 20
PATIENT = Limits(request_timeout_ms=2000 * PATIENCE_S)
"""With these limits, a shutdown that waits for its timeout fails the test."""


class Security(NamedTuple):
    """The TLS settings of both sides, or None for plaintext."""

    server: NodeTls | None = None
    client: ssl.SSLContext | None = None

    def connect(self, port: int) -> socket.socket:
        """Open a connection with a small receive buffer, and set `k` to a value of 1 MiB."""
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        client.settimeout(PATIENCE_S)
        client.connect(("127.0.0.1", port))
        if self.client is not None:
            client = self.client.wrap_socket(client, server_hostname="127.0.0.1")
        client.sendall(hiredis.pack_command(("SET", "k", bytes(MIB))))
        assert client.recv(5) == b"+OK\r\n"
        return client


@pytest.fixture(params=["plaintext", "TLS"])
def security(request: pytest.FixtureRequest, tmp_path: Path) -> Security:
    if request.param == "plaintext":
        return Security()
    authority = CertificateAuthority.create(tmp_path, "an authority", days=2)
    authority.node("fastkv", "node-1", [], days=1)
    own = certificates(tmp_path)
    return Security(NodeTls(own, own, False, "fastkv"), client_context(tmp_path))


def mget(count: int) -> bytes:
    return hiredis.pack_command(("MGET", *["k"] * count))


def receive(client: socket.socket, nbytes: int) -> bytes:
    """Read `nbytes`, or fewer if the connection ends."""
    with client.makefile("rb", buffering=0) as stream:
        data = bytearray()
        while len(data) < nbytes and (part := stream.read(min(MIB, nbytes - len(data)))):
            data += part
        return bytes(data)


def test_a_client_that_never_reads_one_long_reply_is_disconnected(
    monkeypatch: pytest.MonkeyPatch, security: Security
) -> None:
    monkeypatch.setattr(base_connection, "STALL_CHECK_S", 0.02)
    monkeypatch.setattr(base_connection, "STALL_TIMEOUT_S", 0.2)

    async def scenario() -> None:
        async with serving(tls=security.server) as served:
            with await asyncio.to_thread(security.connect, served.port) as client:
                client.sendall(mget(24))
                await until(lambda: not served.server.connections)

    run(scenario)


def test_a_slow_reader_stays_connected(monkeypatch: pytest.MonkeyPatch, security: Security) -> None:
    monkeypatch.setattr(base_connection, "STALL_CHECK_S", 1000)     # the test runs the checks itself
    monkeypatch.setattr(base_connection, "STALL_TIMEOUT_S", 3000)

    async def scenario() -> None:
        async with serving(Limits(output_bytes=MIB), security.server) as served:
            with await asyncio.to_thread(security.connect, served.port) as client:
                (connection,) = served.server.connections
                client.sendall(mget(40) + mget(2))
                for _ in range(10):
                    assert len(await asyncio.to_thread(receive, client, 3 * MIB)) == 3 * MIB
                    connection._check_output()

    run(scenario)


def test_a_shutdown_answers_a_pipeline_that_is_still_being_sent(
    monkeypatch: pytest.MonkeyPatch, security: Security
) -> None:
    monkeypatch.setattr(redis_connection, "QUIET_S", 1.0, raising=False)
    part = b"PING\r\n" * 2000

    async def scenario() -> None:
        async with serving(PATIENT, security.server) as served:
            with await asyncio.to_thread(security.connect, served.port) as client:
                client.sendall(part)
                assert await asyncio.to_thread(receive, client, 14_000) == b"+PONG\r\n" * 2000
                served.server.stop_reading()        # the backlog is empty at this moment
                closing = asyncio.create_task(served.server.close())
                for _ in range(5):
                    await asyncio.to_thread(client.sendall, part)
                replies = await asyncio.to_thread(receive, client, MIB)
                assert replies.count(b"-NOTDONE the node is shutting down") == 10_000
                await closing

    run(scenario)


def test_a_shutdown_does_not_make_redis_py_resend_a_pipeline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(redis_connection, "QUIET_S", 1.0, raising=False)

    def ask(port: int) -> list[object]:
        with redis.Redis("127.0.0.1", port, socket_timeout=PATIENCE_S, retry=Retry(NoBackoff(), 0)) as client:
            pipeline = client.pipeline(transaction=False).incr("n")
            for _ in range(50_000):
                pipeline.get("k" * 200)
            return pipeline.execute(raise_on_error=False)

    async def scenario() -> None:
        async with serving(PATIENT) as served:
            before = served.bench.machine.revision
            asking = asyncio.create_task(asyncio.to_thread(ask, served.port))
            await until(lambda: served.bench.machine.revision > before)
            await served.server.close()
            replies = await asking
            assert (replies[0], len(replies)) == (1, 50_001)

    run(scenario)


def test_a_shutdown_waits_for_unsent_replies_but_not_for_idle_clients(security: Security) -> None:
    async def scenario() -> None:
        async with serving(PATIENT, security.server) as served:
            with (
                await asyncio.to_thread(security.connect, served.port),
                await asyncio.to_thread(security.connect, served.port) as client,
            ):
                client.sendall(mget(24))
                assert await asyncio.to_thread(receive, client, 5) == b"*24\r\n"
                closing = asyncio.create_task(served.server.close())
                await asyncio.to_thread(receive, client, MIB)
                assert not closing.done()
                assert len(await asyncio.to_thread(receive, client, 30 * MIB)) > 23 * MIB
                await closing

    run(scenario)


def test_a_shutdown_gives_up_on_a_client_that_does_not_read(security: Security) -> None:
    async def scenario() -> None:
        async with serving(Limits(request_timeout_ms=1000), security.server) as served:
            with await asyncio.to_thread(security.connect, served.port) as client:
                client.sendall(mget(24))
                await asyncio.to_thread(receive, client, 5)
                await served.server.close()

    run(scenario)
