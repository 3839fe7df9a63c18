"""A forced promotion, and the return of the old site."""

import time
from datetime import datetime

import grpc
import psycopg
import pytest
import redis

import fastkv
from fastkv.chaos.injection.proxy import BLOCKED
from tests.api.etcd.client import etcd_client
from tests.cli.in_process import run
from tests.framework.clients import binary_client, cli_environment, redis_client
from tests.framework.cluster import Cluster, eventually
from tests.framework.security import add_user
from tests.sites.two_sites import ELECTIONS, TwoSites, is_superseded, kill, replicate, start, two_sites
from tests.storage.postgres.server import PASSWORD

pytestmark = pytest.mark.e2e


def keys(node):
    with binary_client(node) as kv:
        return {item.key.decode() for item in kv.scan()}


def test_a_site_that_is_cut_off_is_superseded_and_its_writes_are_saved(tmp_path):
    with two_sites(tmp_path, etcd=True) as sites, binary_client(sites.a[0]) as old, binary_client(sites.b[0]) as new:
        kept = old.put("kept", "1")
        old.put("deleted", "1")
        replicate(*sites.b)
        assert "is reachable" in sites.refusal(sites.b, "site", "promote", "b", "--yes")
        assert "is active" in sites.refusal(sites.a, "site", "rejoin", "a", "--timeout", 5)
        with sites.cut():
            with redis_client(sites.a[1]) as client:
                client.rpush("list", "x", "y")
                client.set("expiring", "z", ex=3600)
            acknowledged_at = time.time()
            old.delete("deleted")
            assert "--yes" in sites.refusal(sites.b, "site", "promote", "b")
            (promoted,) = sites.promote("b")["clusters"]
            assert datetime.fromisoformat(promoted["lost_from"]).timestamp() <= acknowledged_at
            assert sites.promote("b")["clusters"][0]["lost_from"] is None

            lost, lost_lease = old.put("kept", "2"), old.grant(600)      # both sites serve
            assert new.put("new", "1") > lost
            assert new.grant(600) > lost_lease
            assert new.get("kept").value == b"1"
            for revision in kept, lost:
                with pytest.raises(fastkv.Compacted):
                    next(new.watch(prefix="", after=revision))
                with etcd_client(sites.b[2]) as etcd, pytest.raises(grpc.RpcError, match="compacted"):
                    etcd.call("KV/Range", key=b"kept", revision=revision)
            replicate(*sites.a)

        for _ in range(2):
            eventually(lambda: all(map(is_superseded, sites.a)), what="the first contact")
            for node in sites.a:
                assert node.get("kept", "?consistency=stale")[0] == node.put("refused", "")[0] == 503
                assert "promoted without this node" in node.problems()
                assert node.metric("site_superseded") == 1
            sites.cluster.network.set_between(sites.b, sites.a, BLOCKED)
            kill(sites.a)
            start(sites.a)
        sites.set_link()

        assert sites.rejoin("a") | {"cluster": ""} == {
            "cluster": "", "emptied": ["node-1", "node-2", "node-3"], "file": str(tmp_path / "lost.rdb"), "keys": 3,
            "missing": [], "files": [str(tmp_path / "lost.rdb")], "deletions": 1, "differences": [],
            "report": str(tmp_path / "lost.rdb.discarded.jsonl"),
        }  # fmt: skip
        assert keys(sites.a[0]) == {"kept", "deleted", "new"}
        sites.run(sites.b, "import", tmp_path / "lost.rdb")
        sites.switch("a")
        with redis_client(sites.a[0]) as client:
            assert (client.get("kept"), client.lrange("list", 0, -1)) == (b"2", [b"x", b"y"])
            assert client.ttl("expiring") > 3000
        sites.cluster.wait_until_equal()


@pytest.mark.long
def test_the_most_advanced_log_continues_and_a_site_without_own_writes_returns_by_itself(tmp_path):
    with two_sites(tmp_path, secure=True) as sites:
        add_user(sites.cluster, "reader", read=["*"])
        sites.a[0].put("older", "")
        replicate(*sites.b)
        kill(sites.b[:2])
        sites.a[0].put("newest", "")
        replicate(sites.b[2])
        kill([*sites.a, sites.b[2]])
        start(sites.b[2:])
        assert "lacks a majority" in sites.refusal(sites.b, "site", "promote", "b", "--yes")
        start(sites.b[:2])
        denied = run("site", "promote", "b", "--yes", env=cli_environment(sites.b[2], "reader"))
        assert (denied.exit_code != 0, "permission" in denied.stderr) == (True, True), denied.stderr
        (promoted,) = sites.promote("b")["clusters"]
        assert (promoted["node"], promoted["revision"]) == ("node-6", 2)
        assert keys(sites.b[0]) == {"older", "newest"}
        start(sites.a)
        assert sites.rejoin("a").get("keys", 0) == 0
        assert keys(sites.a[0]) == {"older", "newest"}


def test_redis_caches_are_flushed_and_watches_end(tmp_path):
    with two_sites(tmp_path, 1) as sites, binary_client(sites.b[0]) as kv, kv.watch(prefix="") as changes:
        tracking = redis.Connection(port=sites.b[0].raft_port, protocol=3, socket_timeout=60)
        for command in ("CLIENT", "TRACKING", "ON"), ("GET", "key"):
            tracking.send_command(*command)
            tracking.read_response()
        kill(sites.a)
        sites.promote("b")
        assert tracking._sock.recv(100).startswith(b">2\r\n$10\r\ninvalidate\r\n_\r\n")
        tracking.disconnect()
        with pytest.raises(fastkv.Compacted):
            next(changes)


@pytest.mark.long
def test_the_mirror_and_the_archive_follow_the_promoted_site(tmp_path, server):
    def mirrored(node):
        return {key for (key,) in server.ask(f"SELECT key FROM site_{node.site}.kv")}

    settings = {
        "storage": {"engine": "postgres", "postgres": {"host": "127.0.0.1", "port": server.port}},
        "backup": {"archive_dir": str(tmp_path / "archive")}, "raft": ELECTIONS,
    }  # fmt: skip
    with Cluster(tmp_path / "cluster", 2, sites="ab", proxied=True, settings=settings) as cluster:
        for node in cluster:
            node.environment |= {"KV_DB_PASSWORD": PASSWORD, "KV_DB_SCHEMA": f"site_{node.site}"}
        cluster.start()
        sites = TwoSites(cluster)
        sites.a[0].put("kept", "")
        sites.run(sites.b, "snapshot", "save", tmp_path / "backup")
        with sites.cut():
            sites.a[0].put("lost", "")
            sites.promote("b")
            sites.b[0].put("new", "")
        assert sites.rejoin("a")["keys"] == 1
        for node in sites.cluster:
            eventually(lambda node=node: mirrored(node) == {"kept", "new"}, ignoring=psycopg.Error)
        assert [node.stop() for node in sites.cluster] == [0, 0]
    with Cluster(tmp_path / "restored", 1) as restored:
        result = run(
            "snapshot", "restore", str(tmp_path / "backup"), "--config", str(restored.config),
            "--archive", str(tmp_path / "archive"),
        )  # fmt: skip
        assert result.exit_code == 0, result.output
        assert keys(restored.start()) == {"kept", "new"}
