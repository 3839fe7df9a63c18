"""With default settings, nodes stay within a small cgroup limit while they store ten times as much."""

import asyncio
import os
import random
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import redis

import fastkv
from tests.api.etcd.etcdctl import Etcdctl
from tests.cli.in_process import run
from tests.e2e.capacity import MIB
from tests.framework.cgroups import memory_cgroup
from tests.framework.clients import redis_client
from tests.framework.cluster import Cluster, Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(1800), pytest.mark.real_start]


@contextmanager
def cgroup(limit_bytes: int) -> Iterator[tuple[str, ...]]:
    """Yield the command of `memory_cgroup`, or skip the test."""
    with ExitStack() as stack:
        try:
            command = stack.enter_context(memory_cgroup(limit_bytes))
        except OSError as error:
            pytest.skip(f"cannot create a cgroup: {error}")
        yield command


@contextmanager
def limited_cluster(directory: Path, nodes: int, limit_bytes: int) -> Iterator[Cluster]:
    """Run a cluster in which each node has a cgroup of its own."""
    with Cluster(directory, nodes, etcd=True) as cluster:
        for node in cluster:
            node.wrap = cluster.cleanup.enter_context(cgroup(limit_bytes))
        cluster.start()
        yield cluster


def put_keys(cluster: Cluster, prefix: str, value_bytes: int, total_bytes: int, clients: int) -> None:
    async def put_all() -> None:
        value, numbers = os.urandom(value_bytes), iter(range(total_bytes // value_bytes))
        async with fastkv.AsyncClient(cluster.endpoints, timeout=120) as kv:

            async def put() -> None:
                for number in numbers:
                    await kv.put(f"{prefix}/{number:08}", value)

            await asyncio.gather(*(put() for _ in range(clients)))

    asyncio.run(put_all())


def use_collections(node: Node, total_bytes: int) -> None:
    rng, job = random.Random(1), os.urandom(500)
    with redis_client(node) as connection:
        for _ in range(total_bytes // (300 * len(job))):
            pipeline = connection.pipeline(transaction=False).rpush("queue", *[job] * 200)
            pipeline.hset(f"hash:{rng.randrange(50)}", mapping={rng.random(): job for _ in range(100)}).execute()


def use_other_apis(node: Node) -> None:
    for number in range(20):
        assert node.put(f"http/{number}", "x" * MIB)[0] == 201
        assert node.request("GET", "/kv?prefix=small/&limit=1000")[0] == 200
        assert Etcdctl([node])(f"put etcd/{number}", stdin="x" * 100_000) == ["OK"]
        assert Etcdctl([node]).json("get --prefix small/ --limit=2000")["more"]


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.needs("etcdctl")
def test_a_node_stores_ten_times_its_memory(tmp_path: Path) -> None:
    limit = 256 * MIB
    with limited_cluster(tmp_path, 3, limit) as cluster:
        first, last = cluster.nodes["node-1"], list(cluster)[-1]
        assert first.metric("memory_budget_bytes") == limit
        put_keys(cluster, "small", 200, limit // 2, clients=500)
        with ThreadPoolExecutor(3) as pool:
            for work in [
                pool.submit(put_keys, cluster, "medium", 10_000, 4 * limit, clients=100),
                pool.submit(use_collections, last, limit // 2),
                pool.submit(use_other_apis, first),
            ]:
                work.result()
        put_keys(cluster, "large", 2 * MIB, 5 * limit, clients=8)
        assert cluster.leader().metric("live_bytes") > 10 * limit

        last.kill()
        last.start()
        cluster.leader(within_s=300)
        with fastkv.connect(last.endpoint, timeout=120) as kv:
            assert sum(len(item.value) for item in kv.scan("medium/")) > 3.9 * limit
        assert run("snapshot", "save", str(tmp_path / "backup"), "--endpoints", first.endpoint).exit_code == 0
        (tmp_path / "backup").unlink()
        with redis_client(first, socket_timeout=900) as connection:
            assert connection.flushall()
        assert run("defrag", "--endpoints", cluster.endpoints).exit_code == 0
        assert all(node.running for node in cluster)


def largest_permitted(request, size: int) -> int:
    """Shrink a request until it is not refused, and return its size."""
    while True:
        try:
            request(size)
        except (redis.ResponseError, fastkv.TooLarge) as error:
            if "limit" not in str(error):
                raise
            size = size * 4 // 5
        else:
            return size


@pytest.mark.long
def test_the_largest_requests_fit_into_the_memory(tmp_path: Path) -> None:
    limit_mib, min_keys = 256, 80_000

    def commit(count: int) -> None:
        transaction = fastkv.Transaction()
        for number in range(count):
            transaction.put(b"native/%07d" % number, b"")
        kv.commit(transaction)

    def run_script(body: str):
        return lambda count: connection.eval(f"local t = {{}} for i = 1, ARGV[1] do {body} end", 0, count)

    def queue(count: int) -> None:
        transaction = connection.pipeline()
        for number in range(count):
            transaction.set(b"queued/%07d" % number, b"")
        transaction.execute()

    with limited_cluster(tmp_path, 3, limit_mib * MIB) as cluster:
        node = cluster.followers()[0]
        with redis_client(node, socket_timeout=300) as connection, fastkv.connect(node.endpoint, timeout=300) as kv:
            for request in (commit, queue, run_script("redis.call('set', 'script/' .. i, '')")):
                assert largest_permitted(request, 3 * min_keys) >= min_keys
            assert largest_permitted(run_script("redis.call('set', 'large/' .. i, ('v'):rep(2^20))"), 60) >= 12
            assert largest_permitted(run_script("t[i] = ('v'):rep(2^16) .. i"), 600) >= 100
            assert largest_permitted(lambda nbytes: connection.set("value", bytes(nbytes)), 20 * MIB) > 6 * MIB
            assert largest_permitted(lambda count: connection.mget(["large/1"] * count), 60) >= 12
            count = connection.dbsize()
        node.kill()
        node.start()
        cluster.leader(within_s=300)
        with redis_client(node, socket_timeout=300) as connection:
            assert connection.dbsize() == count
            assert connection.flushall()
        assert all(node.running for node in cluster)


@pytest.mark.long
def test_clients_that_do_not_read_are_disconnected_before_the_memory_runs_out(tmp_path: Path) -> None:
    with limited_cluster(tmp_path, 1, 256 * MIB) as cluster, ExitStack() as stack:
        (node,) = cluster
        connection = stack.enter_context(redis_client(node))
        connection.set("large", bytes(MIB))
        for _ in range(300):
            lazy = stack.enter_context(socket.socket())
            lazy.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            lazy.connect(("127.0.0.1", node.raft_port))
            lazy.sendall(b"GET large\r\n" * 50)
            assert connection.ping()
        eventually(lambda: node.metric("clients_evicted_total"), what="a disconnected client")
        assert connection.strlen("large") == MIB


def test_a_budget_below_the_minimum_is_reported(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, extra="limits: {memory_bytes: 128MiB}") as cluster:
        assert "the memory budget of 128 MiB is below the minimum of 256 MiB" in cluster.leader().log_text()
