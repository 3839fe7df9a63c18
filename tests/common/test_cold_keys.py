"""Through every API, the keys that are only on disk are fetched together, and a hot key is read meanwhile."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import chain, cycle
from unittest import mock

import pytest

from tests.framework.apis import HAS_ETCD, Redis
from tests.framework.cluster import running_cluster
from tests.storage.page_cache import evict_store

KEYS = [f"cold/{number}" for number in range(12)]
VALUE = b"v" * 400_000      # it has its own pages, and no cache keeps it


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    options = {"in_process": True, "etcd": HAS_ETCD, "settings": {"limits": {"request_timeout_ms": 600_000}}}
    with running_cluster(tmp_path_factory.mktemp("cold"), 1, **options) as cluster:
        store = cluster.leader().runtime.store
        # As if it exceeded memory. Otherwise, any fetch may also load the keys that a test needs cold (ADR 191).
        store._resident_bytes, store.get.fits_in_memory = 0, False
        yield cluster.leader()


@contextmanager
def disk_held(node):
    """Let no fetch begin. Yield a function that returns how many requests wait for one, or in the leader's queue."""
    store, released = node.runtime.store, threading.Event()

    def count_waiting():
        wanted = chain(node.runtime.machine.table.fetch_queue, *(call.args[0] for call in fetch.call_args_list))
        return max(len({getattr(each, "start", each) for each in wanted}), node.runtime.node.commands.pending)

    store._fetcher.submit(released.wait)
    try:
        with mock.patch.object(store, "fetch", wraps=store.fetch) as fetch:
            yield count_waiting
    finally:
        released.set()


def store_on_disk(node, *clients):
    """Write KEYS, which also opens the clients' sessions, and leave only the key `hot` in memory."""
    for key, client in zip(KEYS, cycle(clients)):
        client.put(key, VALUE)
    machine, store = node.runtime.machine, node.runtime.store
    node.until(lambda: not machine.table.is_flushing)
    node.call(machine.checkpointer.start)
    node.until(lambda: not machine.table.is_flushing)
    client.put("hot", b"1")
    evict_store(store)
    store.get.fetch([key.encode() for key in KEYS])     # after reading this much, it assumes no page to be resident
    evict_store(store)


@pytest.mark.integration
@pytest.mark.parametrize("writes", [False, True], ids=["reads", "writes"])
def test_concurrent_requests_share_two_fetches(node, api, writes):
    reader = node.runtime.machine.disk_reader
    with ExitStack() as stack, ThreadPoolExecutor(len(KEYS)) as pool:
        hot, *clients = (stack.enter_context(api(node)) for _ in range(1 + len(KEYS)))
        store_on_disk(node, *clients)
        fetches = reader.done
        with disk_held(node) as count_waiting:
            calls = [
                pool.submit(client.put, key, b"new") if writes else pool.submit(client.get, key)
                for client, key in zip(clients, KEYS, strict=True)
            ]
            node.until(lambda: count_waiting() == len(KEYS))
            assert hot.get("hot", stale=writes) == b"1"
            assert not any(call.done() for call in calls)
        assert [call.result() for call in calls] == [None if writes else VALUE] * len(KEYS)
        assert reader.done - fetches <= 2


@pytest.mark.integration
def test_a_cold_redis_write_waits_outside_the_batch(node):
    with Redis(node) as hot, socket.create_connection(("127.0.0.1", node.raft_port), 60) as cold:
        store_on_disk(node, hot)
        hot.put(KEYS[0], b"the leader now expects cold keys")
        with disk_held(node) as count_waiting:
            cold.sendall(f"APPEND {KEYS[-1]} x\r\n".encode())
            cold.shutdown(socket.SHUT_WR)
            node.until(count_waiting)
            hot.put("hot", b"2")
        assert cold.makefile("rb").read() == b":%d\r\n" % (len(VALUE) + 1)
