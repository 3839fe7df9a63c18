"""Once the voters' clocks are right, so are absolute times on every API, and pending TTLs keep their durations."""

import json
import time
from contextlib import closing

import pytest
import redis

from fastkv._core.codes import Kind, Opcode
from fastkv.codec.commands import encode_command
from fastkv.import_export.follow.deadlines import held, held_field
from fastkv.service.access.authentication import hash_token
from fastkv.storage.time_lag import read_lag
from fastkv.wire.transactions import ABSOLUTE_FLAG, TTL_FLAG
from tests.cli.in_process import run
from tests.e2e.backup_helpers import restored_cluster, save
from tests.faults.clocks import COMPILER, Clocks, compile_shim
from tests.framework.clients import binary_client, raw_client, redis_client
from tests.framework.cluster import Cluster, eventually
from tests.framework.security import change, secure_cluster
from tests.shards.deployment import HIGH, LOW, Deployment
from tests.storage.postgres.conftest import clean_server  # noqa: F401
from tests.storage.postgres.nodes import kill, restore_from, storage

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.long,
    pytest.mark.skipif(COMPILER is None, reason="there is no C compiler (cc): wrong clocks are NOT tested"),
]

HOUR_S = 3600
TTL_S = 2 * HOUR_S
SLACK_S = 900
"""Longer than any test, and much shorter than any error of a clock."""
SHIFTS_S = {"9 hours ahead": 9 * HOUR_S, "years ahead": 40_000 * HOUR_S, "1970": 600 - int(time.time())}


@pytest.fixture(scope="module")
def shim(tmp_path_factory):
    return compile_shim(tmp_path_factory.mktemp("shim"))


@pytest.fixture
def clocks(shim, tmp_path):
    """A wall clock that is nine hours ahead, for nodes to share."""
    with closing(Clocks(shim, tmp_path / "clocks")) as shared:
        shared.set_wall(9 * HOUR_S)
        yield shared


def in_ttl_s():
    return pytest.approx(time.time() + TTL_S, abs=SLACK_S)


def whole_ttl_s():
    return pytest.approx(TTL_S, abs=SLACK_S)


def wait_for_time(cluster, shift_s=0):
    """Wait until the cluster's time on each running node is that of the test, plus `shift_s`."""

    def agrees(node):
        return node.metric("cluster_time_seconds") == pytest.approx(time.time() + shift_s, abs=SLACK_S)

    cluster.leader()
    eventually(lambda: all(agrees(node) for node in cluster if node.running), within_s=120, what="the correction")


def set_ttls(node):
    """Give a key, a field and a lease a TTL."""
    with redis_client(node) as client, binary_client(node) as kv:
        client.set("pending", "v", ex=TTL_S)
        client.hset("hash", "field", "v")
        client.hexpire("hash", TTL_S, "field")
        kv.put("leased", "v", lease=kv.grant(TTL_S))


def check_ttls(node):
    with redis_client(node) as client, binary_client(node) as kv:
        assert client.ttl("pending") == whole_ttl_s()
        assert client.expiretime("pending") == in_ttl_s()
        assert client.httl("hash", "field") == [whole_ttl_s()]
        assert client.hexpiretime("hash", "field") == [in_ttl_s()]
        assert kv.get("pending").ttl == whole_ttl_s()
        assert kv.leases().leases[0].left_ms / 1000 == whole_ttl_s()
        assert client.set("absolute", "v", exat=int(time.time()) + TTL_S)
        assert client.ttl("absolute") == whole_ttl_s()


def boot_and_correct(cluster, clocks):
    """Start a cluster with a wrong clock, set TTLs, and correct the clock."""
    set_ttls(cluster.start(environment=clocks.environment))
    clocks.set_wall(0)
    wait_for_time(cluster)


def check_redis(node):
    at_s = int(time.time()) + TTL_S
    with redis_client(node) as client:
        command = client.execute_command
        assert client.time()[0] == pytest.approx(time.time(), abs=SLACK_S)
        assert client.eval("return redis.call('TIME')[1]", 0).startswith(str(at_s)[:3].encode())
        payload = client.dump("pending")
        for words in ("SET", "k", "v", "EXAT", at_s), ("GETEX", "k", "EXAT", at_s), ("EXPIREAT", "k", at_s):
            client.set("k", "v")
            assert command(*words)
            assert (client.expiretime("k"), client.ttl("k")) == (at_s, whole_ttl_s())
        client.restore("k", at_s * 1000, payload, replace=True, absttl=True)
        assert (client.expiretime("k"), client.ttl("k")) == (at_s, whole_ttl_s())
        assert client.expireat("k", int(time.time()) - SLACK_S)
        assert not client.exists("k")

        client.hset("h", "f", "v")
        assert client.hexpireat("h", at_s, "f") == [1]
        payload = client.dump("h")
        assert (at_s * 1000).to_bytes(8, "little") in payload
        client.restore("copy", 0, payload, replace=True)
        assert (client.hexpiretime("copy", "f"), client.httl("copy", "f")) == ([at_s], [whole_ttl_s()])

        entry_id = client.xadd("stream", {"f": "v"})
        assert int(entry_id.split(b"-")[0]) / 1000 == pytest.approx(time.time(), abs=SLACK_S)
        client.xgroup_create("stream", "group", "0")
        client.xreadgroup("group", "worker", {"stream": ">"})
        command("XCLAIM", "stream", "group", "worker", 0, entry_id, "TIME", (at_s - 2 * TTL_S) * 1000)
        (pending,) = client.xpending_range("stream", "group", "-", "+", 1)
        assert pending["time_since_delivered"] / 1000 == whole_ttl_s()


def check_binary_and_http(node):
    with binary_client(node) as kv, raw_client(node) as raw:
        before = kv.put("item", "1", ttl=TTL_S)
        with kv.watch("item", after=before, prev=True) as history, kv.watch("item", prev=True) as live:
            items = [kv.get_and_set("item", "2", ttl=TTL_S)]
            for event in next(history), next(live):
                items += [event.item, event.prev]
        items += [kv.get("item"), kv.get("item", consistency="stale"), kv.get("item", revision=before)]
        items += kv.scan(prefix="item")
        for writes in False, True:
            with kv.txn() as txn:
                read, scanned = txn.get("item"), txn.scan(prefix="item")
                replaced = txn.get_and_set("item", "3", ttl=TTL_S) if writes else read
            items += [read.result, *scanned.result, replaced.result]
        assert [item.ttl for item in items] == [whole_ttl_s()] * 15
        assert kv.leases().time_ms / 1000 == pytest.approx(time.time(), abs=SLACK_S)

        at_ms = int(time.time() + TTL_S) * 1000
        raw.ask(Opcode.PUT, encode_command(Kind.ENTRY_PUT, b"raw", b"v", lease=TTL_FLAG | ABSOLUTE_FLAG | at_ms))
        assert kv.get("raw").deadline_ms == at_ms
    assert node.get("raw")[1]["ttl"] == whole_ttl_s()
    assert node.request("GET", "/kv?prefix=raw")[1]["items"][0]["ttl"] == whole_ttl_s()
    assert node.request("GET", "/tree?prefix=raw")[1]["entries"][0]["ttl"] == whole_ttl_s()


@pytest.mark.parametrize(
    ("wrong", "nodes"), [pytest.param("9 hours ahead", 1, marks=pytest.mark.sample), *((each, 3) for each in SHIFTS_S)]
)
def test_a_boot_with_a_wrong_clock_leaves_no_wrong_time(tmp_path, clocks, wrong, nodes):
    clocks.set_wall(SHIFTS_S[wrong])
    with Cluster(tmp_path, nodes) as cluster:
        boot_and_correct(cluster, clocks)
        node = (cluster.followers() or [cluster.leader()])[0]
        check_ttls(node)
        check_redis(node)
        check_binary_and_http(node)
        assert node.metric("cluster_time_correction_seconds") == pytest.approx(-SHIFTS_S[wrong], abs=SLACK_S)
        assert any("correcting the cluster's time" in each.log_text() for each in cluster)
        cluster.wait_until_equal()
        cluster.close()
        check_ttls(cluster.start())


@pytest.mark.parametrize("wrong", SHIFTS_S)
def test_the_first_request_after_a_restart_with_the_right_clock_has_the_right_time(tmp_path, clocks, wrong):
    clocks.set_wall(SHIFTS_S[wrong])
    with Cluster(tmp_path) as cluster:
        set_ttls(cluster.start(environment=clocks.environment))
        cluster.close()
        for node in cluster:
            node.start()
        eventually(node.listens, within_s=120)
        with redis_client(node) as client:

            def attempt():
                try:
                    return client.set("first", "v", exat=int(time.time()) + TTL_S)
                except redis.RedisError:        # there is no leader yet
                    return False

            eventually(attempt, within_s=120)
            assert client.ttl("first") == whole_ttl_s()
        check_ttls(cluster.leader())


def test_downtime_still_counts_after_a_correction(tmp_path, clocks):
    with Cluster(tmp_path) as cluster:
        boot_and_correct(cluster, clocks)
        eventually(lambda: all((read_lag(node.data_path) or 0) < 0 for node in cluster))
        for node in cluster:
            assert node.stop() == 0
        clocks.set_wall(HOUR_S)
        with redis_client(cluster.start(environment=clocks.environment)) as client:
            assert client.ttl("pending") == pytest.approx(TTL_S - HOUR_S, abs=SLACK_S)


def test_a_minority_s_clock_is_reported_and_not_followed(tmp_path, clocks):
    clocks.set_wall(0)
    with Cluster(tmp_path) as cluster:
        odd, other, third = cluster
        odd.environment |= clocks.environment
        set_ttls(cluster.start())
        cluster.transfer_leadership(odd)
        third.kill()
        for shift_s, text in (9 * HOUR_S, "ahead of"), (-9 * HOUR_S, "behind"):
            clocks.set_wall(shift_s)
            eventually(lambda text=text: f"s {text} the cluster's time" in odd.problems(), what="the problem")
            assert odd.health()["clock_skew_ms"] / 1000 == pytest.approx(shift_s, abs=SLACK_S)
            assert odd.metric("clock_skew_seconds") == pytest.approx(shift_s, abs=SLACK_S)
            assert "clock" not in other.problems()
        with binary_client(odd) as kv:
            kv.put("timer", "v", ttl=2)
            eventually(lambda: not kv.get("timer"), within_s=120, what="longer than the delay of a correction")
        check_ttls(other)
        done = run("export", "--format", "rdb", str(tmp_path / "dump.rdb"), "--endpoints", odd.endpoint)
        assert done.exit_code == 0, done.output
        with redis_client(other) as client:
            assert client.pexpiretime("pending").to_bytes(8, "little") in (tmp_path / "dump.rdb").read_bytes()


def test_tokens_expire_by_the_corrected_time(tmp_path, clocks):
    with secure_cluster(tmp_path, 1, tls=False) as cluster:
        node = cluster.start(environment=clocks.environment)
        clocks.set_wall(0)
        wait_for_time(cluster)
        for name, left_s in ("valid", TTL_S), ("expired", -SLACK_S):
            ends_ms = int(time.time() + left_s) * 1000
            change(cluster, set="token", name=name, user="admin", sha256=hash_token("secret"), ends_ms=ends_ms)
        assert node.request("GET", "/kv/k", headers={"Authorization": "Bearer valid.secret"})[0] == 404
        assert node.request("GET", "/kv/k", headers={"Authorization": "Bearer expired.secret"})[0] == 401


def test_backups_exports_and_imports_have_the_corrected_time(tmp_path, clocks):
    with Cluster(tmp_path / "old", 1) as old:
        boot_and_correct(old, clocks)
        save(tmp_path / "backup", old.endpoints)
        for form in "json", "rdb":
            done = run("export", "--format", form, "", str(tmp_path / f"dump.{form}"), "--endpoints", old.endpoints)
            assert done.exit_code == 0, done.output
        lines = [json.loads(line) for line in (tmp_path / "dump.json").read_text().splitlines()]
        assert [line["ttl"] for line in lines if line.get("key") in ("pending", "leased")] == [whole_ttl_s()] * 2
        with redis_client(old.leader()) as client:
            for form in "json", "rdb":
                client.flushall()
                done = run("import", str(tmp_path / f"dump.{form}"), "--endpoints", old.endpoints)
                assert done.exit_code == 0, done.output
                assert (client.ttl("pending"), client.httl("hash", "field")) == (whole_ttl_s(), [whole_ttl_s()])
    with restored_cluster(tmp_path / "backup", tmp_path / "new")[0] as new:
        check_ttls(new.start())


def test_a_correction_does_not_move_the_deadlines_that_an_import_holds(tmp_path, clocks):
    at_ms = int(time.time() + TTL_S) * 1000
    with Cluster(tmp_path, 1) as cluster, redis_client(cluster.start(environment=clocks.environment)) as client:
        client.hset("h", "f", "v")
        client.pexpireat("h", int(held(at_ms)))
        client.hpexpireat("h", int(held_field(at_ms)), "f")
        clocks.set_wall(0)
        wait_for_time(cluster)
        assert (client.pexpiretime("h"), client.hpexpiretime("h", "f")) == (int(held(at_ms)), [int(held_field(at_ms))])


@pytest.mark.usefixtures("clean_server")
@pytest.mark.parametrize("wrong", ["9 hours ahead", "1970"])
def test_the_mirror_shows_the_corrected_time_and_can_be_restored(tmp_path, clocks, server, wrong):
    def shows(shift_s):
        if server.ask("SELECT to_regclass('node_1.all_kv')") == [(None,)]:
            return False
        rows = server.ask("SELECT extract(epoch FROM ends_at)::float FROM node_1.all_kv WHERE ends_at IS NOT NULL")
        return [ends_s - shift_s for (ends_s,) in rows] == [in_ttl_s()] * expiring

    clocks.set_wall(SHIFTS_S[wrong])
    with Cluster(tmp_path / "old", 1, extra=storage(server)) as old:
        node = old.start(environment=clocks.environment)
        set_ttls(node)
        expiring = 1
        eventually(lambda: shows(SHIFTS_S[wrong]), within_s=120, what="the wrong time")
        clocks.set_wall(0)
        wait_for_time(old)
        check_ttls(node)
        expiring = 2
        eventually(lambda: shows(0), within_s=120, what="the corrected time")
        kill(server, node)
    with Cluster(tmp_path / "new", 1, extra=storage(server)) as new:
        status, result = restore_from("node_1", new, "node-1")
        assert status == 0, result
        check_ttls(new.start())


def test_a_split_keeps_the_correction_and_shards_with_different_ones_agree(tmp_path, clocks):
    with Deployment(tmp_path) as deployment:
        corrected, plain, standby = map(deployment.add, "abc")
        corrected.start(environment=clocks.environment)
        clocks.set_wall(0)
        wait_for_time(corrected)
        plain.start()
        deployment.run("shard", "init", corrected.endpoints, plain.endpoints)
        deployment.wait_until_serving(corrected, plain)
        with deployment.client() as kv:
            for tag in LOW, "{c}", HIGH:
                kv.put(tag, "v", ttl=TTL_S)
        deployment.split(corrected, standby)
        deployment.wait_until_serving(corrected, plain, standby)
        for cluster in corrected, plain, standby:
            items = cluster.leader().request("GET", "/kv?all_shards=true")[1]["items"]
            assert [item["ttl"] for item in items] == [whole_ttl_s()] * 3
