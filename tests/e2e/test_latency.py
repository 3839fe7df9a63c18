"""Every published latency lies within the interval that the client saw, and excludes waiting that it asked for."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from types import SimpleNamespace

import pytest
import redis

import fastkv
from fastkv.chaos.local.ports import HOST
from tests.api.etcd.client import EtcdClient
from tests.e2e.scrape import Scrape
from tests.framework.cluster import eventually, running_cluster

pytestmark = pytest.mark.e2e
IDLE_S = 0.04
REQUESTS = 5


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1, etcd=True) as (node,):
        yield node


@pytest.fixture(scope="module")
def clients(node):
    """Open one lasting connection for each API."""
    with (
        redis.Redis(HOST, node.raft_port, socket_timeout=60) as resp,
        fastkv.connect(node.endpoint) as binary,
        EtcdClient(node.etcd_url) as etcd,
        closing(HTTPConnection(HOST, node.http_port, timeout=60)) as connection,
    ):

        def http(target):
            connection.request("GET", target)
            return connection.getresponse().read()

        resp.config_set("slowlog-log-slower-than", 0)
        yield SimpleNamespace(redis=resp, binary=binary, etcd=etcd, http=http)


@contextmanager
def published(node, op):
    """Yield an object that afterwards has the increase of an operation's metrics."""
    before, found = Scrape(node), SimpleNamespace()
    yield found

    def increase(name, **labels):
        return after.of(name, op=op, **labels) - before.of(name, op=op, **labels)

    after = Scrape(node)
    found.counted = sum(increase("requests_total", code=code) for code in after.labelled("requests_total", "code"))
    found.timed, found.seconds = increase("request_duration_seconds_count"), increase("request_duration_seconds_sum")


def slow_log(clients):
    return b"\n".join(entry["command"] for entry in clients.redis.slowlog_get(-1))


def console_load(node):
    return node.request("GET", "/cluster/overview")[1]["members"][0]["load"]


ORDINARY = {
    "Redis read": ("get", lambda c: c.redis.get("k")),
    "Redis write": ("put", lambda c: c.redis.set("k", "v")),
    "Redis transaction": ("redis_exec", lambda c: c.redis.pipeline().incr("n").execute()),
    "Redis session": ("redis_role", lambda c: c.redis.role()),
    "binary read": ("get", lambda c: c.binary.get("k")),
    "binary write": ("put", lambda c: c.binary.put("k", "v")),
    "HTTP": ("get", lambda c: c.http("/kv/k")),
    "etcd read": ("etcd_range", lambda c: c.etcd.call("KV/Range", key=b"k")),
    "etcd write": ("etcd_put", lambda c: c.etcd.call("KV/Put", key=b"k")),
}


@pytest.mark.parametrize(("op", "send"), ORDINARY.values(), ids=ORDINARY)
def test_idle_time_is_not_latency(node, clients, op, send):
    seen_s = 0.0
    with published(node, op) as metrics:
        for _ in range(REQUESTS):
            clients.redis.ping()        # reads the clock without making the node run
            time.sleep(IDLE_S)
            began = time.monotonic()
            send(clients)
            seen_s += time.monotonic() - began
    assert metrics.counted == metrics.timed == REQUESTS
    assert 0 < metrics.seconds <= seen_s


def test_the_latency_of_a_read_includes_its_execution(node, clients):
    clients.redis.slowlog_reset()
    with published(node, "redis_eval_ro") as metrics:
        clients.redis.eval_ro("for i = 1, 20000 do end", 0)
    [executed_us] = [each["duration"] for each in clients.redis.slowlog_get(-1) if b"EVAL_RO" in each["command"]]
    assert 1e6 * metrics.seconds >= executed_us


@pytest.mark.parametrize("command", ["BRPOP none 0.05", "BZPOPMIN none 0.05", "XREAD BLOCK 50 STREAMS none $"])
def test_a_command_that_blocks_is_counted_but_not_timed(node, clients, command):
    name, before = command.split()[0].lower(), console_load(node)
    with published(node, f"redis_{name}") as metrics:
        assert not clients.redis.execute_command(*command.split())
    assert (metrics.counted, metrics.timed) == (1, 0)
    stats, after = clients.redis.info("commandstats")[f"cmdstat_{name}"], console_load(node)
    assert (stats["calls"], stats["usec"]) == (1, 0)
    assert (after["reads"], after["writes"]) == (before["reads"], before["writes"])
    assert sum(after[kind] - before[kind] for kind in ("read_count", "write_count")) == 1


def test_a_blocking_command_that_finds_an_element_is_timed(node, clients):
    assert clients.redis.blpop("ready", 0.01) is None
    clients.redis.rpush("ready", "job")
    with published(node, "redis_blpop") as metrics:
        clients.redis.blpop("ready")
    assert metrics.counted == metrics.timed == 1


def test_a_pipeline_is_timed_from_the_end_of_its_blocked_command(node, clients):
    with ThreadPoolExecutor() as pool, published(node, "incr") as metrics:
        replies = pool.submit(clients.redis.pipeline(transaction=False).blpop("jobs", 60).incr("done").execute)
        eventually(lambda: clients.redis.info("clients")["blocked_clients"], within_s=30, what="a blocked client")
        time.sleep(5 * IDLE_S)
        began = time.monotonic()
        clients.redis.rpush("jobs", "job")
        replies.result()
        seen_s = time.monotonic() - began
    assert 0 < metrics.seconds <= seen_s


@pytest.mark.parametrize("watched", [(), ("w",)], ids=["fast path", "session"])
def test_queued_commands_do_not_hide_the_latency_of_their_transaction(node, clients, watched):
    def queue(pipeline):
        pipeline.multi()
        pipeline.sadd("set", 1).sadd("set", 2)

    with published(node, "redis_sadd") as queued, published(node, "redis_exec") as executed:
        clients.redis.transaction(queue, *watched)
    assert (queued.counted, queued.timed, executed.timed) == (2, 0, 1)


@pytest.mark.parametrize(
    ("op", "target"), [("wait", "/kv/none?after=0&wait=0.05"), ("hotkeys", "/cluster/hotkeys?seconds=1")]
)
def test_an_http_request_that_waits_is_counted_but_not_timed(node, clients, op, target):
    with published(node, op) as metrics:
        clients.http(target)
    assert (metrics.counted, metrics.timed) == (1, 0)
    assert target.encode() not in slow_log(clients)


def test_a_watch_is_counted_but_not_timed(node):
    with published(node, "watch") as metrics, socket.create_connection((HOST, node.http_port), 60) as connection:
        connection.sendall(b"GET /watch?key=k HTTP/1.0\r\n\r\n")
        assert b" 200 " in connection.recv(4096)
        connection.shutdown(socket.SHUT_WR)
        while connection.recv(4096):
            pass
    assert (metrics.counted, metrics.timed) == (1, 0)


def test_a_stream_that_waits_for_its_reader_is_counted_but_not_timed(node, clients):
    clients.binary.put_many({f"large/{n}": "v" * 4000 for n in range(5000)})       # more pages than the sockets hold

    def has_unsent_page():
        return any(each["buffered_bytes"] > 256 << 10 for each in node.request("GET", "/cluster/clients")[1]["clients"])

    with published(node, "scan") as metrics, closing(HTTPConnection(HOST, node.http_port, timeout=60)) as connection:
        connection.request("GET", "/kv?prefix=large/", headers={"Accept": "application/x-ndjson"})
        # A page is also unsent just before it is written, but the sockets are full after a few of those.
        eventually(lambda: all(has_unsent_page() for _ in range(20)), within_s=60, what="a stalled stream")
        connection.getresponse().read()
    assert (metrics.counted, metrics.timed) == (1, 0)


def test_only_a_free_lock_is_timed(node, clients):
    with ThreadPoolExecutor() as pool, published(node, "etcd_lock") as metrics:
        held = clients.etcd.call("Lock/Lock", name=b"lock")
        waiter = pool.submit(clients.etcd.call, "Lock/Lock", name=b"lock")
        eventually(lambda: Scrape(node)["watchers"], within_s=30, what="a waiter")
        clients.etcd.call("Lock/Unlock", key=held.key)
        waiter.result()
    assert (metrics.counted, metrics.timed) == (2, 1)
