"""The real etcdctl against three nodes, whose leader is killed during the run."""

import contextlib

import pytest

from fastkv.api.etcd.schema import pb
from fastkv.testing import TemporaryCluster
from tests.api.etcd.client import TIMEOUT_S, EtcdClient
from tests.api.etcd.etcdctl import Etcdctl

pytestmark = [pytest.mark.e2e, pytest.mark.needs("etcdctl")]


def check_keys(etcdctl, prefix):
    a, b, c = (f"{prefix}{name}" for name in "abc")
    revision = etcdctl.json(f"put {b} 1")["header"]["revision"]
    assert etcdctl(f"put {c} 2") == etcdctl(f"put {a} 3") == ["OK"]
    assert etcdctl(f"put --prev-kv {b} 4") == ["OK", b, "1"]
    assert etcdctl(f"get --prefix {prefix}") == [a, "3", b, "4", c, "2"]
    assert etcdctl(f"get --prefix --keys-only --sort-by=MODIFY --order=DESCEND {prefix}") == [b, a, c]
    page = etcdctl.json(f"get --prefix --limit=2 {prefix}")
    assert (len(page["kvs"]), page["count"], page["more"]) == (2, 3, True)
    assert etcdctl(f"get --prefix --rev={revision} {prefix}") == [b, "1"]

    txn = f'value("{a}") = "3"\n\nput {a} 5\n\nget {a}\n\n'
    assert etcdctl("txn", txn) == ["SUCCESS", "OK"]
    assert etcdctl("txn", txn) == ["FAILURE", a, "5"]
    assert etcdctl(f"del --prev-kv {a}") == ["1", a, "5"]
    assert etcdctl(f"del --prefix {prefix}") == ["2"]
    return revision


def check_members(etcdctl, cluster, running):
    members = etcdctl.json("member list")["members"]
    assert {each["name"]: each["clientURLs"] for each in members} == {n.name: [n.etcd_url] for n in cluster.nodes}
    statuses = {each["Endpoint"]: each["Status"] for each in etcdctl.json("endpoint status")}
    assert statuses.keys() == {node.etcd_url for node in running}
    assert {status["header"]["member_id"] for status in statuses.values()} <= {each["ID"] for each in members}
    assert {status["leader"] for status in statuses.values()} <= {each["ID"] for each in members}
    health = etcdctl.run("endpoint health")
    assert (health.stdout + health.stderr).count("is healthy") == len(running), health.stderr


def test_every_command_works_across_the_loss_of_the_leader():
    settings = {"raft": {"election_timeout_ms": 1000}}
    with TemporaryCluster(3, etcd=True, settings=settings) as cluster, contextlib.ExitStack() as cleanup:
        etcdctl = Etcdctl(cluster.nodes, cleanup)
        first_revision = check_keys(etcdctl, "before/")
        check_members(etcdctl, cluster, cluster.nodes)

        lease = etcdctl("lease grant 15")[1]
        etcdctl(f"put --lease={lease} leased 1")
        keep_alive = etcdctl.start(f"lease keep-alive {lease}")
        assert keep_alive.lines(1) == [f"lease {lease} keepalived with TTL(15)"]
        revision = etcdctl.json("put watched/a 1")["header"]["revision"]
        watch = etcdctl.start(f"watch --prefix --rev={revision} watched/")
        assert watch.lines(3) == ["PUT", "watched/a", "1"]
        holder = etcdctl.start("lock mutex")
        (held,) = holder.lines(1)
        waiter = etcdctl.start("lock mutex")
        president = etcdctl.start("elect office first")
        assert president.lines(2)[1] == "first"
        observer = etcdctl.start("elect --listen office")
        assert observer.lines(2)[1] == "first"
        rival = etcdctl.start("elect office second")
        etcdctl.wait_for_keys("mutex/", 2)
        etcdctl.wait_for_keys("office/", 2)

        killed = cluster.kill_leader()
        cluster.leader()
        survivors = [node for node in cluster.nodes if node != killed]

        last_revision = check_keys(etcdctl, "after/")
        check_members(Etcdctl(survivors, cleanup), cluster, survivors)
        etcdctl("del watched/a")
        assert watch.lines(3) == ["DELETE", "watched/a", ""]
        president.interrupt()
        assert rival.lines(2)[1] == observer.lines(2)[1] == "second"

        assert etcdctl("get --prefix --keys-only --sort-by=CREATE --limit=1 mutex/") == [held]
        with EtcdClient(survivors[0].etcd_url) as client:       # the Lock service shares etcdctl's queue
            last = client.stub("Lock/Lock").future(pb.LockRequest(name=b"mutex"), timeout=TIMEOUT_S)
            etcdctl.wait_for_keys("mutex/", 3)
            holder.interrupt()
            assert waiter.lines(1) != [held]
            assert not last.done()
            waiter.interrupt()
            assert etcdctl("get --prefix --keys-only mutex/") == [last.result().key.decode()]

        assert keep_alive.lines(1) == [f"lease {lease} keepalived with TTL(15)"]
        assert etcdctl(f"lease timetolive --keys {lease}")[-1] == "keys([leased])"
        assert lease in etcdctl("lease list")
        assert etcdctl(f"lease revoke {lease}") == ["lease", lease, "revoked"]
        assert etcdctl("get leased") == []
        assert etcdctl(f"lease timetolive {lease}") == ["lease", lease, "already", "expired"]

        assert etcdctl(f"compaction {last_revision}") == ["compacted", "revision", str(last_revision)]
        assert "required revision has been compacted" in etcdctl.error(f"get --rev={first_revision} before/b")
        assert etcdctl(f"get --rev={last_revision} after/b") == ["after/b", "1"]
