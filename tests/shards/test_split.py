"""What a split means for each feature, and the ways out of each failure."""

import os
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

import fastkv
from fastkv.chaos.local.ports import HOST
from fastkv.cli.local_cluster.postgres import postgres_settings
from tests.e2e.capacity import MIB, mounted
from tests.framework.clients import TIMEOUT_S, binary_client, redis_client, subscribed
from tests.framework.cluster import eventually
from tests.shards.deployment import HIGH, LOW, Deployment, cluster_port_client, release

pytestmark = pytest.mark.e2e


@pytest.mark.long
def test_waiting_clients_follow_their_keys(tmp_path):
    with Deployment(tmp_path, secure=True) as deployment, ThreadPoolExecutor() as pool:
        (source,), enter = deployment.start(a=3), deployment.enter_context
        node, client, kv = source.followers()[0], enter(deployment.redis()), enter(deployment.client())
        kv.put_many({f"page:{number}": "" for number in range(20_000)})
        standby = deployment.begin(source, deployment.add("d"))
        standby.start()

        once = ("PUT", f"/kv/{HIGH}once", b"1", {"Idempotency-Key": "1"})
        stored, changes, scan = node.request(*once), enter(kv.watch(HIGH)), iter(kv.scan(prefix="page:"))
        next(scan)
        kv.put(HIGH, "before")
        pops = [pool.submit(client.blpop, f"{tag}list", TIMEOUT_S) for tag in (LOW, HIGH)]
        channel = enter(subscribed(cluster_port_client(node), HIGH, kind="ssubscribe"))
        watching = enter(enter(redis_client(node)).pipeline())
        watching.watch(HIGH)
        caching = enter(redis_client(node, protocol=3, single_connection_client=True))
        caching.client_tracking_on()
        caching.get(HIGH)
        eventually(lambda: sum(each["blocked_clients"] for each in client.info(target_nodes="all").values()) == 2)
        deployment.finish(standby)

        assert [client.rpush(f"{tag}list", "job") for tag in (LOW, HIGH)] == [1, 1]
        assert [pop.result()[1] for pop in pops] == [b"job", b"job"]
        assert channel.get_message(timeout=TIMEOUT_S)["type"] == "sunsubscribe"
        assert caching.connection._sock.recv(100) == b">2\r\n$10\r\ninvalidate\r\n_\r\n"
        watching.multi()
        kv.put(HIGH, "after")
        with pytest.raises(redis.WatchError):
            watching.set(HIGH, "lost").execute()
        assert [next(changes).text for _ in range(2)] == ["before", "after"]
        assert node.request(*once) == standby.leader().request(*once) == stored
        with pytest.raises(fastkv.CursorExpired):
            list(scan)
        assert len(list(kv.scan(prefix="page:"))) == 20_000


def store_bytes(node):
    return sum(file.stat().st_blocks * 512 for file in node.data_path.rglob("*.mdb"))


@pytest.mark.long
def test_both_sides_keep_all_kinds_of_data_and_return_the_space(deployment):
    (source,) = deployment.start(a=1)
    with redis_client(*source, db=3) as client:
        for number in range(400):
            client.rpush(f"list:{number}", *(os.urandom(1000) for _ in range(100)))
        standby = deployment.begin(source, deployment.add("d"))
        before = store_bytes(*source)
        deployment.run("quota", "set", "--db", 3, "1GiB")
        client.function_load("#!lua name=lib\nredis.register_function('one', function() return 1 end)")
        for tag in LOW, HIGH:
            client.xadd(f"{tag}stream", {"n": 1})
            client.xgroup_create(f"{tag}stream", "group", 0)
            client.xreadgroup("group", "worker", {f"{tag}stream": ">"})
            client.hset(tag, mapping={"brief": 1, "lasting": 1})
            client.hexpire(tag, 4, "brief")
            client.expireat(tag, 4_000_000_000)
            client.json().set(f"{tag}document", "$", {"b": 1.0, "a": [tag]})
    standby.start()
    deployment.finish(standby)
    deployment.wait_until_serving(source, standby)
    for (node,) in source, standby:
        eventually(lambda node=node: store_bytes(node) < 0.65 * before, ignoring=FileNotFoundError, what="free space")
    for cluster in source, standby:
        cluster.close()
        cluster.start()
    deployment.wait_until_serving(source, standby)
    for (node,), tag in (source, LOW), (standby, HIGH):
        with cluster_port_client(node, db=3) as client:
            eventually(lambda tag=tag: client.hkeys(tag) == [b"lasting"])
            assert (client.expiretime(tag), client.xpending(f"{tag}stream", "group")["pending"]) == (4_000_000_000, 1)
            assert (client.fcall("one", 0), client.dbsize()) == (1, 203)
            assert client.json().get(f"{tag}document") == {"b": 1.0, "a": [tag]}
        assert "1.0 GiB" in deployment.run("quota", "list", "--endpoints", node.endpoint)


@pytest.mark.long
def test_the_largest_value_long_requests_and_eviction_are_replayed(deployment):
    (source,), value = deployment.start(a=1), os.urandom(64 * MIB)
    standby = deployment.begin(source, deployment.add("d", 3))
    deployment.run("quota", "set", "--db", 1, "1MiB", "--policy", "allkeys-lru")
    with redis_client(*source, db=1) as cache, deployment.redis() as client, deployment.client() as kv:
        kv.put(f"{HIGH}native", value)
        client.set(HIGH, value)
        client.eval("for i = 1, 150000 do redis.call('set', KEYS[1] .. i, i) end", 1, f"{HIGH}many")
        assert kv.delete_prefix(f"{HIGH}many") == 150_000
        assert all(cache.set(number, bytes(4000)) for number in range(2000))
        standby.start()
        deployment.finish(standby)
        deployment.wait_until_serving(source, standby)
        assert (client.get(HIGH) == value, kv.get(f"{HIGH}native").value == value) == (True, True)
        assert 50 < standby.wait_until_equal()["keys"] < 300


@pytest.mark.long
def test_a_pop_that_was_never_delivered_is_recovered_on_the_new_shard(tmp_path):
    with Deployment(tmp_path) as deployment:
        (source,), job = deployment.start(a=1), bytes(12 * MIB)     # more than the sockets buffer
        with deployment.redis() as client, socket.create_connection((HOST, deployment.seed.raft_port)) as stuck:
            client.rpush(HIGH, job)
            stuck.sendall(f"BLPOP {HIGH} 0\r\n".encode())
            eventually(lambda: not client.llen(HIGH))
            deployment.wait_until_serving(source, deployment.split(source, deployment.add("d")))
            stuck.close()
            assert len(client.blpop(HIGH, TIMEOUT_S // 2)[1]) == len(job)
        assert source.leader().health()["keys"] == 0


def test_a_split_is_cancelled_before_the_release(deployment):
    (source,), standby = deployment.start(a=1), deployment.add("d")
    restore = ["snapshot", "restore", deployment.save(source), "--standby", "--config", standby.config]
    assert "after `fastkv shard split begin`" in deployment.refusal(*restore, "--node-id", "node-1")
    for slots, reason in ("0-16383", "some but not all"), ("9-1", "invalid slots '9-1'"):
        assert reason in deployment.refusal("shard", "split", "begin", "--yes", "--slots", slots)
    deployment.begin(source, standby).start()
    for row in deployment.status(source, standby).values():
        assert "split finish" in row["advice"]
        assert "split cancel --shard a" in row["advice"]
    for _ in range(2):
        assert deployment.run("shard", "split", "cancel") == "shard a serves slots 0-16383\n"
    eventually(lambda: "delete their data" in standby.leader().problems())
    assert "has cancelled the split" in deployment.refusal("shard", "split", "finish", standby.endpoints)


@pytest.mark.parametrize("way", ["forward", "back", "forced"])
@pytest.mark.long
@pytest.mark.sample
def test_released_slots_wait_for_a_standby_that_is_cut_off(deployment, way):
    (source,), standby = deployment.start(a=1), deployment.add("d")
    deployment.begin(source, standby).password_file.unlink()
    standby.start()
    deployment.run("put", HIGH, "1")
    release(source, standby)
    with deployment.client(timeout=1) as kv, pytest.raises(fastkv.FastKVError):
        kv.get(HIGH)
    deployment.run("put", LOW, "1")
    rows = deployment.status()
    assert "has released 8192-16383" in rows["a"]["advice"]
    assert "shards.password_file" in rows["d"]["problems"][0]
    assert source.leader().metric("shard_split_stalled") == 1
    if way == "forced":
        standby.close()
        assert "--force" in deployment.refusal("shard", "split", "cancel", "--wait", 0.1, "--timeout", 1)
        deployment.run("shard", "split", "cancel", "--force", "--timeout", 1)
    elif way == "back":
        deployment.run("shard", "split", "cancel")
        assert deployment.status(standby)["d"]["state"] == "cancelled"
    standby.password_file.touch()
    deployment.wait_until_serving(source, *[standby] * (way == "forward"))
    assert deployment.run("incr", HIGH) == "2\n"


@pytest.mark.long
def test_a_third_shard_learns_of_splits_that_it_has_missed(deployment):
    a, b = deployment.start(a=1, b=1)
    with deployment.client() as kv:
        kv.put_many({str(number): "" for number in range(1000)})
        b.close()
        d = deployment.split(a, deployment.add("d"))
        eventually(lambda: not d.leader().metric("shard_splitting"))
        e = deployment.split(d, deployment.add("e"))
        b.start()
        deployment.wait_until_serving(a, b, d, e)
        assert len(list(kv.scan())) == 1000
    with binary_client(*b) as kv:
        assert [row["slots"] for row in kv.status()["shards"]] == ["0-4095", "4096-6143", "6144-8191", "8192-16383"]


@pytest.mark.long
def test_a_source_with_a_small_disk_gives_up_its_log_and_keeps_serving(deployment):
    source, standby = deployment.add("a"), deployment.add("d")
    (node,) = source
    source.cleanup.enter_context(mounted(node.data_path, 128 * MIB, "tmpfs"))
    source.start()
    deployment.run("shard", "init", source.endpoints)
    deployment.begin(source, standby)
    with deployment.client() as kv:
        for _ in range(600):
            kv.put(HIGH, bytes(MIB // 4))
    standby.start()
    assert "no longer has entry" in deployment.refusal("shard", "split", "finish", standby.endpoints)


@pytest.mark.long
def test_a_split_relieves_a_full_disk(deployment):
    source = deployment.add("a")
    (node,) = source
    source.cleanup.enter_context(mounted(node.data_path, 128 * MIB, "tmpfs"))
    source.start()
    deployment.run("shard", "init", source.endpoints)
    with redis_client(node) as client:
        with pytest.raises(redis.ResponseError, match="MISCONF"):
            all(client.set(number, os.urandom(50_000)) for number in range(10_000))
        count, standby = client.dbsize(), deployment.split(source, deployment.add("d"))
        deployment.wait_until_serving(source, standby)
        assert client.dbsize() == count > standby.leader().health()["keys"] > 0
        eventually(lambda: client.set(LOW, bytes(MIB)), ignoring=redis.ResponseError, every_s=0.2)


@pytest.mark.long
def test_shards_in_postgresql(deployment, server, tmp_path):
    def add(name):
        storage = postgres_settings(server.dsn, tmp_path)
        return deployment.add(name, storage=storage | {"postgres": storage["postgres"] | {"schema": f"shard_{name}"}})

    (source := add("a")).start()
    deployment.run("shard", "init", source.endpoints)
    with deployment.client() as kv:
        kv.put_many({LOW: "1", HIGH: "2"})
        deployment.wait_until_serving(source, standby := deployment.split(source, add("d")))
        for (node,) in source, standby:
            assert node.stop() == 0
            deployment.run("check", node.data_path)
            node.start()
        assert [item.text for item in kv.scan()] == ["2", "1"]
