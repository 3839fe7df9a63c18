"""Nodes fetch scripts and pages from each other with peer requests."""

import asyncio
import hashlib
from dataclasses import replace
from itertools import permutations
from types import SimpleNamespace

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv.service.cluster import peer_requests
from fastkv.service.cluster.peer_requests import LinkState, PeerRequests
from fastkv.service.requests.results import Page
from fastkv.service.requests.scan_forwarding import MAX_PAGES_PER_PEER, ScanForwarder, split_cursor
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.client import CLIENT_ROLE, ScanRequest, encode_hello_body, encode_scan_request
from fastkv.wire.peer_requests import FetchScript, ReadPage
from tests.fixtures import checkouts, features
from tests.fixtures.raw_client import RawClient
from tests.framework.clients import redis_client
from tests.framework.cluster import Cluster, eventually, running_cluster

DB = 3
VALUE = b"v" * 100_000
"""A page with it is not a small reply."""


def read_page(node, request):
    with RawClient(node.raft_port, encode_hello_body(CLIENT_ROLE, "", "", version=7)) as raw:
        answer = raw.ask(Opcode.SCAN, encode_scan_request(request), db=DB)
    assert answer.code == Status.OK, answer.body
    return Page(answer.body)


def check_pages(holder, asker):
    """A node that fell back to its own history would issue its own cursor."""
    request = ScanRequest(limit=1)
    first = read_page(holder, request)
    second = read_page(asker, replace(request, cursor=first.cursor))
    assert [(key, record.value) for key, record in second] == [(b"b", VALUE)]
    assert split_cursor(second.cursor)[0] == holder.node_id


def check_scripts(holder, asker, label):
    """EVAL_RO leaves the script on one node."""
    source = f"return '{label} {holder.node_id} {asker.node_id}'"
    with redis_client(holder) as holding, redis_client(asker) as asking:
        holding.execute_command("EVAL_RO", source, 0)
        name = hashlib.sha1(source.encode()).hexdigest()
        eventually(lambda: asking.script_exists(name, "0" * 40) == [True, False])


def check_all_pairs(cluster, label=""):
    with redis_client(cluster.leader(), db=DB) as client:
        client.mset(dict.fromkeys("abc", VALUE))
    eventually(lambda: not any(node.problems() for node in cluster))
    for holder, asker in permutations(cluster, 2):
        check_scripts(holder, asker, label)
        check_pages(holder, asker)


def record_requests(cluster):
    """Return a set that collects each receiver and type of a script's or a page's PEER_REQUEST."""
    received = set()
    for node in cluster:
        handlers = node.runtime.service.peers.handlers
        for kind in FetchScript, ReadPage:

            def handle(peer, request, node=node, handler=handlers[kind]):
                received.add((node.node_id, type(request)))
                return handler(peer, request)

            handlers[kind] = handle
    return received


@pytest.mark.integration
def test_each_node_fetches_scripts_and_pages_from_the_others(tmp_path):
    with running_cluster(tmp_path, in_process=True) as cluster:
        received = record_requests(cluster)
        check_all_pairs(cluster)
        assert len(received) == 6


@pytest.mark.long
@pytest.mark.xdist_group("releases")
@pytest.mark.timeout(1800)
def test_scripts_and_pages_are_fetched_throughout_an_upgrade(tmp_path):
    previous = checkouts.build(checkouts.PREVIOUS)
    with Cluster(tmp_path, 3) as cluster:
        *old, new = cluster
        for node in old:
            checkouts.start(node, previous)
        new.start()
        for node in cluster:
            features.wait_for_version(node, checkouts.PREVIOUS_VERSION)
        check_all_pairs(cluster, "mixed")
        for node in old:
            assert node.stop() == 0
            node.start()
        for node in cluster:
            features.wait_for_version(node, PROTOCOL_VERSION)
        check_all_pairs(cluster, "upgraded")


def test_large_pages_wait_for_room_on_the_link():
    asyncio.run(serve_on_a_congested_link())


async def serve_on_a_congested_link():
    states = {"peer": LinkState(0, peer_requests.BACKLOG_BYTES + 1)}
    peers = PeerRequests(SimpleNamespace(states=lambda: states), lambda: None)
    read = []

    def scan(body, deliver, db):
        read.append(body)
        deliver(Status.OK, 0, 0, body)

    ScanForwarder(peers, scan)
    serve = peers.handlers[ReadPage]
    assert (await serve("peer", ReadPage(0, b"small"))).body == b"small"
    read.clear()
    replies = [asyncio.create_task(serve("peer", ReadPage(0, VALUE))) for _ in range(20)]
    done, _ = await asyncio.wait(replies, timeout=5 * peer_requests.BACKLOG_POLL_S)
    assert not done
    assert len(read) == MAX_PAGES_PER_PEER
    states["peer"] = LinkState(0, 0)
    assert {reply.body for reply in await asyncio.gather(*replies)} == {VALUE}


def test_pages_are_dropped_when_their_peer_has_given_up(monkeypatch):
    monkeypatch.setattr("fastkv.service.requests.scan_forwarding.TIMEOUT_S", 0.05)

    async def serve_all():
        states = {"peer": LinkState(0, peer_requests.BACKLOG_BYTES + 1)}
        peers = PeerRequests(SimpleNamespace(states=lambda: states), lambda: None)
        ScanForwarder(peers, lambda body, deliver, db: deliver(Status.OK, 0, 0, body))
        return await asyncio.gather(*(peers.handlers[ReadPage]("peer", ReadPage(0, VALUE)) for _ in range(20)))

    assert {reply.status for reply in asyncio.run(serve_all())} == {Status.CURSOR_EXPIRED}
