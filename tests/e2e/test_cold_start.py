"""Until it serves, a node reads at most a tenth of a large store."""

import random
from pathlib import Path

import pytest

from bench.cluster.restart import key_of, start_cold, store_everything, write
from fastkv.kv.replay_cache import CHUNK_BYTES
from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import Node, eventually, running_cluster

pytestmark = pytest.mark.e2e

KEYS, UPDATES, VALUE_BYTES = 80_000, 8000, 400
SETTINGS = {"storage": {"verify_bytes": 1 << 20}}
"""So that a store of 45 MB is large."""


def saved_bytes(node: Node) -> int:
    return sum(path.stat().st_size for path in node.data_path.glob("store/replay-*"))


def describe(node: Node) -> object:
    with redis_client(node) as redis:
        keyspace = {name: (db["keys"], db["expires"]) for name, db in redis.info("keyspace").items()}
        return keyspace, redis.info("memory")["used_memory_dataset"], redis.pexpiretime(key_of(7)), redis.llen("list")


@pytest.mark.parametrize(
    ("expiring", "ending"),
    [
        (1, "kill"),
        *(pytest.param(*case, marks=pytest.mark.long) for case in [(0, "kill"), (0.1, "stop"), (1, "stop")]),
    ],
)
def test_a_start_reads_little_of_the_store(tmp_path: Path, expiring: float, ending: str) -> None:
    rng = random.Random(1)
    with running_cluster(tmp_path, 1, settings=SETTINGS) as (node,):
        write(node, map(key_of, range(KEYS)), VALUE_BYTES, expiring, rng)
        with binary_client(node) as kv, redis_client(node) as redis:
            lease = kv.grant(3600)
            for number in range(500, KEYS, 500):
                kv.put(key_of(number), b"leased", lease=lease)
            redis.rpush("list", *(rng.randbytes(500) for _ in range(4000)))
        store_everything(node)
        write(node, map(key_of, rng.sample(range(1, KEYS, 2), UPDATES)), VALUE_BYTES, expiring, rng)
        before = describe(node)
        eventually(lambda: saved_bytes(node) > UPDATES * (VALUE_BYTES + 52) - CHUNK_BYTES)      # 52 for key and header
        getattr(node, ending)()

        start = start_cold(node)
        assert start.store_read_bytes < start.store_bytes / 10
        node.start()
        eventually(lambda: node.listens() and node.get("missing")[0] == 404)
        assert describe(node) == before
        with binary_client(node) as kv:
            kv.revoke(lease)
            assert [number for number in range(500, KEYS, 500) if kv.get(key_of(number))] == []
