"""Redis clients at real nodes: on the raw port and on one of their own, in clear text and encrypted."""

from __future__ import annotations

import socket
import ssl
import subprocess
from pathlib import Path

import hiredis
import pytest

from fastkv.chaos.ports import free_ports
from fastkv.net.ca import CertificateAuthority
from fastkv.net.certificates import WILDCARD_NODE
from tests.framework.cluster import Cluster, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300)]


def ask(port: int, *commands: str, context: ssl.SSLContext | None = None) -> list[object]:
    """The answers to commands that are sent in one go."""
    parser = hiredis.Reader()
    answers: list[object] = []
    with socket.create_connection(("127.0.0.1", port), timeout=60) as plain:
        connection = context.wrap_socket(plain, server_hostname="localhost") if context else plain
        with connection:
            connection.sendall(b"".join(hiredis.pack_command(tuple(each.split())) for each in commands))
            while len(answers) < len(commands) and (data := connection.recv(1 << 16)):
                parser.feed(data)
                while (answer := parser.gets()) is not False:
                    answers.append(answer)
    return answers


def test_every_node_takes_every_command(cluster: Cluster) -> None:
    nodes = list(cluster)
    for number, node in enumerate(nodes, 1):
        assert ask(node.raft_port, "SET greeting hello", "GET greeting", "INCR visits", "EXISTS greeting nothing") == [
            b"OK", b"hello", number, 1
        ]  # fmt: skip
    assert ask(nodes[0].raft_port, "MSET a 1 b 2", "GET b", "DEL a") == [b"OK", b"2", 1]
    assert nodes[1].get("greeting")[1]["value"] == "hello"
    said = subprocess.run(
        ["redis-cli", "-p", str(nodes[2].raft_port), "get", "greeting"], capture_output=True, text=True, timeout=60
    )
    assert said.stdout == "hello\n"


def test_a_dedicated_redis_port(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    with running_cluster(tmp_path, 1, extra=f"server: {{redis_port: {port}}}\n"):
        assert ask(port, "SET k v", "GET k") == [b"OK", b"v"]


def test_the_encrypted_port_serves_resp_too(tmp_path: Path) -> None:
    authority = CertificateAuthority.create(tmp_path / "certs", "tests", days=1)
    authority.node(f"test-{tmp_path.name}", WILDCARD_NODE, [], days=1)
    files = {name: tmp_path / "certs" / name for name in ("ca.crt", "nodes.crt", "nodes.key")}
    tls = f'tls: {{ca: "{files["ca.crt"]}", cert: "{files["nodes.crt"]}", key: "{files["nodes.key"]}"}}\n'
    context = ssl.create_default_context(cafile=files["ca.crt"])
    cluster = Cluster(tmp_path, extra=tls)
    for node in cluster:
        node.tls = context
    try:
        cluster.start()
        port = cluster.nodes["node-2"].raft_port
        value = "x" * 300_000
        said = ask(port, f"SET k {value}", "GET k", "STRLEN k", "PING", context=context)
        assert said == [b"OK", value.encode(), len(value), b"PONG"]
        (refused,) = ask(port, "GET k")
        assert "this node requires TLS" in str(refused)
    finally:
        cluster.close()
