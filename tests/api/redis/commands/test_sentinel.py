"""Every node tells clients where to find it, as Redis' sentinels tell of masters."""

import time
from dataclasses import replace

import pytest

from fastkv.api.redis.commands import sentinel
from fastkv.api.redis.session import Session
from fastkv.api.redis.topology.failover import FailoverMonitor
from tests.api.redis.client import Client


@pytest.fixture
def served(serve):
    return serve()      # these tests change what it knows of the master


@pytest.fixture
def conn(served):
    return served.connect("hello 3")


def test_a_single_node_names_itself_under_the_name_of_its_cluster(served, conn):
    name = served.service.config.cluster.name
    host, port = conn("sentinel", "get-master-addr-by-name", name)
    (master,) = conn("sentinel masters")
    assert master == conn("sentinel", "master", name)
    assert (master[b"name"], master[b"ip"], master[b"port"]) == (name.encode(), host, port)
    assert master[b"flags"] == b"master"
    assert conn("sentinel", "replicas", name) == []


def test_another_name_is_not_known(conn: Client) -> None:
    assert conn("sentinel get-master-addr-by-name mymaster") is None
    assert str(conn("sentinel sentinels mymaster")) == "ERR No such master with that name"


def test_a_node_without_a_leader_names_no_master(served, conn, monkeypatch):
    status = replace(served.node.call(served.service.status), leader="")
    monkeypatch.setattr(served.service, "status", lambda: status)
    monkeypatch.setattr(served.server.clients.masters, "_node", served.service)
    monkeypatch.setattr(sentinel, "ELECTION_WAIT_S", 0)
    assert conn("sentinel masters")[0][b"flags"] == b"s_down,master,disconnected"
    for command in ("master", "get-master-addr-by-name"):
        assert str(conn("sentinel", command, served.service.config.cluster.name)) == sentinel.NO_MASTER


def test_a_failover_needs_a_replica(served, conn):
    assert str(conn("sentinel", "failover", served.service.config.cluster.name)).startswith("NOGOODSLAVE")


@pytest.mark.parametrize(("is_full", "role"), [(False, b"master"), (True, b"slave")])
def test_stackexchange_redis_is_kept_off_a_full_replica(served, conn, monkeypatch, is_full, role):
    own = served.node.call(served.server.clients.masters.update)
    seen = own._replace(master=own.master._replace(node_id="other"), status=replace(own.status, disk_exhausted=is_full))
    monkeypatch.setattr(served.server.clients.masters, "update", lambda: seen)
    conn("config get replica-read-only")
    assert conn("role")[0] == role


def test_only_a_long_outage_closes_connections(served, conn):
    stale, listener = served.connect(), served.connect()
    stale("readonly")
    listener("subscribe +switch-master")
    conn("config get slave-read-only")
    served.node.call(served.server.failover.stop)
    closed: list[Session] = []
    monitor = FailoverMonitor(served.server.clients, closed.append)
    healthy, now = served.node.call(served.server.clients.masters.update), time.monotonic()
    cut_off = healthy._replace(status=replace(healthy.status, leader=""), is_current=False)
    for topology, elapsed_s in ((cut_off, 0), (cut_off, 2), (healthy, 3), (cut_off, 4), (cut_off, 6)):
        monitor.check(topology, now + elapsed_s)
    assert closed == []
    monitor.check(cut_off, now + 8)
    assert closed == [served.session(conn), served.session(listener)]
    assert [conn("role")[0], stale("role")[0]] == [b"slave", b"master"]
    monitor.check(healthy, now + 9)
    assert closed[2:] == [served.session(conn)], "it would not notice that the node is a master again"


def test_a_pause_of_the_node_does_not_use_up_the_grace(served, conn):
    conn("ping")
    served.node.call(served.server.failover.stop)
    closed: list[Session] = []
    monitor = FailoverMonitor(served.server.clients, closed.append)
    healthy, now = served.node.call(served.server.clients.masters.update), time.monotonic()
    cut_off = healthy._replace(status=replace(healthy.status, leader=""), is_current=False)
    for elapsed_s in (0, 10, 12):
        monitor.check(cut_off, now + elapsed_s)
    assert closed == []
    monitor.check(cut_off, now + 14)
    assert closed == [served.session(conn)]
