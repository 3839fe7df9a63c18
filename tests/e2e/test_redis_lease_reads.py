"""`server.redis_reads: lease` on a real cluster."""

import socket
import urllib.request

import pytest

from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import eventually, running_cluster

pytestmark = pytest.mark.e2e

READS = 1000
HEARTBEAT_BYTES = 88


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = {"server": {"redis_reads": "lease"}}
    with running_cluster(tmp_path_factory.mktemp("lease"), settings=settings, etcd=True) as started:
        yield started


def test_every_node_reads_the_latest_write(cluster):
    clients = [redis_client(node) for node in cluster]
    for number in range(90):
        writer, reader, value = clients[number % 3], clients[number // 3 % 3], b"%d" % number
        writer.set("k", value)
        assert reader.get("k") == value
        pipeline = reader.pipeline(transaction=False).get("k").strlen("k").set("k", "next").get("k")
        assert pipeline.execute() == [value, len(value), True, b"next"]
    for client in clients:
        client.close()


def test_only_the_reads_of_redis_clients_skip_the_round(cluster):
    leader = cluster.leader()

    def sent_bytes():
        with urllib.request.urlopen(f"{leader.etcd_url}/metrics") as response:
            lines = response.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith("etcd_network_peer_sent_bytes_total"))

    def needs_rounds(read):
        before = sent_bytes()
        for _ in range(READS):
            read()
        return sent_bytes() - before >= READS * HEARTBEAT_BYTES

    with redis_client(leader) as redis, binary_client(leader) as native:
        eventually(lambda: not needs_rounds(lambda: redis.get("k")))
        eventually(lambda: not needs_rounds(lambda: redis.pipeline(transaction=False).get("k").ttl("k").execute()))
        assert needs_rounds(lambda: native.get("k"))


def test_a_key_that_has_expired_for_a_read_has_expired_for_the_next_write(cluster):
    with redis_client(cluster.leader()) as client:
        for _ in range(20):     # the read races with the entry that deletes the key
            client.set("short", "v", px=20)
            eventually(lambda: client.get("short") is None, every_s=0)
            assert client.set("short", "w", nx=True, get=True) is None


def test_a_leader_that_was_paused_does_not_trust_its_lease(cluster):
    old, others = cluster.leader(), cluster.followers()
    with socket.create_connection((old.host, old.raft_port), 60) as connection:
        connection.sendall(b"SET k old\r\n")
        assert connection.recv(100) == b"+OK\r\n"
        with old.paused():
            with redis_client(cluster.leader(among=others)) as client:
                client.set("k", "new")
            connection.sendall(b"GET k\r\n")
        assert connection.recv(1000).startswith((b"$3\r\nnew", b"-"))
