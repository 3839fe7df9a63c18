"""The console still helps while the node refuses clients or writes. `test_shards.py` has a dead shard."""

import socket
from contextlib import ExitStack

import pytest

from tests.console.actions import fill_in, listed, opened, run_command
from tests.e2e.capacity import MIB, fill_disk, on_small_disks
from tests.framework.clients import redis_client
from tests.framework.cluster import eventually, paused, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WRITES = {"console": {"writes": True}}


def delete_all(page, report):
    page.click("#delete-all")
    page.click("#editor [data-role=Delete]")
    return page.until_text("#editor .note", report)


def test_without_a_leader_it_opens_reads_and_says_that_nothing_was_done(cluster, page):
    (node := cluster.leader()).put("leaderless", "kept")
    with paused(*cluster.followers()):
        eventually(lambda: not node.health()["leader"], what="the leader to step down")
        opened(page, node, "keys?q=leaderless&key=leaderless")
        page.until_text("#value", "stale read: no leader")
        fill_in(page, "ttl", "1 h")
        assert "may or may not" not in page.until_text("#editor .bad", "leader")
        page.press("Escape")
        assert "leader" in delete_all(page, "Stopped after 0 keys")
        page.press("Escape")
        page.click("#to-command")
        assert "role:" in run_command(page, "INFO replication")
    assert cluster.leader().get("leaderless")[1].keys() & {"value", "ttl"} == {"value"}


def test_keys_are_deleted_from_a_full_disk(page, tmp_path):
    small = on_small_disks(tmp_path, [128 * MIB], settings=WRITES)
    with small as cluster, redis_client(node := cluster.leader()) as db:
        db.mset({f"cache:{number}": bytes(1000) for number in range(2000)})

        def is_full():
            fill_disk(node.data_path / "other")
            return node.metric("disk_full")

        eventually(is_full, what="the disk to fill")
        opened(page, node, "command")
        assert "disk" in run_command(page, "SET k v")
        opened(page, node, "keys?q=cache:")
        delete_all(page, "Deleted 2,000 keys.")
        assert db.dbsize() == 0


@pytest.mark.sample
def test_it_opens_and_kills_clients_when_all_connections_are_taken(page, tmp_path):
    settings = {**WRITES, "limits": {"connections": 8}}
    with running_cluster(tmp_path, 1, settings=settings) as (node,), ExitStack() as leaked:
        node.put("greeting", "hello")
        for port, request in (node.http_port, b"GET / HTTP/1.1\r\nHost: [::1]\r\n\r\n"), (node.raft_port, b"PING\r\n"):
            for _ in range(9):
                connection = leaked.enter_context(socket.create_connection((node.host, port)))
                connection.sendall(request)
                reply = connection.recv(100)
            assert b"429" in reply or b"max number of clients" in reply
        opened(page, node, "keys?key=greeting")
        listed(page, "", "1 key")
        page.until_text("#value", "hello")
        page.click("#to-overview")
        page.until_text("#problems", "limits.connections (8) is reached")
        page.click("#to-command")
        assert run_command(page, "CLIENT KILL TYPE normal") == "(integer) 8"


def test_a_rate_limit_is_named_and_the_page_recovers(page, tmp_path):
    with running_cluster(tmp_path, 1, settings={"limits": {"address_requests_per_s": 5}}) as (node,):
        eventually(lambda: node.put("greeting", "hello")[0] < 300)
        opened(page, node, "keys?key=greeting")

        def is_named():
            for _ in range(20):
                node.request("GET", "/")
            return "rate" in page.text("#failure")

        eventually(is_named, within_s=60, what="the banner")
        page.until_text("#live", "Live")
        page.until_text("#value", "hello")
        listed(page, "", "1 key")
