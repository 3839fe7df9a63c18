"""Whoever asks too much of a real node is refused, and nobody else is: neither other clients nor the other nodes."""

from __future__ import annotations

import http.client
import json
import socket
import threading
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

import fastkv
from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv._core.log.command import encode_command
from fastkv.wire.client import CLIENT_ROLE, encode_hello_body
from tests.e2e.scrape import Scrape
from tests.framework.cluster import Cluster, Node, eventually, running_cluster

pytestmark = [pytest.mark.long, pytest.mark.e2e, pytest.mark.timeout(120)]

CROWD = 50
REQUESTS = 20_000


def basic(name: str) -> dict[str, str]:
    return {"Authorization": f"Basic {b64encode(f'{name}:{name}-secret'.encode()).decode()}"}


def test_a_user_over_the_limit_is_refused_and_others_are_not(tmp_path: Path) -> None:
    (tmp_path / "first").write_text("alice:alice-secret\n")
    settings = f'auth: {{enabled: true, admin_file: "{tmp_path}/first"}}\nlimits: {{user_requests_per_s: 1}}\n'
    cluster = Cluster(tmp_path, 1, extra=settings)
    (node,) = cluster
    try:
        node.start()
        node.headers = basic("alice")
        eventually(node.status, within_s=60, what="there is a first user")

        def made(name: str) -> bool:
            user = {"set": "user", "name": name, "password": f"{name}-secret", "roles": ["admin"]}
            return node.request("POST", "/cluster/access", json.dumps(user).encode())[0] == 200

        for name in ("bob", "carol"):
            eventually(partial(made, name), within_s=60, what=f"alice may ask again, and makes {name}")

        def refused() -> bool:
            status, answer = node.get("a")
            assert status in (404, 429)
            return status == 429 and answer["code"] == "OVERLOADED"

        eventually(refused, within_s=60, what="alice is refused")
        assert node.request("GET", "/kv/a", headers=basic("bob"))[0] == 404
        node.headers = basic("carol")
        assert Scrape(node).of("requests_limited_total", by="user") >= 1
        with fastkv.connect(node.endpoint, user="alice", password="alice-secret") as kv:
            assert kv.get("a").value is None, "a client tries again by itself"
    finally:
        cluster.close()


def status_from(address: str, node: Node) -> int:
    """How a read is answered that comes from one of the addresses of this machine."""
    connection = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=30, source_address=(address, 0))
    try:
        connection.request("GET", "/kv/a")
        return connection.getresponse().status
    finally:
        connection.close()


def test_an_address_over_the_limit_is_refused_and_others_are_not(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra="limits: {address_requests_per_s: 1}\n") as cluster:
        (node,) = cluster
        eventually(lambda: status_from("127.0.0.2", node) == 429, within_s=60, what="the address is refused")
        assert status_from("127.0.0.3", node) == 404
        with socket.create_connection(("127.0.0.1", node.raft_port), 30, source_address=("127.0.0.4", 0)) as redis:
            redis.sendall(b"GET a\r\n" * 3)
            answers = redis.makefile("rb")
            assert answers.readline() == b"$-1\r\n"
            assert [answers.readline()[:8] for _ in range(2)] == [b"-NOTDONE"] * 2, "as in any pipeline"
        assert node.request("GET", "/livez")[0] == 200
        eventually(lambda: node.request("GET", "/kv/a")[0] == 404, within_s=60, what="this address may ask again")
        with fastkv.connect(node.endpoint) as kv:
            assert [kv.get("a").value for _ in range(3)] == [None] * 3, "a client tries again by itself"


def test_client_limits_do_not_apply_to_peers(tmp_path: Path) -> None:
    """They come from the same address, and need more than it may ask for, to elect a leader and to copy a write."""
    limits = "limits: {address_requests_per_s: 2, address_requests_in_flight: 1}\n"
    cluster = Cluster(tmp_path, extra=limits)
    try:
        for node in cluster:
            node.start()
        elected = eventually(lambda: leadership(cluster), within_s=60, what="there is a leader")
        with fastkv.connect(cluster.endpoints) as kv:
            revisions = [kv.put("a", "b" * 100_000) for _ in range(9)]
        for node in cluster:
            with fastkv.connect(node.endpoint) as kv:
                assert kv.get("a").revision == revisions[-1]
        assert leadership(cluster) == elected
    finally:
        cluster.close()


def test_clients_cannot_crowd_out_peers(tmp_path: Path) -> None:
    """Far more is asked at once than can be answered within an election timeout, and the leader stays."""
    asked = b"".join(
        encode_frame(Opcode.PUT, 0, 0, number, encode_command(Kind.ENTRY_PUT, b"k%d" % number, b"v" * 100))
        for number in range(1, REQUESTS + 1)
    )
    with running_cluster(tmp_path) as cluster:
        leader, elected = cluster.leader(), leadership(cluster)
        with ThreadPoolExecutor(CROWD) as crowd:
            answered = list(crowd.map(lambda _: answers_to(asked, leader), range(CROWD)))
        assert answered == [REQUESTS] * CROWD
        assert leadership(cluster) == elected


def leadership(cluster: Cluster) -> tuple[str, int] | None:
    """The leader and its term, if all nodes know it. Nobody is too busy, or has asked too much, to be told that."""
    try:
        healths = [node.request("GET", "/health")[1] for node in cluster]
    except OSError:
        return None
    said = {(health["leader"], health["term"]) for health in healths}
    return said.pop() if len(said) == 1 and healths[0]["leader"] else None


def answers_to(asked: bytes, node: Node) -> int:
    """How many answers a client gets that sends everything at once, and reads meanwhile."""
    reader, answers = FrameReader(1 << 20), 0
    with socket.create_connection(("127.0.0.1", node.raft_port), timeout=60) as connection:
        connection.sendall(encode_frame(Opcode.HELLO, 0, 0, 0, encode_hello_body(CLIENT_ROLE, "", "")))
        sending = threading.Thread(target=connection.sendall, args=(asked,))
        sending.start()
        while answers <= REQUESTS:      # and the one to HELLO
            received = connection.recv(1 << 16)
            assert received, f"closed after {answers} answers"
            answers += sum(status in (Status.OK, Status.OVERLOADED) for _, _, status, _, _ in reader.feed(received))
        sending.join()
    return answers - 1
