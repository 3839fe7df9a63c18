"""Heavy requests cause no election at the default election timeout. It needs a quiet machine."""

from __future__ import annotations

import json
import resource
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from fastkv.api.redis.replies import encode
from fastkv.codec import MAX_STEPS
from tests.e2e.scrape import metric
from tests.framework.cluster import FAST_ELECTIONS, Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(300)]

CLIENTS = 9500


@pytest.fixture
def leader(tmp_path: Path) -> Iterator[Node]:
    with running_cluster(tmp_path, extra=FAST_ELECTIONS) as cluster:
        yield cluster.leader()


@contextmanager
def same_term(leader: Node) -> Iterator[None]:
    assert leader.put("before", "value")[0] in (200, 201)
    term = metric(leader, "raft_term")
    yield
    assert leader.put("after", "value")[0] in (200, 201)
    assert metric(leader, "raft_term") == term


def receive_until(connection: socket.socket, wanted: bytes) -> None:
    received = b""
    while wanted not in received:
        more = connection.recv(1 << 16)
        assert more, f"the connection was closed before {wanted!r}"
        received = received[-len(wanted) :] + more


@contextmanager
def many_clients(port: int, request: bytes, confirmation: bytes) -> Iterator[list[socket.socket]]:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 2 * CLIENTS + 500:
        pytest.skip(f"the open file limit of {hard} is too low for {CLIENTS} clients")
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        connections = []
        for _ in range(CLIENTS):
            connections.append(stack.enter_context(socket.create_connection(("127.0.0.1", port), 60)))
            connections[-1].sendall(request)
        for connection in connections:
            receive_until(connection, confirmation)
        yield connections


def test_a_large_transaction_over_http(leader: Node) -> None:
    body = json.dumps({"then": [{"put": {"key": f"k{number}", "value": "v"}} for number in range(MAX_STEPS)]}).encode()
    with same_term(leader):
        for _ in range(3):
            assert leader.request("POST", "/txn", body)[0] == 200


def test_thousands_of_http_watchers(leader: Node) -> None:
    with same_term(leader):
        with many_clients(leader.http_port, b"GET /watch?key=k HTTP/1.1\r\nHost: x\r\n\r\n", b"id: ") as watchers:
            for number in range(5):
                leader.put("k", f"value {number}")
            for watcher in watchers:
                receive_until(watcher, b"value 4")
        eventually(lambda: metric(leader, "watchers") == 0, within_s=60, what="the watchers to be gone")


def test_thousands_of_subscribers(leader: Node) -> None:
    with same_term(leader), many_clients(leader.raft_port, encode([b"SUBSCRIBE", b"news"], 2), b":1\r\n") as clients:
        with socket.create_connection(("127.0.0.1", leader.raft_port), 60) as publisher:
            publisher.sendall(encode([b"PUBLISH", b"news", b"text"], 2))
            receive_until(publisher, b":%d\r\n" % CLIENTS)
        for subscriber in clients:
            receive_until(subscriber, b"text")


def test_a_subscription_to_many_channels(leader: Node) -> None:
    with same_term(leader), socket.create_connection(("127.0.0.1", leader.raft_port), 60) as subscriber:
        subscriber.sendall(encode([b"SUBSCRIBE", *(b"%d" % number for number in range(100_000))], 2))
        receive_until(subscriber, b":100000\r\n")
