"""The cluster port describes a single shard in Redis' formats, and the other ports stay standalone."""

import itertools
import random
import re
import socket
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from fastkv._core.redis.leader.growth import DiskState
from fastkv.api.redis.commands import cluster
from fastkv.api.redis.topology.master import REPORT_FIELD, Health, Master, MasterTracker, Report
from fastkv.chaos.local.ports import free_ports
from fastkv.config import HostPort
from fastkv.raft import Member, Membership
from tests.api.redis.client import Client
from tests.api.redis.real_redis import RealRedis, installed
from tests.api.redis.served import Served

NAMES = ("node-1", "node-2", "node-3")


@pytest.fixture
def served(serve) -> Served:
    return serve(server={"redis_cluster_port": free_ports(1)[0], "redis_cluster_advertise_address": "host-1:9001"})


@pytest.fixture
def client(served) -> Client:
    """Connect to the cluster port."""
    return served.connect("hello 3", port=served.service.config.server.redis_cluster_port)


@pytest.fixture
def view(served, monkeypatch):
    """Return a function that sets what node-1 knows of three nodes. Node i has the cluster port 9000 + i.

    The nodes name `master`, by default the leader.
    """
    status, epochs = served.service.status(), itertools.count(1)
    membership = Membership.of(Member(name, f"host-{name[-1]}:7", "") for name in NAMES)

    def set_view(leader: str, *, down=(), exhausted=(), without_port=(), master="") -> None:
        states = {name: DiskState.DISK_EXHAUSTED * (name in exhausted) for name in NAMES[1:]}
        peers = {name: SimpleNamespace(disk_state=state, applied_index=5) for name, state in states.items()}
        reports = {name: {"redis_cluster_port": 9000 + int(name[-1])} for name in NAMES if name not in without_port}
        name = master or leader
        chosen = Master(status.term + 1, next(epochs), name, HostPort(f"host-{name[-1]}", 7)) if name else None
        for report in reports.values():
            report[REPORT_FIELD] = Report(Health.SERVING, chosen, 0).encode()
        changed = replace(status, node_id="node-1", leader=leader, membership=membership, peers=peers, reports=reports)
        monkeypatch.setattr(served.service, "status", lambda: changed)
        monkeypatch.setattr(served.server.clients.masters, "_node", served.service)
        monkeypatch.setattr(served.service.peers, "is_responsive", lambda name: name not in down)

    return set_view


@pytest.mark.parametrize(
    ("leader", "state", "expected"),
    [
        ("node-2", {"master": "node-3"}, [3, 1, 2]),
        ("node-2", {"master": "node-3", "down": ["node-3"]}, [2, 1]),
        ("node-2", {}, [2, 1, 3]),
        ("node-2", {"down": ["node-2"]}, [1, 3]),
        ("", {"down": ["node-3"]}, [1, 2]),
        ("node-2", {"exhausted": ["node-2"]}, [1, 3]),
        ("node-3", {"without_port": ["node-3"]}, [1, 2]),
    ],
)
def test_the_primary_is_the_master_or_else_the_leader(client: Client, view, leader, state, expected) -> None:
    view(leader, **state)
    ((first, last, *nodes),) = client("cluster slots")
    assert (first, last) == (0, 16383)
    assert [node[:2] for node in nodes] == [[b"host-%d" % number, 9000 + number] for number in expected]
    assert client("hello")[b"role"] == (b"master" if expected[0] == 1 else b"replica")
    assert b"cluster_state:ok" in client("cluster info")


@pytest.mark.parametrize("first", ["ping", "watch other"])
def test_a_redirected_watch_fails_a_transaction_only_on_a_replica(client: Client, view, first: str) -> None:
    view("node-2")
    assert str(client("watch key")).startswith("MOVED")
    assert str([client(command) for command in ("multi", "incr n", "exec")][-1]).startswith("EXECABORT")
    assert str(client("watch key")).startswith("MOVED")
    view("node-1")
    assert [client(command) for command in (first, "multi", "incr n", "exec")][-1] == [1]


def test_a_redirected_watch_fails_a_transaction_on_a_node_without_a_primary(client: Client, view) -> None:
    view("node-2")
    assert str(client("watch key")).startswith("MOVED")
    view("", down=NAMES[1:])
    assert str([client(command) for command in ("multi", "incr n", "exec")][-1]).startswith("EXECABORT")


def test_a_starting_node_drops_the_held_write_of_a_client_that_has_given_up(served, monkeypatch) -> None:
    for name in "is_new", "is_starting":
        monkeypatch.setattr(MasterTracker, name, True)
    with socket.create_connection(("127.0.0.1", served.service.config.server.redis_cluster_port), 60) as stream:
        stream.sendall(b"INCR n\r\n")
        stream.shutdown(socket.SHUT_WR)
        assert stream.recv(1000).endswith(b"nothing was done\r\n")
    assert served.connect()("get n") is None


def test_a_node_that_is_cut_off_sends_clients_to_another(client: Client, view) -> None:
    view("", down=NAMES[1:])
    assert {str(client("cluster", name)) for name in ("slots", "shards", "nodes")} == {cluster.NO_PRIMARY}
    assert b"cluster_state:fail" in client("cluster info")


def test_a_node_that_is_down_is_listed_as_failed(client: Client, view) -> None:
    view("node-2", down=["node-3"])
    lines = [line.split() for line in client("cluster nodes").decode().splitlines()]
    assert [(line[1], line[2], line[7:]) for line in lines] == [
        ("host-2:9002@7", "master", ["connected", "0-16383"]),
        ("host-1:9001@7", "myself,slave", ["connected"]),
        ("host-3:9003@7", "slave,fail,noaddr", ["disconnected"]),
    ]
    assert [line[3] for line in lines] == ["-", lines[0][0], lines[0][0]]
    assert client("cluster myid").decode() == lines[1][0]
    assert [line.decode().split() for line in client("cluster", "replicas", lines[0][0])] == lines[1:]
    assert [node[b"health"] for node in client("cluster shards")[0][b"nodes"]] == [b"online", b"online", b"fail"]
    assert [client("cluster", "count-failure-reports", line[0]) for line in lines] == [0, 0, 1]


def test_a_change_of_the_cluster_is_refused_with_the_alternative(client: Client) -> None:
    assert "`fastkv member add`" in str(client("cluster meet host 7000"))
    assert "use `fastkv shard`" in str(client("cluster setslot 1 stable"))


def test_only_the_cluster_port_reports_cluster_mode(conn: Client, client: Client) -> None:
    for connection, mode, enabled in (conn, b"standalone", 0), (client, b"cluster", 1):
        assert connection("hello 3")[b"mode"] == mode
        assert {b"redis_mode:%b" % mode, b"cluster_enabled:%d" % enabled} <= set(connection("info").split())
    assert {str(conn(command)) for command in ("cluster slots", "cluster keyslot a", "asking")} == {cluster.DISABLED}
    assert {b"SLOTS", b"KEYSLOT key"} <= set(conn("cluster help"))


def test_readonly_leaves_reads_linearizable(client: Client) -> None:
    assert client("readonly") == b"OK"
    assert b" flags=N " in client("client info")


@installed
def test_replies_match_a_redis_that_has_all_slots(client: Client, tmp_path: Path) -> None:
    def masked(reply: bytes) -> bytes:
        """Hide what differs between any two servers: IDs, addresses, offsets and epochs."""
        reply = re.sub(rb"[0-9a-f]{40}", b"ID", reply)
        reply = re.sub(rb"\$\d+\r\nID \S+ (myself,master) - \d+ \d+ \d+", rb"\1", reply)
        return re.sub(rb"\$\d+\r\n(127.0.0.1|host-1)?\r\n(:\d+\r\n)?", b"ADDRESS", reply)

    client("hello 2")
    (bus_port,) = free_ports(1)
    options = ["--cluster-enabled", "yes", "--cluster-port", str(bus_port), "--bind", "127.0.0.1"]
    redis, rng = RealRedis(tmp_path, options=options), random.Random(1)
    try:
        redis(b"cluster", b"addslotsrange", b"0", b"16383")
        keys = [bytes(rng.choices(b"{}ab\xff", k=rng.randrange(8))) for _ in range(300)]
        commands = [[b"cluster", b"keyslot", key] for key in keys]
        commands += map(bytes.split, b"cluster slots|cluster nodes|cluster myid|cluster replicas x|asking".split(b"|"))
        commands += map(bytes.split, b"cluster|cluster odd|cluster keyslot|cluster slots 1".split(b"|"))
        commands += map(bytes.split, b"cluster myshardid|cluster links|cluster count-failure-reports x".split(b"|"))
        for number in b"0", b"-1", b"16384", b"x":
            commands += [[b"cluster", b"countkeysinslot", number], [b"cluster", b"getkeysinslot", number, b"1"]]
            commands += [[b"cluster", b"getkeysinslot", b"1", number]]
        for command in [*commands, [b"cluster", b"saveconfig"]]:
            assert masked(client.raw(*command)) == masked(redis(*command)), command
        field_name = re.compile(rb"(\w+):\w+\r\n")
        assert field_name.findall(client.raw("cluster info")) == field_name.findall(redis(b"cluster", b"info"))
    finally:
        redis.close()
