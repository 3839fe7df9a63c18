"""A port that takes encrypted connections, and what it tells the others."""

import asyncio
import contextlib
import os
import socket
import ssl

import pytest

from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import (
    PEER_SERVER_NAME,
    WILDCARD_NODE,
    CertificateFiles,
    Certificates,
    is_any_node,
    is_node,
    names_node,
)
from fastkv.net.listener import listen
from tests.framework.cluster import eventually
from tests.net.echo import Echo, ask, certificates, client_context


@pytest.fixture
def authority(tmp_path):
    return CertificateAuthority.create(tmp_path, "an authority", days=60)


@pytest.fixture
def serve(tmp_path, authority):
    """Run a question against a port with a certificate of node-1."""

    def run(question, **options):
        authority.node("c", "node-1", [], days=1)

        async def main():
            port = await listen(Echo, ["127.0.0.1"], 0, certificates=certificates(tmp_path), **options)
            try:
                return await question(port.sockets[0].getsockname()[1])
            finally:
                port.close()
                await port.wait_closed()

        return asyncio.run(main())

    return run


def test_a_connection_is_encrypted_and_identifies_its_peer(serve, tmp_path, authority):
    authority.client("alice", days=1)
    assert serve(lambda port: ask(port, b"hello ", client_context(tmp_path, "alice"))) == b"hello alice"
    assert serve(lambda port: ask(port, b"hello", client_context(tmp_path))) == b"hello"


def test_plain_text_is_accepted_only_if_allowed(serve):
    assert serve(lambda port: ask(port, b"hello"), plaintext=Echo) == b"hello"
    assert serve(lambda port: ask(port, b"hello"), refusal=lambda said: b"no " + said) == b"no hello"


def test_a_foreign_certificate_is_refused(serve, tmp_path, authority):
    other = CertificateAuthority.create(tmp_path / "other", "another authority", days=1)
    other.client("mallory", days=1)
    context = client_context(tmp_path)
    context.load_cert_chain(tmp_path / "other/mallory.crt", tmp_path / "other/mallory.key")
    with contextlib.suppress(ssl.SSLError):     # the alert may come before or behind the end of the connection
        assert serve(lambda port: ask(port, b"hello", context)) == b""


def test_an_abandoned_handshake_is_not_logged_as_a_timeout(serve, caplog):
    """kube-apiserver abandons dozens as it starts."""
    caplog.set_level("DEBUG", "fastkv.net.listener")

    async def abandon(port):
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.sendall(b"\x16")
        return await asyncio.to_thread(eventually, lambda: caplog.records, within_s=60, what="a log record")

    (record,) = serve(abandon)
    assert (record.levelname, record.message) == ("DEBUG", "a client disconnected before its connection was set up")


def test_a_new_certificate_is_used_without_a_restart(serve, tmp_path, authority, monkeypatch):
    monkeypatch.setattr("fastkv.net.certificates.RELOAD_INTERVAL_S", 0)

    async def serial(port):
        _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client_context(tmp_path))
        writer.close()
        return writer.get_extra_info("peercert")["serialNumber"]

    async def question(port):
        first = await serial(port)
        authority.node("c", "node-1", [], days=1)
        second = await serial(port)
        (tmp_path / "node-1.crt").write_text("half of a certif")
        return first, second, await serial(port)

    first, second, third = serve(question)
    assert first != second == third


def test_an_expired_certificate_is_refused_with_that_reason(serve, tmp_path, authority, caplog):
    authority.client("alice", days=-0.001)
    caplog.set_level("INFO", "fastkv.net.listener")

    async def question(port):
        with contextlib.suppress(OSError):      # the alert may come before or behind the end of the connection
            assert await ask(port, b"hello", client_context(tmp_path, "alice")) == b""
        await ask(port, b"by now it is logged", client_context(tmp_path))

    serve(question)
    assert "certificate has expired" in caplog.text


def test_the_reported_expiry_follows_the_certificate_without_connections(tmp_path, authority, monkeypatch):
    monkeypatch.setattr("fastkv.net.certificates.RELOAD_INTERVAL_S", 0)
    monkeypatch.setattr("fastkv.net.listener.IDLE_RELOAD_INTERVAL_S", 0)
    authority.node("c", "node-1", [], days=1)
    shown, former_key = certificates(tmp_path), (tmp_path / "node-1.key").read_bytes()

    async def main():
        authority.node("c", "node-1", [], days=30)
        (tmp_path / "node-1.key").write_bytes(former_key)
        await shown.reload_if_changed()
        assert shown.days_left == 1, "the new certificate lacks its key"
        authority.node("c", "node-1", [], days=30)
        port = await listen(Echo, ["127.0.0.1"], 0, certificates=shown)
        await asyncio.to_thread(eventually, lambda: shown.days_left == 30, within_s=30, what="the new certificate")
        port.close()
        await port.wait_closed()

    asyncio.run(main())


def test_a_resumed_client_session_is_not_a_node_session(tmp_path, authority):
    """The clients' authority has signed what looks like a node's certificate; the nodes have another one."""
    authority.node("c", "node-1", [], days=1)
    CertificateAuthority.create(tmp_path / "nodes", "of nodes", days=1).node("c", "node-1", [], days=1)
    files = CertificateFiles(*(str(tmp_path / name) for name in ("node-1.crt", "node-1.key", "ca.crt")))
    port, context = Certificates(files, certificates(tmp_path / "nodes")), client_context(tmp_path, "node-1")

    def connected(name, session=None):
        there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = context.wrap_bio(back, there, server_hostname=name, session=session)
        server = port.server.wrap_bio(there, back, server_side=True)
        for side in (client, server) * 3:
            with contextlib.suppress(ssl.SSLWantReadError):
                side.read()
        return client, server

    _, server = connected(PEER_SERVER_NAME, connected("localhost")[0].session)
    assert server.session_reused
    assert not is_node(server, "c", "node-1")
    assert not is_any_node(server, "c")


def test_a_silent_client_blocks_no_other(serve, tmp_path):
    async def question(port):
        silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(5)]
        try:
            return await ask(port, b"hello", client_context(tmp_path))
        finally:
            for each in silent:
                each.close()

    assert serve(question) == b"hello"


@pytest.mark.parametrize(
    ("cluster", "node_id", "fits"), [("c", "node-1", True), ("c", "node-2", False), ("d", "node-1", False)]
)
def test_a_certificate_names_one_node_of_one_cluster(authority, tmp_path, cluster, node_id, fits):
    authority.node("c", "node-1", ["db.example"], days=1)
    described = ssl._ssl._test_decode_cert(tmp_path / "node-1.crt")
    assert names_node(described, cluster, node_id) is fits
    assert ("DNS", "db.example") in described["subjectAltName"]


def test_a_certificate_may_name_every_node(authority, tmp_path):
    authority.node("a b/c", WILDCARD_NODE, [], days=1)
    described = ssl._ssl._test_decode_cert(tmp_path / "nodes.crt")
    assert names_node(described, "a b/c", "node-7")
    assert not names_node(described, "a b", "node-7")
    assert not names_node(None, "a b/c", "node-7")


def test_keys_are_private_and_a_ca_is_never_replaced(authority, tmp_path):
    authority.client("alice", days=1)
    assert {os.stat(tmp_path / name).st_mode & 0o777 for name in ("ca.key", "alice.key")} == {0o600}
    with pytest.raises(FileExistsError):
        CertificateAuthority.create(tmp_path, "another", days=1)
