"""A node serves no corrupt record, and replaces its corrupt store without an operator."""

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import redis

import fastkv
from fastkv.storage.lmdb.format import CORRUPT_FILE
from tests.cli.in_process import run
from tests.e2e.redis_collections import raw_redis
from tests.framework.cluster import FAST_ELECTIONS, Cluster, Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e]

STORAGE = {"segment_bytes": 65536, "checkpoint_age_s": 1, "verify_bytes": 0}
"""Compacts the log soon, and treats the store as too large for a verification at each start."""
LONG = b"." * 50_000 + b"balance=1000" + b"." * 50_000


def store_of(node: Node) -> Path:
    return node.data_path / "store" / "data.mdb"


def corrupt(node: Node, old: bytes, new: bytes) -> None:
    """Change every copy of some bytes in the store's file, in place."""
    content = store_of(node).read_bytes()
    offset = content.index(old)
    with store_of(node).open("r+b") as file:
        while offset >= 0:
            os.pwrite(file.fileno(), new, offset)
            offset = content.find(old, offset + 1)


def fill(cluster: Cluster) -> None:
    """Write records that are then only in the nodes' stores."""
    with raw_redis(cluster.leader()) as call:
        call("MSET", "balance", "1000000077", "long", LONG, "unread", b"." * 9000 + b"nobody reads this")
        call("HSET", "accounts", "john", "1000000077")
        for number in range(40):
            call("SET", "filler", b"%d" % number * 4000)
    eventually(lambda: not any(cluster.directory.glob(f"data/*/wal/{1:016x}.wal")), what="compacted logs")
    for node in cluster:
        assert node.stop() == 0
    cluster.start()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("repair")
    with running_cluster(directory, settings={"storage": STORAGE}, extra=FAST_ELECTIONS) as cluster:
        fill(cluster)
        yield cluster


def repairs(node: Node) -> int:
    return node.log_text().count("fetching the store from another member")


def wait_for_repair(cluster: Cluster, node: Node, before: int) -> None:
    eventually(lambda: repairs(node) > before, what="the repair")
    eventually(lambda: node.health().get("status") == "ok", what="a healthy node")
    cluster.wait_until_equal()
    assert node.metric("store_last_corruption_timestamp_seconds") > 0
    assert not (node.data_path / "store" / CORRUPT_FILE).exists()


def call_redis(*command: object) -> Callable[[Node], object]:
    def read(node: Node) -> object:
        with raw_redis(node) as call:
            return call(*command)

    return read


def scan(node: Node) -> object:
    with fastkv.connect(node.endpoint, follow_leader=False, timeout=60) as kv:
        return [item.value for item in kv.scan(prefix="balance")]


VALUE, KEY, PART = (b"1000000077", b"9000000077"), (b"balance", b"balancg"), (b"balance=1000", b"balance=9000")
READS = {
    "GET": (VALUE, call_redis("GET", "balance"), b"1000000077"),
    "a missing key": (KEY, call_redis("EXISTS", "balance"), 1),
    "HGET": (VALUE, call_redis("HGET", "accounts", "john"), b"1000000077"),
    "KEYS": (KEY, call_redis("KEYS", "bal*"), [b"balance"]),
    "a script": (VALUE, call_redis("EVAL_RO", "return redis.pcall('GET', KEYS[1])", 1, "balance"), b"1000000077"),
    "a long string": (PART, call_redis("GET", "long"), LONG),
    "GETRANGE": (PART, call_redis("GETRANGE", "long", 50_000, 50_011), b"balance=1000"),
    "HTTP": (VALUE, lambda node: node.get("balance")[1]["value"], "1000000077"),
    "a long value over HTTP": (PART, lambda node: node.get("long")[1]["value"], LONG.decode()),
    "a scan": (VALUE, scan, [b"1000000077"]),
}


@pytest.mark.long
@pytest.mark.sample("GET", "GETRANGE", "a scan")
@pytest.mark.parametrize("name", READS)
def test_corruption_in_a_running_node_is_never_served(cluster: Cluster, name: str) -> None:
    change, read, expected = READS[name]
    node = cluster.followers()[0]
    before, process = repairs(node), node.process.pid
    corrupt(node, *change)
    with suppress(OSError, redis.ConnectionError):
        assert read(node) == expected
    wait_for_repair(cluster, node, before)
    assert node.process.pid == process
    assert read(node) == expected
    assert node.stop() == 0     # which empties its cache for the next case
    node.start()
    eventually(lambda: node.health().get("status") == "ok", what="a healthy node")


def test_a_leader_commits_nothing_that_it_has_computed_from_a_corrupt_record(cluster: Cluster) -> None:
    node = cluster.followers()[0]
    before = repairs(node)
    assert node.stop() == 0
    corrupt(node, *PART)
    node.start()
    eventually(lambda: node.health().get("status") == "ok", what="a healthy node")
    cluster.transfer_leadership(node)
    with suppress(redis.ConnectionError):
        call_redis("COPY", "long", "copy")(node)
    wait_for_repair(cluster, node, before)
    assert {call_redis("GET", "copy")(each) for each in cluster} <= {None, LONG}


def test_a_backup_of_a_corrupt_store_is_refused(cluster: Cluster, tmp_path: Path) -> None:
    node = cluster.followers()[0]
    before = repairs(node)
    corrupt(node, b"nobody reads", b"nobody Reads")
    result = run("snapshot", "save", str(tmp_path / "backup"), "--endpoints", node.endpoint)
    assert result.exit_code == 0 or not (tmp_path / "backup").exists()
    assert all(b"nobody Reads" not in file.read_bytes() for file in tmp_path.iterdir())
    wait_for_repair(cluster, node, before)


@pytest.mark.long
@pytest.mark.sample
def test_a_scrub_finds_corruption_that_nobody_reads(cluster: Cluster) -> None:
    node = cluster.leader()
    before = repairs(node)
    corrupt(node, b"nobody reads", b"nobody Reads")
    wait_for_repair(cluster, node, before)
    assert call_redis("GETRANGE", "unread", 9000, -1)(node) == b"nobody reads this"


def test_a_single_node_stops_and_keeps_its_corrupt_store(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, settings={"storage": STORAGE}) as cluster:
        fill(cluster)
        (node,) = cluster
        corrupt(node, *VALUE)
        with pytest.raises(redis.ConnectionError):
            call_redis("INCR", "balance")(node)
        assert node.exit_status() == 1
        assert "restore a backup" in node.log_text()
        assert VALUE[1] in store_of(node).read_bytes()


def test_a_store_is_rebuilt_from_a_complete_log(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, settings={"storage": {"checkpoint_age_s": 1}}) as cluster:
        (node,) = cluster
        node.put("balance", VALUE[0].decode())
        eventually(lambda: VALUE[0] in store_of(node).read_bytes(), what="a checkpoint")
        eventually(lambda: node.metric("checkpoint_duration_seconds_count"), what="its end")
        assert node.stop() == 0
        corrupt(node, *VALUE)
        cluster.start()
        assert node.get("balance")[1]["value"] == VALUE[0].decode()
        assert "rebuilding the store from the log" in node.log_text()


@pytest.mark.long
def test_a_store_of_more_than_256_mib_is_protected_by_default(tmp_path: Path) -> None:
    with running_cluster(tmp_path, extra=FAST_ELECTIONS) as cluster:
        with fastkv.connect(cluster.endpoints, timeout=60) as kv:
            kv.put("balance", VALUE[0])
            for number in range(400):
                kv.put(f"filler {number}", os.urandom(1 << 20))
        node = cluster.followers()[0]
        eventually(lambda: node.metric("store_bytes") > 300 << 20, within_s=120, what="a checkpoint")
        assert node.stop() == 0
        corrupt(node, *VALUE)
        node.start()

        def read() -> dict | None:
            try:
                status, body = node.get("balance")
            except OSError:     # it starts, and restarts for the repair
                return None
            return body if status == 200 else None

        assert eventually(read, within_s=120, what="the repair")["value"] == VALUE[0].decode()
        assert node.metric("store_last_corruption_timestamp_seconds") > 0
        cluster.wait_until_equal()
