"""Initialization, outages, backups and restores of shards."""

import json
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

import fastkv
from fastkv.chaos.local.ports import free_ports
from tests.cli.conftest import Fastkv
from tests.cli.in_process import run
from tests.framework.clients import PASSWORD, binary_client, messages, redis_client, subscribed
from tests.framework.cluster import eventually
from tests.framework.security import add_user
from tests.shards.deployment import HIGH, LOW, Deployment
from tests.shards.load import start_writers

pytestmark = pytest.mark.e2e


@pytest.mark.needs("etcdctl")
def test_a_cluster_in_use_becomes_the_first_shard_and_returns(deployment):
    used, empty = deployment.add("a"), deployment.add("b")
    (node,) = used
    (node.etcd_port,) = free_ports(1)
    used.start()
    empty.start()

    def etcdctl():
        return subprocess.getoutput(f"etcdctl --endpoints {node.etcd_url} get count --print-value-only")

    with redis_client(node) as client, binary_client(node) as kv, ThreadPoolExecutor() as pool:
        count = client.incr("count")
        assert "'a' has keys" in deployment.refusal("shard", "init", empty.endpoints, used.endpoints)
        assert deployment.status(empty)["b"]["state"] == "unsharded"
        with kv.lease(60):
            assert "has leases" in deployment.refusal("shard", "init", used.endpoints)
        initialized = pool.submit(deployment.run, "shard", "init", used.endpoints)
        while not initialized.done():
            assert client.incr("count") == (count := count + 1)
        assert initialized.result() == "shard a serves slots 0-16383\n"
        assert "needs one revision" in etcdctl()
        assert "shard split" in deployment.refusal("shard", "init", used.endpoints, empty.endpoints)
        deployment.run("shard", "init", "--undo", used.endpoints)
        assert (etcdctl(), client.mset({LOW: 1, HIGH: 1})) == (str(count), True)


@pytest.mark.long
def test_shards_need_only_a_user_with_the_permission_backup_on_the_first(tmp_path):
    with Deployment(tmp_path, secure=True, settings={"shards": {"user": "shards"}}) as deployment:
        a, b = deployment.add("a"), deployment.add("b")
        a.start()
        b.start()
        deployment.run("role", "set", "shards", "--right", "backup")
        add_user(a, "shards", "shards", password=PASSWORD)
        deployment.run("shard", "init", a.endpoints, b.endpoints)
        deployment.wait_until_serving(a, b)
        deployment.wait_until_serving(a, b, d := deployment.split(b, deployment.add("d")))
        with subscribed(redis_client(*d), "news") as subscriber, redis_client(*a) as publisher:
            publisher.publish("news", "hello")
            assert messages(subscriber, 1) == [b"hello"]


@pytest.mark.long
def test_a_shard_without_a_majority_stops_only_its_own_slots(deployment):
    a, b = deployment.start(a=1, b=3)
    assert "never merge" in deployment.refusal("shard", "init", "--undo", a.endpoints)
    survivor, *lost = b
    for node in lost:
        node.kill()
    a.close()
    a.start()       # it knows the other shard only from its log
    eventually(lambda: a.leader().metric("shards_unreachable"))
    assert (a.leader().request("GET", "/health")[0], deployment.status()["b"]["state"]) == (200, "unreachable")
    with deployment.redis() as client, deployment.client(timeout=1) as kv, redis_client(survivor) as stopped:
        assert (client.incr(LOW), kv.incr(LOW, timeout=60)) == (1, 2)
        with pytest.raises(fastkv.NotDone):
            kv.incr(HIGH)
        with pytest.raises(redis.BusyLoadingError):
            stopped.incr(HIGH)
        lost[0].start()
        assert kv.incr(HIGH, timeout=60) == 1


@pytest.mark.long
def test_one_shard_is_restored_from_before_its_split(deployment):
    (a,) = deployment.start(a=1)
    with deployment.client() as kv:
        kv.put_many({LOW: "old", HIGH: "old"})
        backup, d = deployment.save(a), deployment.split(a, deployment.add("d"))
        kv.put(HIGH, "new")
        a.close()
        node = (restored := deployment.restore(backup, deployment.add("a2"))).start()
        assert (node.get(LOW)[1]["code"], node.put(HIGH, "lost")[1]["code"]) == ("NO_SLOTS", "NO_SLOTS")
        assert "no listed cluster has slots 0-8191" in deployment.refusal("shard", "init", d.endpoints)
        deployment.run("shard", "init", restored.endpoints, d.endpoints)
        deployment.wait_until_serving(restored, d)
        assert eventually(lambda: kv.get(LOW, timeout=1), ignoring=fastkv.NotDone).text == "old"
        assert (kv.get(HIGH).text, node.health()["keys"]) == ("new", 1)


@pytest.mark.parametrize("where", ["here", "elsewhere"])
@pytest.mark.long
@pytest.mark.sample
def test_all_shards_are_restored_beside_the_running_ones(deployment, tmp_path, where):
    old, new = deployment.start(a=1, b=1), [deployment.add("a2"), deployment.add("b2")]
    with deployment.client() as kv:
        kv.put_many({LOW: "old", HIGH: "old"})
        deployment.run("shard", "backup", tmp_path / "backup")
        assert "not empty" in deployment.refusal("shard", "backup", tmp_path / "backup")
        kv.put(HIGH, "new")
    for cluster in new:
        deployment.callback(deployment.attempt, "cluster", "stop", "--data-dir", cluster.directory / "data")
    command = f"{shlex.quote(sys.executable)} -m fastkv"
    node = f"--config {tmp_path}/$SHARD/cluster.yaml --node-id $NODE"
    deploy = f"{command} snapshot restore - {node} $FLAGS && ({command} serve {node} >/dev/null 2>&1 &)"
    arguments = ["shard", "restore", tmp_path / "backup", *(cluster.config for cluster in new)]
    arguments += ["--deploy", deploy] if where == "elsewhere" else []
    for _ in range(2):
        subprocess.run([sys.executable, "-m", "fastkv", *arguments], check=True)
    for clusters, value in (new, "old"), (old, "new"):
        deployment.wait_until_serving(*clusters)
        assert deployment.run("get", HIGH, "--endpoints", clusters[0].endpoints).strip() == value


@pytest.mark.long
@pytest.mark.needs("node")
def test_all_nodes_restart_in_turn_without_a_failed_write(deployment):
    clusters = deployment.start(a=3, b=3)
    writers = start_writers(deployment)

    def restart():
        for cluster in clusters:
            for node in cluster:
                assert node.stop() == 0
                node.start()
                cluster.wait_until_ready()

    with deployment.client() as kv, ThreadPoolExecutor() as pool:
        count, restarted = 0, pool.submit(restart)
        while not restarted.done():
            assert kv.incr(LOW) == kv.incr(HIGH) == (count := count + 1)
        restarted.result()
        for writer in writers:
            writer.wait_for_writes()
            assert all(kv.get_many(writer.acknowledged))
    deployment.wait_until_serving(*clusters)
    assert not [node.log_path for cluster in clusters for node in cluster if "Traceback" in node.log_text()]


@pytest.mark.long
@pytest.mark.parametrize("flags", [["--nodes", "1", "--secure"], []])
def test_shards_on_one_machine(tmp_path, flags):
    local = Fastkv(tmp_path)
    for name in "http", "raft", "redis-cluster":
        flags = [*flags, f"--base-{name}-port", str(free_ports(9)[0])]
    try:
        for count in 1, 2:
            running = local.up("--shards", "3", "--detach", "--json", *flags)
            assert running.finish() == 0, running.text
            started = json.loads(running.text)
            access = started.get("environment") or {"FASTKV_ENDPOINTS": started["nodes"]["node-1"]["raft"]}
            assert [run("incr", key, env=access).output for key in "abc"] == [f"{count}\n"] * 3
            rows = json.loads(run("shard", "status", "--json", env=access).stdout)["shards"]
            assert [(row["keys"], row["problems"]) for row in rows] == [(1, [])] * 3
            assert run("cluster", "stop", "--data-dir", started["data_dir"]).exit_code == 0
    finally:
        local.close()
