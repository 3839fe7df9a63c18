"""Beyond a rate limit, a request of several parts is slowed down but served."""

import asyncio
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import grpc
import pytest
import redis

import fastkv
from tests.api.etcd.client import EtcdClient
from tests.api.http.harness import get, put, read_response
from tests.framework.clients import TIMEOUT_S, redis_client
from tests.framework.cluster import eventually, running_cluster
from tests.framework.security import add_user, running_secure_cluster

pytestmark = [pytest.mark.long]

PER_S = 200
MANY = 3 * PER_S // 2
"""More than the burst."""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("limited"), 1, etcd=True, in_process=True) as (started,):
        yield started


@contextmanager
def limited(node, requests=0, **limits):
    """Set limits for addresses, and check that the node has needed the time for this many requests."""

    def configure(values):
        settings = {f"limits.address_requests_{name}": value for name, value in values.items()}
        eventually(lambda: node.request("POST", "/cluster/settings", settings)[0] == 200, what="the setting")

    with redis_client(node) as client:
        client.flushall()
    began_s = time.monotonic()
    configure(limits := limits or {"per_s": PER_S})
    try:
        yield
        assert requests <= PER_S * (1.1 + time.monotonic() - began_s)
    finally:
        configure(dict.fromkeys(limits, 0))


def in_threads(count, work):
    with ThreadPoolExecutor(count) as pool:
        return list(pool.map(lambda _: work(), range(count)))


@contextmanager
def repeating(step):
    """Call `step` in a loop meanwhile."""

    def repeat():
        while not stop.is_set():
            step()

    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
            running.result()


def keep_alive(etcd, count):
    """Return the responses of one stream, or None if its call is refused."""
    name = "Lease/LeaseKeepAlive"
    responses = []
    try:
        responses.extend(etcd.stub(name)(iter([etcd.request(name, ID=1)] * count), timeout=TIMEOUT_S))
    except grpc.RpcError as error:
        if responses or error.code() != grpc.StatusCode.RESOURCE_EXHAUSTED:
            raise
    return responses or None


@pytest.mark.sample
def test_repeated_transactions_all_commit(node):
    with limited(node, MANY), redis_client(node) as client:
        for number in range(1, MANY // 4 + 1):
            assert client.pipeline().incr("a").incr("b").execute() == [number, number]


@pytest.mark.parametrize("limits", [{"per_s": PER_S}, {"in_flight": 1}, {"per_s": PER_S, "in_flight": 3}])
@pytest.mark.parametrize("is_transaction", [True, False])
def test_long_transactions_and_pipelines_of_several_clients(node, limits, is_transaction):
    def count():
        with redis_client(node) as client:
            pipeline = client.pipeline(transaction=is_transaction)
            for _ in range(MANY):
                pipeline.eval("return redis.call('incr', KEYS[1])", 1, "n")
            return pipeline.execute()

    with limited(node, 2 * MANY if "per_s" in limits else 0, **limits):
        first, second = in_threads(2, count)
    assert sorted(first + second) == list(range(1, 2 * MANY + 1))
    assert first == sorted(first)


def test_a_transaction_sent_command_by_command(node):
    with limited(node, MANY), redis_client(node, single_connection_client=True) as client:
        client.execute_command("MULTI")
        for _ in range(MANY):
            client.execute_command("INCR", "n")
        assert client.execute_command("EXEC")[-1] == MANY


@pytest.mark.parametrize("limits", [{"per_s": PER_S}, {"in_flight": 1}])
def test_competing_watch_loops(node, limits):
    def increment(pipeline):
        value = int(pipeline.get("n") or 0)
        pipeline.multi()
        pipeline.set("n", value + 1)

    def count():
        with redis_client(node) as client:
            for _ in range(15):
                client.transaction(increment, "n")

    with limited(node, **limits):
        in_threads(4, count)
    assert node.get("n")[1]["value"] == "60"


def test_scans_with_more_pages_than_the_burst(node):
    keys = [f"k{number:04}" for number in range(MANY)]
    with limited(node, 2 * MANY), redis_client(node) as client:
        pipeline = client.pipeline(transaction=False)
        for key in keys:
            pipeline.set(key, "v")
        pipeline.execute()
        assert sorted(key.decode() for key in client.scan_iter(count=1)) == keys
        pages = [eventually(lambda: (answer := node.request("GET", "/kv?limit=1"))[0] == 200 and answer[1])]
        while cursor := pages[-1]["cursor"]:
            pages.append(node.request("GET", f"/kv?limit=1&cursor={cursor}")[1])
        assert [item["key"] for page in pages for item in page["items"]] == keys


@pytest.mark.parametrize("limits", [{"per_s": 20}, {"in_flight": 1}])
def test_an_http_pipeline_keeps_its_order(node, limits):
    steps = [put("/kv/k", b"%d" % number) * 2 + get("/kv/k") + get("/kv?prefix=k") for number in range(15)]
    with limited(node, **limits), socket.socket() as connection:
        connection.settimeout(TIMEOUT_S)
        connection.connect(("127.0.0.1", node.http_port))
        connection.sendall(b"".join(steps))
        for number in range(len(steps)):
            for _ in range(4):
                assert b'"value":"%d"' % number in read_response(connection)[1]


@pytest.mark.parametrize("limits", [{"per_s": PER_S}, {"in_flight": 4}])
def test_concurrent_requests_of_the_client_library(node, limits):
    async def count():
        async with fastkv.AsyncClient(node.endpoint, timeout=60) as kv:
            return await asyncio.gather(*(kv.incr("n") for _ in range(MANY)))

    with limited(node, MANY if "per_s" in limits else 0, **limits):
        assert sorted(asyncio.run(count())) == list(range(1, MANY + 1))


def test_a_client_that_repeats_a_sequence_of_single_requests(node):
    def read_and_write():
        return all(node.get("k")[0] != 429 for _ in range(5)) and node.put("k", "v")[0] != 429

    with limited(node, per_s=20):
        eventually(lambda: not read_and_write(), every_s=0, what="a refusal")
        for _ in range(3):
            eventually(read_and_write, every_s=0, what="a complete sequence")


def test_parts_and_single_requests_do_not_starve_each_other(node):
    with limited(node), redis_client(node) as client, EtcdClient(node.etcd_url) as etcd:
        with repeating(lambda: node.get("k")):
            assert len(client.pipeline().incr("a").incr("b").execute()) == 2
            pipeline = client.pipeline(transaction=False)
            for _ in range(PER_S):
                pipeline.incr("n")
            assert pipeline.execute()[-1] == PER_S
            assert len(eventually(lambda: keep_alive(etcd, PER_S), every_s=0, what="a stream")) == PER_S
        with repeating(lambda: client.pipeline().incr("a").incr("b").execute()):
            for _ in range(PER_S):
                eventually(lambda: node.get("n")[0] == 200, what="a single request")


def test_a_single_command_is_refused_and_a_departed_client_waits_no_longer(node):
    with limited(node, per_s=2), redis_client(node) as client:
        with pytest.raises(redis.BusyLoadingError, match="rate limit"):
            [client.get("k") for _ in range(1000)]
        with socket.create_connection(("127.0.0.1", node.raft_port), TIMEOUT_S) as leaving:
            leaving.sendall(b"INCR n\r\n" * 1000)
            leaving.shutdown(socket.SHUT_WR)
            replies = leaving.makefile("rb").readlines()
        assert len(replies) == 1000
        assert b"rate limit" in replies[-1]


def test_a_user_over_its_limit_uses_nothing_of_its_address(tmp_path):
    settings = {"limits": {"user_requests_per_s": 5, "address_requests_per_s": 50}}
    with running_secure_cluster(tmp_path, 1, tls=False, settings=settings, in_process=True) as (node,):
        add_user([node], "greedy", "admin")
        service = node.runtime.service
        refused = service.addresses.refused
        for _ in range(500):
            node.request("GET", "/kv/k", headers={"Authorization": "Bearer greedy.secret"})
        assert service.users.refused > 0
        assert service.addresses.refused == refused
