"""The heaviest requests of each API cause no election at the default election timeout. It needs a quiet machine."""

from __future__ import annotations

import resource
import socket
from contextlib import ExitStack, contextmanager
from itertools import islice

import pytest

from fastkv.api.redis.replies import encode
from fastkv.codec import MAX_STEPS
from fastkv.loadgen import runner
from tests.api.etcd.client import etcd_client
from tests.api.etcd.gateway import b64, open_stream
from tests.api.etcd.watch_stream import WatchStream
from tests.framework.apis import Etcd, Gateway, Http
from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import FAST_ELECTIONS, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

CLIENTS = 9500
WATCHES = 10_000
ETCD_STEPS = 128


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), extra=FAST_ELECTIONS, etcd=True) as started:
        yield started


@contextmanager
def same_term(cluster):
    """Yield the leader."""
    leader = cluster.leader()
    term = leader.metric("raft_term")
    yield leader
    assert leader.put("after", "value")[0] in (200, 201)
    assert leader.metric("raft_term") == term


def receive_until(connection, wanted):
    received = b""
    while wanted not in received:
        more = connection.recv(1 << 16)
        assert more, f"the connection was closed before {wanted!r}"
        received = received[-len(wanted) :] + more


@contextmanager
def many_clients(port, request, confirmation):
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


def test_a_transaction_of_many_steps_over_http(cluster):
    with same_term(cluster) as leader, Http(leader) as client:
        for _ in range(3):
            client.transact({f"k{number}": "v" for number in range(MAX_STEPS)})


@pytest.mark.parametrize(("api", "total_bytes"), [(Etcd, 16 << 20), (Gateway, 12 << 20)])
def test_an_etcd_transaction_of_many_bytes(cluster, api, total_bytes):
    put = {"value": b"v" * (total_bytes // ETCD_STEPS - 1024), "prev_kv": True}
    steps = [{"request_put": {"key": b"big/%d" % number, **put}} for number in range(ETCD_STEPS)]
    with same_term(cluster) as leader, api(leader) as client:
        for _ in range(2):
            assert len(client.send("KV/Txn", {"success": steps}).responses) == ETCD_STEPS


@pytest.mark.parametrize("api", [Etcd, Gateway])
def test_etcd_requests_that_return_many_keys(cluster, api):
    quarters = [{"key": b"list/%d" % number, "range_end": b"list/%d" % (number + 1)} for number in range(4)]
    with binary_client(cluster.leader()) as kv:
        kv.put_many({f"list/{number % 4}/{number}": "v" * 100 for number in range(100_000)})
    with same_term(cluster) as leader, api(leader) as client:
        for order in {}, {"sort_order": "DESCEND", "sort_target": "MOD"}:
            assert len(client.send("KV/Range", {"key": b"list/", "range_end": b"list0", **order}).kvs) == 100_000
        steps = [{"request_put": {"key": b"written"}}, *({"request_range": quarter} for quarter in quarters)]
        assert len(client.send("KV/Txn", {"success": steps}).responses) == len(steps)
        assert len(client.send("KV/DeleteRange", quarters[0] | {"prev_kv": True}).prev_kvs) == 25_000


def test_thousands_of_watches_on_a_grpc_stream(cluster):
    with same_term(cluster) as leader, etcd_client(leader) as etcd, WatchStream(etcd) as stream:
        for _ in range(WATCHES):
            stream.send(create_request={"key": b"grpc", "prev_kv": True})
        assert sum(response.created and not response.canceled for response in islice(stream, WATCHES)) == WATCHES
        for _ in range(3):
            leader.put("grpc", "v" * 100)
        assert len(stream.events(3 * WATCHES)) == 3 * WATCHES


def test_thousands_of_watches_on_a_json_stream(cluster):
    requests = [{"create_request": {"key": b64(b"json"), "prev_kv": True}}] * WATCHES
    with same_term(cluster) as leader, open_stream(leader.etcd_url, b"watch", *requests) as next_chunk:
        results = (chunk["result"] for chunk in iter(next_chunk, None))
        assert sum(result["created"] and "canceled" not in result for result in islice(results, WATCHES)) == WATCHES
        for _ in range(3):
            leader.put("json", "v" * 100)
        events = (event for result in results for event in result["events"])
        assert len(list(islice(events, 3 * WATCHES))) == 3 * WATCHES


def test_thousands_of_http_watchers(cluster):
    eventually(lambda: cluster.leader().metric("watchers") == 0, what="the end of earlier watches")
    with same_term(cluster) as leader:
        with many_clients(leader.http_port, b"GET /watch?key=k HTTP/1.1\r\nHost: x\r\n\r\n", b"id: ") as watchers:
            for number in range(5):
                leader.put("k", f"value {number}")
            for watcher in watchers:
                receive_until(watcher, b"value 4")
        eventually(lambda: leader.metric("watchers") == 0, what="the watchers to be gone")


def test_thousands_of_subscribers(cluster):
    with same_term(cluster) as leader, many_clients(leader.raft_port, b"SUBSCRIBE news\r\n", b":1\r\n") as subscribers:
        with redis_client(leader) as publisher:
            assert publisher.publish("news", "text") == CLIENTS
        for subscriber in subscribers:
            receive_until(subscriber, b"text")


def test_a_subscription_to_many_channels(cluster):
    with same_term(cluster) as leader, socket.create_connection(("127.0.0.1", leader.raft_port), 60) as subscriber:
        subscriber.sendall(encode([b"SUBSCRIBE", *(b"%d" % number for number in range(100_000))], 2))
        receive_until(subscriber, b":100000\r\n")


def test_clients_cannot_crowd_out_peers(tmp_path):
    """The clients send far more at once than the leader can serve within even the tests' longer election timeout."""
    with running_cluster(tmp_path) as cluster, same_term(cluster) as leader:
        done = runner.run(leader.endpoint, runner.Workload({"put": 1}), connections=50, depth=20_000, count=1_000_000)
        assert done["ok"] + done["errors"].get("OVERLOADED", 0) == 1_000_000
