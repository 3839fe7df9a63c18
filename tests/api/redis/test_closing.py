"""Closing connections, with and without TLS: shutdown during a pipeline, and clients that read slowly or never."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from fastkv._core.frontend import base_connection
from fastkv._core.redis.connection import redis_connection
from fastkv.chaos.local.polling import PATIENCE_S
from fastkv.net.ca import CertificateAuthority
from tests.api.redis.client import pack
from tests.net.echo import client_context

MIB = 1 << 20
PATIENT = {"request_timeout_ms": 2000 * int(PATIENCE_S)}
"""With these limits, a shutdown that waits for its timeout fails the test."""


class Security(NamedTuple):
    """The TLS settings of both sides."""

    server: dict[str, str]
    client: ssl.SSLContext | None = None

    def connect(self, port: int) -> socket.socket:
        """Open a connection with a small receive buffer, and set `k` to a value of 1 MiB."""
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        client.settimeout(PATIENCE_S)
        client.connect(("127.0.0.1", port))
        if self.client is not None:
            client = self.client.wrap_socket(client, server_hostname="127.0.0.1")
        client.sendall(pack(("SET", "k", bytes(MIB))))
        assert client.recv(5) == b"+OK\r\n"
        return client


@pytest.fixture(params=["plaintext", "TLS"])
def security(request: pytest.FixtureRequest, tmp_path: Path) -> Security:
    if request.param == "plaintext":
        return Security({})
    authority = CertificateAuthority.create(tmp_path, "an authority", days=2)
    authority.node("fastkv", "node-1", [], days=1)
    files = {"cert": "node-1.crt", "key": "node-1.key", "ca": "ca.crt"}
    return Security({setting: str(tmp_path / name) for setting, name in files.items()}, client_context(tmp_path))


@pytest.fixture
def pool():
    with ThreadPoolExecutor(1) as executor:
        yield executor


def mget(count: int) -> bytes:
    return pack(("MGET", *["k"] * count))


def receive(client: socket.socket, nbytes: int) -> bytes:
    """Read `nbytes`, or fewer if the connection ends."""
    with client.makefile("rb", buffering=0) as stream:
        data = bytearray()
        while len(data) < nbytes and (part := stream.read(min(MIB, nbytes - len(data)))):
            data += part
        return bytes(data)


def test_a_client_that_never_reads_one_long_reply_is_disconnected(serve, monkeypatch, security):
    monkeypatch.setattr(base_connection, "STALL_CHECK_S", 0.02)

    served = serve(limits={"output_timeout_s": 1}, tls=security.server)
    with security.connect(served.port) as client:
        client.sendall(mget(24))
        served.node.until(lambda: not served.server.connections)


def test_a_slow_reader_stays_connected(serve, monkeypatch, security):
    monkeypatch.setattr(base_connection, "STALL_CHECK_S", 1000)     # the test runs the checks itself

    served = serve(limits={"output_bytes": MIB, "output_timeout_s": 3000}, tls=security.server)
    with security.connect(served.port) as client:
        (connection,) = served.server.connections
        client.sendall(mget(40) + mget(2))
        for _ in range(10):
            assert len(receive(client, 3 * MIB)) == 3 * MIB
            served.node.call(connection._check_output)


@pytest.mark.integration
def test_a_shutdown_answers_a_pipeline_that_is_still_being_sent(serve, pool, monkeypatch, security):
    monkeypatch.setattr(redis_connection, "QUIET_S", 1.0, raising=False)
    part = b"PING\r\n" * 2000

    served = serve(limits=PATIENT, tls=security.server)
    with security.connect(served.port) as client:
        client.sendall(part)
        assert receive(client, 14_000) == b"+PONG\r\n" * 2000
        served.node.call(served.server.stop_reading)      # the backlog is empty at this moment
        closing = pool.submit(served.node.stop)
        for _ in range(5):
            client.sendall(part)
        replies = receive(client, MIB)
        assert replies.count(b"-NOTDONE the node is shutting down") == 10_000
        assert closing.result() == 0


@pytest.mark.integration
@pytest.mark.parametrize(("count", "is_closed"), [(1, True), (2, False)])
def test_a_shutdown_closes_a_connection_after_a_single_transaction(serve, monkeypatch, count, is_closed):
    """A Celery worker reconnects after that, but exits if its next command fails."""
    monkeypatch.setattr(redis_connection, "QUIET_S", PATIENCE_S, raising=False)
    served, replies = serve(), b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n" * count
    with socket.create_connection(("127.0.0.1", served.port), PATIENCE_S) as client:
        client.sendall(b"MULTI\r\nSET job %b\r\nEXEC\r\n" % (b"x" * 1000) * count)
        assert receive(client, len(replies)) == replies
        (connection,) = served.server.connections
        served.node.call(served.server.stop_reading)
        assert connection.finished == is_closed
        served.node.call(connection.abort)


@pytest.mark.integration
def test_a_shutdown_closes_a_connection_whose_next_transaction_is_unread(serve):
    served, replies = serve(), b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n"
    with socket.create_connection(("127.0.0.1", served.port), PATIENCE_S) as client:
        client.sendall(b"MULTI\r\nSET job %b\r\nEXEC\r\n" % (b"x" * 1000))
        assert receive(client, len(replies)) == replies
        (connection,) = served.server.connections

        def send_and_stop() -> bool:
            client.sendall(b"MULTI\r\nDEL job\r\nEXEC\r\n")
            served.server.stop_reading()
            return connection.finished

        assert served.node.call(send_and_stop)


@pytest.mark.integration
@pytest.mark.parametrize(("before", "is_closed"), [(b"", True), (b"SET n 1\r\n", False)])
def test_a_shutdown_closes_a_connection_within_a_transaction_that_can_be_resent(serve, monkeypatch, before, is_closed):
    monkeypatch.setattr(redis_connection, "QUIET_S", PATIENCE_S, raising=False)
    served, replies = serve(), b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n"
    with socket.create_connection(("127.0.0.1", served.port), PATIENCE_S) as client:
        client.sendall(b"MULTI\r\nSET job %b\r\nEXEC\r\n" % (b"x" * 1000))
        assert receive(client, len(replies)) == replies
        client.sendall(before + b"MULTI\r\n" + pack(("SET", "job", bytes(10_000)))[:100])
        replies = b"+OK\r\n" * (1 + bool(before))
        assert receive(client, len(replies)) == replies
        (connection,) = served.server.connections
        served.node.call(served.server.stop_reading)
        assert connection.finished == is_closed
        served.node.call(connection.abort)


@pytest.mark.integration
def test_a_shutdown_does_not_make_redis_py_resend_a_pipeline(serve, pool, monkeypatch):
    monkeypatch.setattr(redis_connection, "QUIET_S", 1.0, raising=False)

    def ask(port: int) -> list[object]:
        with redis.Redis("127.0.0.1", port, socket_timeout=PATIENCE_S, retry=Retry(NoBackoff(), 0)) as client:
            pipeline = client.pipeline(transaction=False).incr("n")
            for _ in range(50_000):
                pipeline.get("k" * 200)
            return pipeline.execute(raise_on_error=False)

    served = serve(limits=PATIENT)
    before = served.machine.revision
    asking = pool.submit(ask, served.port)
    served.node.until(lambda: served.machine.revision > before)
    assert served.node.stop() == 0
    replies = asking.result()
    assert (replies[0], len(replies)) == (1, 50_001)


def test_a_shutdown_waits_for_unsent_replies_but_not_for_idle_clients(serve, pool, security):
    served = serve(limits=PATIENT, tls=security.server)
    with (
        security.connect(served.port),
        security.connect(served.port) as client,
    ):
        client.sendall(mget(24))
        assert receive(client, 5) == b"*24\r\n"
        closing = pool.submit(served.node.stop)
        receive(client, MIB)
        assert not closing.done()
        assert len(receive(client, 30 * MIB)) > 23 * MIB
        assert closing.result() == 0


@pytest.mark.integration
def test_a_shutdown_gives_up_on_a_client_that_does_not_read(serve, security):
    served = serve(limits={"request_timeout_ms": 1000}, tls=security.server)
    with security.connect(served.port) as client:
        client.sendall(mget(24))
        receive(client, 5)
        assert served.node.stop() == 0
