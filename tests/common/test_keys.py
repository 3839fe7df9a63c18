"""All APIs and all nodes share one linearizable key space."""

import time
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest

from fastkv.chaos.local.polling import eventually
from tests.framework.apis import every_api
from tests.framework.clients import binary_client


def test_a_write_is_immediately_visible_on_every_node_and_api(cluster):
    with every_api(*cluster) as clients:
        for writer in clients:
            writer.put("user:zoë", value := b"\xff\0" + str(writer).encode())
            assert {reader.get("user:zoë") for reader in clients} == {value}


def test_a_deleted_key_is_gone_on_other_nodes(cluster, api):
    first, second = cluster.followers()
    with api(first) as writer, api(second) as reader:
        writer.put("k", b"v")
        assert [reader.get("k"), writer.delete("k"), reader.get("k"), writer.delete("k")] == [b"v", True, None, False]


def test_a_scan_of_several_pages_is_complete_and_ordered(cluster, api):
    keys = sorted(f"word/{stem}{number}" for stem in ("a", "Z", "é", "o'") for number in range(300))
    with binary_client(cluster.leader()) as kv, api(cluster.followers()[0]) as client:
        kv.put_many(dict.fromkeys(["word", *keys, "word0"], "v"))
        assert client.keys("word/") == keys
        assert client.keys("word/é") == keys[-300:]


def test_a_transaction_is_isolated(cluster, api):
    def write_and_read(node):
        with api(node) as client:
            for number in range(10):
                client.transact(dict.fromkeys("abc", f"{node.node_id} {number}"))
                first, *others = client.transact(dict.fromkeys("abc"))
                assert first
                assert others == [first] * 2

    with ThreadPoolExecutor() as pool:
        list(pool.map(write_and_read, cluster))


def test_a_watch_gets_the_changes_of_every_api_in_order(cluster, api):
    first, second = cluster.followers()
    with api(first) as watcher, watcher.watch("watched/") as changes, every_api(second) as writers:
        for writer in writers:
            writer.put("unwatched", b"v")
            writer.put(key := f"watched/{writer}", b"v")
            writer.delete(key)
            assert list(islice(changes, 2)) == [(key, True), (key, False)]


@pytest.mark.integration
def test_a_key_expires_but_not_early(cluster):
    def measure_lifetime_s(client):
        began = time.monotonic()
        with client.watch(key := str(client)) as changes:
            client.put(key, b"v", ttl_s=1)
            eventually(lambda: client.get(key) is None, every_s=0.1, what="the expiry")
            assert list(islice(changes, 2)) == [(key, True), (key, False)]
        return time.monotonic() - began

    with every_api(cluster.followers()[0]) as clients, ThreadPoolExecutor(len(clients)) as pool:
        assert min(pool.map(measure_lifetime_s, clients)) >= 0.999      # deadlines are in milliseconds
