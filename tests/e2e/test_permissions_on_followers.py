"""Permissions hold on a follower that has not yet applied what the leader acknowledged."""

from __future__ import annotations

import re
import socket
import struct
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPSConnection

import pytest

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.errors import PermissionDenied
from fastkv.version import PROTOCOL_VERSION
from fastkv.wire.client import CLIENT_ROLE, encode_hello_body
from tests.e2e.credentials import authorization
from tests.e2e.users import add_user, as_admin, as_redis, change, connect, started
from tests.framework.cluster import Cluster, eventually, paused

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    yield from started(tmp_path_factory, PROTOCOL_VERSION)


@pytest.fixture
def held_back(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    yield from started(tmp_path_factory, 5)


def check_a_fresh_lease_is_protected(cluster: Cluster) -> None:
    with connect(cluster.leader(), "b") as b, connect(cluster.followers()[-1], "a") as a:
        attempts = [a.revoke, a.keep_alive, lambda lease: a.put("a/k", "v", lease=lease)]
        for attempt in attempts * 5:
            lease = b.grant(600)
            b.put("b/k", "v", lease=lease)
            with pytest.raises(PermissionDenied):
                attempt(lease)
            assert b.get("b/k")
            b.keep_alive(lease)
            b.revoke(lease)
            assert not b.get("b/k")


def test_another_users_fresh_lease_cannot_be_used_at_a_follower(cluster: Cluster) -> None:
    check_a_fresh_lease_is_protected(cluster)


def test_another_users_fresh_lease_cannot_be_used_at_version_5(held_back: Cluster) -> None:
    check_a_fresh_lease_is_protected(held_back)


def test_an_empty_lease_belongs_to_its_owner(cluster: Cluster) -> None:
    follower = cluster.followers()[0]
    with connect(follower, "b") as b, connect(follower, "a") as a:
        lease = b.grant(600)
        for attempt in (a.revoke, a.keep_alive, a.leases, lambda lease: a.put("a/k", "v", lease=lease)):
            with pytest.raises(PermissionDenied):
                attempt(lease)
        for method in ("GET", "PUT", "DELETE"):
            assert follower.request(method, f"/lease/{lease}", None, {"Authorization": "Bearer a.secret"})[0] == 403
        b.put("b/k", "v", lease=lease)
        with as_admin(follower) as admin:
            admin.put("a/delegated", "v", lease=lease)
        shown = b.leases(lease)
        assert (shown.leases[0].key_count, shown.keys) == (2, [b"b/k"])
        b.revoke(lease)
        assert not a.get("a/delegated")


def test_a_long_poll_of_a_removed_user_is_refused(cluster: Cluster) -> None:
    add_user(cluster, "poller", "a")
    follower = cluster.followers()[0]
    others = [node for node in cluster if node is not follower]
    with ThreadPoolExecutor(1) as pool, connect(others[0], "a") as a:
        path = f"/kv/a%2Fpolled?after={a.put('a/polled', 'before')}&wait=600"
        poll = pool.submit(follower.request, "GET", path, None, {"Authorization": "Bearer poller.secret"})
        watching = re.compile(rb"^fastkv_watchers(\{.*\})? 1", re.MULTILINE)
        eventually(lambda: watching.search(follower.request("GET", "/metrics")[1]), within_s=60, what="the watch")
        with paused(follower):
            change(others, remove="user", name="poller")
            a.put("a/polled", "after")
        status, body = poll.result()
    assert status in (403, 503), body


def test_a_removed_subscriber_on_a_paused_follower_gets_no_later_message(cluster: Cluster) -> None:
    add_user(cluster, "gone", "a")
    follower = cluster.followers()[0]
    others = [node for node in cluster if node is not follower]
    with as_redis(follower, "gone").pubsub() as gone, as_redis(follower, "a").pubsub() as kept:
        for subscriber in (gone, kept):
            subscriber.subscribe("a/news")
            assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        with as_redis(others[0], "a") as first, as_redis(others[1], "a") as second, paused(follower):
            change(others, remove="user", name="gone")
            first.publish("a/news", "after")
            second.publish("a/news", "after")
        assert [kept.get_message(timeout=60)["data"] for _ in range(2)] == [b"after"] * 2
        gone.ping()
        assert gone.get_message(timeout=60)["type"] == "pong"


def test_a_removed_administrator_cannot_add_a_user_at_a_paused_follower(cluster: Cluster) -> None:
    add_user(cluster, "former", "admin")
    follower = cluster.followers()[0]
    others = [node for node in cluster if node is not follower]
    request = b'{"do": "rules", "set": "user", "name": "intruder", "roles": ["admin"]}'
    hello = encode_hello_body(CLIENT_ROLE, "", "", b"Bearer former.secret")
    assert follower.tls is not None
    plain = socket.create_connection(("127.0.0.1", follower.raft_port), 60)
    with follower.tls.wrap_socket(plain, server_hostname="127.0.0.1") as raw, raw.makefile("rb") as replies:

        def status() -> int:
            length, _, _, code, _ = struct.unpack("<IBBHQ", replies.read(16))
            replies.read(length)
            return int(code)

        raw.sendall(encode_frame(Opcode.HELLO, 0, 0, 0, hello))
        assert status() == Status.OK
        with paused(follower):
            change(others, remove="user", name="former")
            raw.sendall(encode_frame(Opcode.ADMIN, 0, 0, 1, request))
        assert status() in (Status.PERMISSION_DENIED, Status.NO_LEADER)
    assert "intruder" not in cluster.leader().request("GET", "/cluster/access")[1]["users"]


def test_a_restarted_node_does_not_treat_a_local_client_as_the_first_user(disposable: Cluster) -> None:
    """The first user is in the last entry of the log, which the node cannot apply without a leader."""
    for node in disposable:
        node.kill()
    node.headers = {}
    node.start()
    eventually(node.listens, within_s=60, what="the node to listen")
    assert node.request("GET", "/cluster/access")[0] == 503

    # Valid credentials get a retryable error too.
    node.headers = {"Authorization": authorization("admin")}
    status, body = node.get("key")
    assert (status, body["code"]) == (503, "NO_LEADER")
    with closing(HTTPSConnection("127.0.0.1", node.http_port, timeout=60, context=node.tls)) as event_source:
        event_source.request("GET", "/watch", headers={**node.headers, "Accept": "text/event-stream"})
        events = event_source.getresponse()
        assert events.status == 200
        assert events.read().startswith(b"retry: 1000\nevent: end\n")
    hello = encode_hello_body(CLIENT_ROLE, "", "", authorization("admin").encode())
    assert node.tls is not None
    with (
        socket.create_connection(("127.0.0.1", node.raft_port), timeout=60) as plain,
        node.tls.wrap_socket(plain, server_hostname="127.0.0.1") as raw,
        raw.makefile("rb") as replies,
    ):
        raw.sendall(encode_frame(Opcode.HELLO, 0, 0, 0, hello))
        assert struct.unpack("<IBBHQ", replies.read(16))[3] == Status.NO_LEADER
    for other in disposable:
        if other is not node:
            other.start()
    with as_admin(node) as admin:
        assert not admin.get("key")
