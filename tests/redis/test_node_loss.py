"""Redis clients move to another node when theirs is lost, and what they hold stays valid there."""

import hashlib
import socket
import subprocess
from pathlib import Path

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from fastkv.chaos.local.ports import free_ports
from tests.framework.cluster import FAST_ELECTIONS, Cluster, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis clients")]

PATIENCE_S = 60


@pytest.mark.long
def test_sentinel_clients_leave_a_node_that_is_cut_off(tmp_path: Path, modules: Path) -> None:
    with running_cluster(tmp_path, proxied=True, extra=FAST_ELECTIONS) as cluster:
        sentinel = redis.sentinel.Sentinel([("127.0.0.1", node.raft_port) for node in cluster])
        command = ["node", "failing_over.mjs", cluster.name, *(str(node.raft_port) for node in cluster)]
        ioredis = subprocess.Popen(command, cwd=modules, stdout=subprocess.PIPE, text=True)
        cluster.cleanup.callback(cluster.cleanup.enter_context(ioredis).kill)
        served_by = (cluster.nodes[line.strip()] for line in ioredis.stdout)
        lost = next(served_by)
        with sentinel.master_for(cluster.name, retry=Retry(ConstantBackoff(0.1), 300)) as client:
            client.set("redis-py", "1")
            with cluster.network.cut_off(lost, list(cluster)):
                assert any(node is not lost for node in served_by)
                client.set("redis-py", "2")
                assert client.info("server")["fastkv_node"] != lost.node_id


def test_a_burst_of_messages_reaches_subscribers_that_read_late(nodes: list[redis.Redis]) -> None:
    messages = [b"%025000d" % number for number in range(600)]
    with nodes[0].pubsub() as local, nodes[1].pubsub() as remote:
        for subscriber in (local, remote):
            subscriber.subscribe("burst")
            assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
        pipeline = nodes[0].pipeline(transaction=False)
        for message in messages:
            pipeline.publish("burst", message)
        pipeline.execute()
        for subscriber in (local, remote):
            assert all(subscriber.get_message(timeout=PATIENCE_S)["data"] == message for message in messages)


def test_a_cursor_is_valid_on_another_node_after_its_key_is_deleted(nodes: list[redis.Redis]) -> None:
    nodes[0].mset({f"scan:{number}": "" for number in range(6)})
    with nodes[1].pubsub() as subscriber:
        subscriber.subscribe("sent")
        assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
        cursor, keys = nodes[0].scan(0, "scan:*", 3)
        nodes[0].publish("sent", "")        # follows the cursor on the link
        assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "message"
    nodes[0].delete(keys[-1])
    assert nodes[1].scan(cursor, "scan:*", 10) == (0, [b"scan:3", b"scan:4", b"scan:5"])


def test_a_dead_node_gets_its_scripts_back(cluster: Cluster, nodes: list[redis.Redis]) -> None:
    lost, survivor = cluster.followers()
    script = "return 'shared'"
    sha = hashlib.sha1(script.encode()).hexdigest()
    with redis.Redis(port=survivor.raft_port) as client:
        client.eval(script, 0)
        lost.kill()
        lost.start()
        cluster.leader()
        with redis.Redis(port=lost.raft_port) as restarted:
            eventually(lambda: restarted.script_exists(sha) == [True], within_s=PATIENCE_S, what="the script")
            assert restarted.evalsha(sha, 0) == b"shared"
            restarted.script_flush()
            assert client.script_exists(sha) == [False]


@pytest.mark.long
def test_the_sentinel_port_identifies_as_a_sentinel(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    with running_cluster(tmp_path, 1, extra=f"server: {{sentinel_port: {port}}}\n"), redis.Redis(port=port) as direct:
        assert direct.info("server")["redis_mode"] == "sentinel"
        assert direct.role()[0] == b"sentinel"
        with redis.sentinel.Sentinel([("127.0.0.1", port)]).master_for(f"test-{tmp_path.name}") as master:
            assert master.info("server")["redis_mode"] == "standalone"
            assert master.config_set("notify-keyspace-events", "Egx")
            assert (master.get(""), master.exists(""), master.delete("")) == (None, 0, 0)


@pytest.mark.long
def test_replicas_can_be_hidden(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, extra="server: {sentinel_replicas: false}\n") as cluster:
        for node in cluster:
            with redis.Redis(port=node.raft_port) as client:
                assert client.sentinel_slaves(f"test-{tmp_path.name}") == []
                assert (client.role()[0], client.info()["role"]) == (b"master", "master")


def first_reply(connection: socket.socket, request: bytes) -> bytes:
    connection.sendall(request)
    return connection.recv(1024)


@pytest.mark.long
def test_silent_connections_stay_until_their_place_is_needed(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra="limits: {connections: 16}\n") as cluster:
        address = ("127.0.0.1", cluster.leader().raft_port)

        def ping() -> bytes:
            with socket.create_connection(address, PATIENCE_S) as connection:
                return first_reply(connection, b"PING\r\n")

        silent = [socket.create_connection(address, PATIENCE_S) for _ in range(16)]
        try:
            assert ping() == b"-ERR max number of clients reached\r\n"
            eventually(lambda: ping() == b"+PONG\r\n", within_s=PATIENCE_S, what="a silent connection to give way")
            assert silent[0].recv(1) == b""
            assert first_reply(silent[-1], b"\r\nPING\r\n") == b"+PONG\r\n"
        finally:
            for connection in silent:
                connection.close()


def test_a_message_larger_than_the_link_backlog_reaches_other_nodes(nodes: list[redis.Redis]) -> None:
    messages = [b"a" * (5 << 20), b"b" * (3 << 20), b"end"]
    with nodes[1].pubsub() as remote:
        remote.subscribe("large")
        assert remote.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
        for message in messages:
            nodes[0].publish("large", message)
            nodes[0].publish("large", b"")
            assert len(remote.get_message(timeout=PATIENCE_S)["data"]) == len(message)
            assert remote.get_message(timeout=PATIENCE_S)["data"] == b""


def test_a_script_that_no_node_has_does_not_exist(nodes: list[redis.Redis]) -> None:
    """A peer that lacks a script responds with an empty source, which has a SHA-1 too."""
    assert nodes[0].script_exists(hashlib.sha1(b"").hexdigest(), "0" * 40) == [False, False]
