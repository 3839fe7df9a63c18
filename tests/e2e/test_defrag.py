"""Disk space comes back while the nodes keep serving."""

import itertools
import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.api.etcd.etcdctl import Etcdctl
from tests.cli.in_process import run
from tests.e2e.capacity import MIB, directory_bytes
from tests.framework.clients import redis_client
from tests.framework.cluster import Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

EMPTY_BYTES = 32 * MIB
"""What an empty node needs at most: two log segments, and the space that is allocated for deletions."""
VALUE = os.urandom(1000)


def store(node: Node, prefix: str, mib: int) -> None:
    with redis_client(node) as connection:
        for first in range(0, mib * 1000, 1000):
            connection.mset({f"{prefix}:{number}": VALUE for number in range(first, first + 1000)})


def delete(node: Node, prefix: str, mib: int) -> None:
    with redis_client(node) as connection:
        for first in range(0, mib * 1000, 1000):
            assert connection.delete(*(f"{prefix}:{number}" for number in range(first, first + 1000))) == 1000


@pytest.mark.needs("etcdctl")
@pytest.mark.long
def test_each_command_returns_the_space(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, etcd=True) as (node,):
        assert directory_bytes(node.data_path) <= EMPTY_BYTES
        store(node, "kept", 1)
        for defragment in (
            lambda: run("defrag", "--endpoints", node.endpoint).exit_code == 0,
            lambda: node.request("POST", "/defrag")[0] == 200,
            lambda: Etcdctl([node])("defrag"),
        ):
            with redis_client(node, db=2) as connection:
                connection.rpush("list", *[VALUE] * 10_000)
                assert run("snapshot", "save", "-", "--endpoints", node.endpoint).exit_code == 0
                assert node.metric("store_bytes") > 10 * MIB
                connection.delete("list")
            assert defragment()
            assert node.metric("store_bytes") < 2 * node.metric("live_bytes")
        assert node.stop() == 0
        assert run("check", str(node.data_path)).exit_code == 0


@pytest.mark.long
@pytest.mark.alone      # writes time out if other tests slow the checkpoints down
def test_a_deleted_gigabyte_comes_back_by_itself_without_a_failed_write(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster, ThreadPoolExecutor(1) as pool:
        leader, stop = cluster.leader(), threading.Event()

        def write() -> int:
            with redis_client(cluster.followers()[0]) as connection:
                return next(count for count in itertools.count(1) if connection.incr("n") != count or stop.wait(0.01))

        store(leader, "kept", 50)
        store(leader, "gone", 1000)
        writing = pool.submit(write)
        try:
            delete(leader, "gone", 1000)
            for node in cluster:
                eventually(
                    lambda node=node: directory_bytes(node.data_path) <= 2 * node.metric("live_bytes") + EMPTY_BYTES,
                    within_s=180, what=f"the space of {node.node_id}",
                )  # fmt: skip
        finally:
            stop.set()
        with redis_client(leader) as connection:
            assert (writing.result(), connection.dbsize()) == (int(connection.get("n")), 50_001)


@pytest.mark.long
def test_a_kill_during_a_defragmentation_loses_nothing(tmp_path: Path) -> None:
    rng, written = random.Random(1), {}
    with running_cluster(tmp_path, 1, extra="storage: {memtable_bytes: 128KiB}") as cluster:
        (node,) = cluster
        store(node, "kept", 20)
        for attempt in range(12):
            with ThreadPoolExecutor(1) as pool, redis_client(node) as connection:
                pool.submit(lambda: [node.request("POST", "/defrag") for _ in range(1000)])    # ends with the node
                for number in range(rng.randrange(1, 300)):
                    batch = {f"kept:{rng.randrange(20_000)}": f"{attempt}:{number}".encode() * 200 for _ in range(10)}
                    connection.mset(batch)
                    written |= batch
                node.kill()
            cluster.start()
            with redis_client(node) as connection:
                assert (connection.mget(list(written)), connection.dbsize()) == (list(written.values()), 20_000)
        assert "defragmented the store" in node.log_text()
        assert node.stop() == 0
        assert run("check", str(node.data_path)).exit_code == 0
        assert not (node.data_path / "store.copy").exists()


def test_a_store_that_outgrows_its_map_is_defragmented_before_and_after_a_restart(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra="storage: {lmdb_map_bytes: 16MiB}") as cluster:
        (node,) = cluster
        store(node, "kept", 20)
        assert node.request("POST", "/defrag")[0] == 200
        assert node.stop() == 0
        cluster.start()
        assert node.request("POST", "/defrag")[0] == 200
