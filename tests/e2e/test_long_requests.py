"""One request changes 500,000 keys or runs for seconds, on every API, and costs the other clients only latency."""

import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from multiprocessing import get_context

import pytest
import redis

import fastkv
from tests.api.etcd.client import EtcdClient
from tests.api.etcd.watch_stream import WatchStream
from tests.e2e.backup_helpers import new_cluster, restore, save
from tests.framework.clients import redis_client
from tests.framework.cluster import FAST_ELECTIONS, eventually, running_cluster
from tests.storage.postgres.server import PASSWORD

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

COUNT = 500_000
KEYS = [b"key/%06d" % number for number in range(COUNT)]
LEASE_S = 2
SPIN = "local n = 0 while true do n = n + 1 end"
connect = partial(redis_client, socket_timeout=300)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), extra=FAST_ELECTIONS, etcd=True) as nodes:
        yield nodes


def terms(cluster):
    return {node.metric("raft_term") for node in cluster}


@contextmanager
def undisturbed(cluster):
    """Check that the block causes no election, fails no health probe, and ends no lease that is kept alive."""
    before, stop = terms(cluster), threading.Event()

    def probe(node):
        while not stop.wait(0.1):
            assert node.request("GET", "/livez")[0] == 200

    def keep_alive(node):
        with EtcdClient(node.etcd_url) as etcd:
            lease = etcd.call("Lease/LeaseGrant", TTL=LEASE_S)
            granted.release()
            while not stop.wait(LEASE_S / 4):
                assert etcd.keep_alive(lease.ID) == lease.TTL
            assert etcd.keep_alive(lease.ID) == lease.TTL

    granted = threading.Semaphore(0)
    with ThreadPoolExecutor(6) as pool:
        others = [pool.submit(work, node) for work in (probe, keep_alive) for node in cluster]
        try:
            assert all(granted.acquire(timeout=60) for _ in cluster)
            yield
        finally:
            stop.set()
        for other in others:
            other.result()
    assert terms(cluster) == before


def sizes(cluster):
    """Return the number of keys as each node sees it."""
    found = set()
    for node in cluster:
        with connect(node) as client:
            found.add(client.dbsize())
    return found


@pytest.mark.alone
def test_a_redis_command_and_a_script(cluster):
    with connect(cluster.followers()[0]) as client, undisturbed(cluster):
        assert client.mset(dict.fromkeys(KEYS, "v"))
        assert sizes(cluster) == {COUNT}
        assert client.delete(*KEYS) == COUNT
        client.eval("for i = 1, ARGV[1] do redis.call('set', 'key/' .. i, i) end", 0, COUNT)
        assert sizes(cluster) == {COUNT}
        assert client.pipeline().flushall().execute() == [True]
        assert sizes(cluster) == {0}


@pytest.mark.alone
def test_a_redis_transaction(cluster):
    with connect(cluster.leader()) as client, undisturbed(cluster):
        transaction = client.pipeline()
        for key in KEYS:
            transaction.set(key, "v")
        assert transaction.execute() == [True] * COUNT
        assert sizes(cluster) == {COUNT}
        assert client.flushall()


@pytest.mark.sample
def test_fields_that_expire_during_a_request_and_a_keep_alive_stay_in_its_reply(tmp_path):
    fill = """for i = ARGV[1], ARGV[1] + 999 do
        redis.call('hset', 'h', -i, 'v')
        redis.call('hsetex', 'h', 'px', 1000 + i * 7 % 5000, 'fields', 1, i, 'v')
    end"""

    def read_until_expired(client):
        left = None
        while left != 30_000:
            pipeline = client.pipeline().incr("n").hlen("h").hgetall("h")
            _, left, fields, in_script = pipeline.eval("return #redis.call('hkeys', 'h')", 0).execute()
            assert left == len(fields) == in_script

    with running_cluster(tmp_path) as cluster, connect(cluster.followers()[0]) as client:
        for first in range(1, 30_000, 1000):
            client.eval(fill, 0, first)
        with fastkv.connect(cluster.endpoints, timeout=300) as kv, ThreadPoolExecutor(1) as pool:
            lease, reader = kv.grant(600), pool.submit(read_until_expired, client)
            while not reader.done():
                kv.keep_alive(lease)
            reader.result()


def put_all_keys(endpoint, lease):
    with fastkv.connect(endpoint, follow_leader=False, timeout=300) as kv, kv.txn() as transaction:
        for key in KEYS:
            transaction.put(key, "v", lease=lease)


@pytest.mark.alone
def test_a_native_transaction_and_a_lease(cluster):
    node = cluster.followers()[0]
    # In this process, the client's work would block the threads that send the keep-alives for up to two seconds.
    with ProcessPoolExecutor(1, get_context("spawn")) as process, EtcdClient(node.etcd_url) as etcd:
        lease = etcd.call("Lease/LeaseGrant", TTL=3600).ID
        with undisturbed(cluster):
            process.submit(put_all_keys, node.endpoint, lease).result()
            assert len(etcd.call("Lease/LeaseTimeToLive", ID=lease, keys=True).keys) == COUNT
            before = etcd.call("KV/Range", key=KEYS[0]).header.revision
            assert etcd.call("Lease/LeaseRevoke", ID=lease).header.revision == before + 1
            assert sizes(cluster) == {0}


@pytest.mark.alone
def test_a_script_that_runs_to_the_limit(cluster):
    with connect(cluster.followers()[0]) as client, undisturbed(cluster):
        for command in ("eval", "eval_ro"):
            with pytest.raises(redis.ResponseError, match=r"limit is 5,000 \(limits.request_duration_ms\)"):
                client.execute_command(command, SPIN, 0)
    assert "refused a request: request too long" in cluster.leader().log_text()


@pytest.mark.alone
def test_long_channel_names_and_many_of_them(cluster):
    with connect(cluster.leader()) as client, closing(client.pubsub()) as subscriber, undisturbed(cluster):
        subscriber.psubscribe(b"*" + b"a" * 2000 + b"b")
        assert subscriber.get_message(timeout=60)["type"] == "psubscribe"
        assert client.publish(b"a" * (2 << 20), "message") == 0
        assert client.publish(b"a" * (2 << 20) + b"b", "message") == 1
        assert len(client.pubsub_numsub(*KEYS)) == COUNT


@pytest.mark.alone
@pytest.mark.parametrize("api", ["redis", "http"])
def test_the_largest_value_crosses_slow_links_between_the_nodes(tmp_path, api):
    value = bytes(64 << 20)
    with running_cluster(tmp_path, etcd=True, proxied=True) as cluster:
        # The entry commits seconds before it has reached the slower follower.
        for node, mbit_per_s in zip(cluster, (100, 1000, 100), strict=True):
            cluster.network.bytes_per_s[node.raft_port] = mbit_per_s * 1_000_000 // 8
        node = cluster.followers()[0]
        with connect(node) as client, undisturbed(cluster):
            if api == "redis":
                assert client.set("large", value)
            else:
                assert node.request("PUT", "/kv/large", value, {"Content-Type": "application/octet-stream"})[0] == 201
            assert client.strlen("large") == len(value)


def test_watchers_get_the_whole_revision(tmp_path):
    with running_cluster(tmp_path, 1, etcd=True) as cluster:
        (node,) = cluster
        with (
            connect(cluster.leader()) as client,
            closing(client.pubsub()) as subscriber,
            fastkv.connect(node.endpoint, timeout=300) as kv,
            EtcdClient(node.etcd_url) as etcd,
            WatchStream(etcd, timeout_s=600) as stream,     # it is read after the other two
        ):
            client.mset(dict.fromkeys(KEYS, "v"))
            subscriber.subscribe("__keyevent@0__:del")
            assert subscriber.get_message(timeout=60)["type"] == "subscribe"
            assert stream.create(b"key/", range_end=b"key0", prev_kv=True).created
            with kv.watch(prefix="key/") as watch:
                deleted = etcd.call("KV/DeleteRange", key=b"key/", range_end=b"key0")
                assert deleted.deleted == COUNT
                assert [subscriber.get_message(timeout=60)["data"] for _ in KEYS] == KEYS
                assert [next(watch).key for _ in KEYS] == KEYS
            events = stream.events(COUNT)
            assert [event.prev_kv.key for event in events] == KEYS
            assert {event.kv.mod_revision for event in events} == {deleted.header.revision}


def test_a_backup_the_archive_and_a_restart_have_the_whole_revision(tmp_path):
    empty, full, archive, value = tmp_path / "empty", tmp_path / "full", tmp_path / "archive", bytes(64 << 20)
    extra = f'backup:\n  archive_dir: "{archive}"\n  archive_interval_s: 1\n'
    with running_cluster(tmp_path / "old", 1, extra=extra) as old, connect(node := old.leader()) as client:
        client.set("first", 1)
        save(empty, old.endpoints)
        client.mset({"large": value, **dict.fromkeys(KEYS, "v")})
        node.kill()
        node.start()
        old.leader(within_s=120)
        client.connection_pool.disconnect()
        assert client.dbsize() == COUNT + 2
        save(full, old.endpoints)
        assert node.stop() == 0
    for name, backup, options in (("replayed", empty, ("--archive", str(archive))), ("restored", full, ())):
        with closing(new_cluster(tmp_path / name, 1)) as new:
            assert restore(backup, new, "node-1", *options)[0] == 0
            new.start()
            with connect(new.leader()) as client:
                assert (client.dbsize(), client.get("large") == value) == (COUNT + 2, True)


def test_the_postgresql_table_has_the_whole_revision(server, tmp_path, monkeypatch):
    def wait_for(rows, nbytes):
        query = "SELECT count(*), coalesce(max(length(value)), 0) FROM long_requests.kv"
        eventually(lambda: server.ask(query) == [(rows, nbytes)], within_s=300, what=f"{rows} rows")

    monkeypatch.setenv("KV_DB_PASSWORD", PASSWORD)
    postgres = f"{{host: 127.0.0.1, port: {server.port}, schema: long_requests}}"
    extra = f"storage: {{engine: postgres, checkpoint_age_s: 1, postgres: {postgres}}}"
    with running_cluster(tmp_path, 1, extra=extra) as cluster, connect(cluster.leader()) as client:
        client.mset({"large": b"v" * (64 << 20), **dict.fromkeys(KEYS, "v")})
        eventually(lambda: server.ask("SELECT to_regclass('long_requests.kv')")[0][0], within_s=300, what="the table")
        wait_for(COUNT + 1, 64 << 20)
        assert client.delete("large", *KEYS) == COUNT + 1
        wait_for(0, 0)
