"""Encrypted clusters: what clients, nodes and strangers find there, and how an open cluster becomes one."""

from __future__ import annotations

import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import fastkv
from fastkv._core.codes import FRAME_HEADER_BYTES, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.loadgen import runner
from fastkv.loadgen.tls import LoadTls
from fastkv.net.ca import SHARED_CERT_NAME, CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.client import PEER_ROLE, encode_hello_body
from tests.e2e.load import Writers
from tests.e2e.tls import context, settings
from tests.e2e.versions import cluster_versions, held
from tests.framework.cluster import Cluster, Node, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(300)]

HEALTH_CHECK = Path(__file__).parents[2] / "deploy" / "docker" / "healthcheck"
"""What containers ask by, in clear text."""


@pytest.fixture
def certs(tmp_path: Path) -> Path:
    """An authority, the certificate that all nodes share, and a client's."""
    authority = CertificateAuthority.create(tmp_path / "certs", "tests", days=1)
    authority.node(f"test-{tmp_path.name}", WILDCARD_NODE, [], days=1)
    authority.client("alice", days=1)
    return tmp_path / "certs"


@pytest.fixture
def closed(tmp_path: Path, certs: Path) -> Iterator[Cluster]:
    """Three nodes that serve only whoever has a certificate."""
    cluster = Cluster(tmp_path, extra=settings(certs, "verify_clients: true"))
    for node in cluster:
        node.tls = context(certs, "alice")
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.close()


def hello_as_a_node(node: Node, cluster: str, context: ssl.SSLContext) -> int:
    """What a node answers to whoever says, with that certificate, that they are node-2."""
    hello = encode_hello_body(PEER_ROLE, "node-2", cluster, disk=1, version=PROTOCOL_VERSION)
    with (
        socket.create_connection(("127.0.0.1", node.raft_port)) as connected,
        context.wrap_socket(connected, server_hostname="localhost") as secured,
    ):
        secured.sendall(encode_frame(Opcode.HELLO, 0, 0, 0, hello))
        return int.from_bytes(secured.recv(FRAME_HEADER_BYTES)[6:8], "little")


def test_only_clients_with_a_certificate_are_served(closed: Cluster, certs: Path, tmp_path: Path) -> None:
    node = closed.nodes["node-1"]
    with fastkv.connect(closed.endpoints, tls=certs / "ca.crt", cert=(certs / "alice.crt", certs / "alice.key")) as kv:
        revision = kv.put_many({f"large:{number}": bytes(1_000_000) for number in range(12)}).revision
        assert kv.get("large:7").value == bytes(1_000_000)
    assert node.get("large:7")[0] == 200
    page = node.request("GET", "/kv?limit=1&keys_only=true")[1]
    query = f"/kv?limit=1&keys_only=true&cursor={page['cursor']}"
    (item,) = closed.nodes["node-2"].request("GET", query)[1]["items"]
    assert item["key"] == "large:1", "node-2 has it from node-1, which keeps the listing"

    for options, says in (
        ({}, "this node requires TLS"),
        ({"tls": certs / "ca.crt"}, "client certificate required"),
        ({"tls": True}, "certificate verification failed"),
    ):
        with pytest.raises(fastkv.FastKVError, match=says):
            fastkv.connect(closed.endpoints, timeout=5, **options)  # type: ignore[arg-type]
    node.tls = context(certs)
    assert node.get("large:7")[1]["code"] == "UNAUTHENTICATED"
    assert node.request("GET", "/health")[0] == 200
    assert 0 < node.request("GET", "/health")[1]["certificate_days_left"] <= 1
    node.tls = None
    assert node.get("large:7")[1]["error"].startswith("this port requires TLS")
    for path in ("/livez", "/readyz"):
        subprocess.run([HEALTH_CHECK, path], env={"KV_HTTP_PORT": str(node.http_port)}, check=True, timeout=30)

    backup = tmp_path / "all.backup"
    command = [sys.executable, "-m", "fastkv", "snapshot", "save", str(backup), "--endpoints", closed.endpoints]
    proof = ["--ca", f"{certs}/ca.crt", "--cert", f"{certs}/alice.crt", "--key", f"{certs}/alice.key"]
    saved = subprocess.run([*command, *proof], capture_output=True, text=True, check=True)
    assert f"revision {revision}" in saved.stdout
    assert backup.stat().st_size > 12_000_000


def test_the_load_generator_supports_tls(closed: Cluster, certs: Path) -> None:
    tls = LoadTls(f"{certs}/ca.crt", f"{certs}/alice.crt", f"{certs}/alice.key")
    found = runner.fill(closed.leader().endpoint, keys=5000, value_bytes=300, connections=4, tls=tls)
    assert (found["ok"], found["unexpected"]) == (5000, 0)
    asked = runner.Workload({"get": 1}, keys=5000)
    found = runner.run(closed.endpoints, asked, connections=6, depth=50, count=20_000, tls=tls)
    assert (found["ok"], found["missing"]) == (20_000, 0)
    assert runner.run(closed.endpoints, runner.RedisWorkload({"get": 1}, keys=5000), count=100, tls=tls)["ok"] == 100
    (certs / "other").mkdir()
    CertificateAuthority.create(certs / "other", "another", days=1)
    with pytest.raises(ssl.SSLError, match="check the CA bundle"):
        runner.fill(closed.endpoints, keys=1, tls=LoadTls(f"{certs}/other/ca.crt"))


def test_a_client_cannot_impersonate_a_node(closed: Cluster, certs: Path) -> None:
    node, cluster = closed.nodes["node-1"], f"test-{closed.directory.name}"
    assert hello_as_a_node(node, cluster, context(certs, "alice")) == Status.UNAUTHENTICATED
    # Nor does a node's certificate help whoever does not ask for a node: the authority may be the clients' there.
    assert hello_as_a_node(node, cluster, context(certs, SHARED_CERT_NAME)) == Status.UNAUTHENTICATED


def roll(cluster: Cluster, extra: str) -> None:
    """Restart every node with other settings, one after the other."""
    text = cluster.config.read_text().partition("tls:")[0]
    cluster.config.write_text(text + extra)
    for node in cluster:
        node.stop()
        node.start()
        eventually(lambda node=node: len(node.status().get("nodes", {})) == 3, within_s=60, what=f"{node.node_id} back")  # type: ignore[misc]
        cluster.leader()


def test_tls_is_enabled_without_a_failed_write(tmp_path: Path, certs: Path) -> None:
    """As docs/security.md has it: it is upgraded, then it speaks both, then it takes only whoever signs in."""
    cluster = Cluster(tmp_path)
    try:
        for node in cluster:
            node.start(environment=held("9a73eff"))
        cluster.leader()
        with Writers(cluster.endpoints) as in_clear_text:
            roll(cluster, "")
            eventually(lambda: cluster_versions(cluster) == {PROTOCOL_VERSION}, within_s=60, what="the newest protocol")
            roll(cluster, settings(certs, "required: false"))
            with fastkv.connect(cluster.endpoints) as kv:
                kv.admin({"do": "rules", "set": "user", "name": "alice", "roles": ["admin"], "password": "secret"})
        with Writers(cluster.endpoints, tls=certs / "ca.crt", user="alice", password="secret") as encrypted:
            for node in cluster:
                node.tls = context(certs)
                node.headers = {"Authorization": "Basic YWxpY2U6c2VjcmV0"}
            roll(cluster, settings(certs, "required: true") + "auth: {enabled: true}\n")
        assert in_clear_text.failures == encrypted.failures == []
        assert encrypted.writes > 0
        assert encrypted.lost() == []
        with pytest.raises(fastkv.FastKVError, match="this node requires TLS"):
            fastkv.connect(cluster.endpoints, timeout=5)
        with pytest.raises(fastkv.Unauthenticated, match="authentication required: pass a user"):
            fastkv.connect(cluster.endpoints, timeout=5, tls=certs / "ca.crt")
    finally:
        cluster.close()
