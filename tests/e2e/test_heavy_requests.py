"""The heaviest requests of each API cause no election at the default election timeout. It needs a quiet machine."""

import resource
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import islice

import pytest
import redis

from fastkv.api.redis.replies import encode
from fastkv.codec import MAX_STEPS
from fastkv.loadgen import runner
from tests.api.etcd.client import etcd_client
from tests.api.etcd.gateway import b64, open_stream
from tests.api.etcd.watch_stream import WatchStream
from tests.framework.apis import Etcd, Gateway, Http
from tests.framework.clients import binary_client, redis_client
from tests.framework.cluster import FAST_ELECTIONS, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

CLIENTS = 9500
WATCHES = 10_000
ETCD_STEPS = 128
TOO_LONG = "and the limit is"
ENDLESS = "while true do end"
WORST_SCRIPTS = {
    "loop": ENDLESS,
    "caught": "while true do pcall(function() while true do end end) end",
    "find": "return string.find(string.rep('a', 3000), '.-.-.-.-.-b')",
    "cjson": "local t = {1} for i = 1, 40 do t = {t, t} end return #cjson.encode(t)",
    "reply": "local t = {1} for i = 1, 40 do t = {t, t} end return t",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), extra=FAST_ELECTIONS, etcd=True) as started:
        yield started


@pytest.fixture(scope="module")
def limited(tmp_path_factory):
    """Start nodes with lower limits than the defaults, which `test_long_requests.py` uses."""
    settings = {"limits": {"request_duration_ms": 1000, "request_memory_bytes": "256MiB"}}
    with running_cluster(tmp_path_factory.mktemp("limited"), extra=FAST_ELECTIONS, settings=settings) as started:
        yield started


@contextmanager
def same_term(cluster):
    """Yield the leader. Check that all nodes then apply everything without an election, and delete the keys."""
    leader = cluster.leader()
    term = leader.metric("raft_term")
    yield leader
    assert leader.put("after", "value")[0] in (200, 201)
    states = {(node.get("after")[0], node.metric("raft_term")) for node in cluster}
    with redis_client(leader) as connection:
        connection.flushall()
    assert states == {(200, term)}


def receive_until(connection, wanted):
    received = b""
    while wanted not in received:
        more = connection.recv(1 << 16)
        assert more, f"the connection was closed before {wanted!r}"
        received = received[-len(wanted) :] + more


@contextmanager
def many_clients(port, request, confirmation):
    """Connect to a node without an etcd port, which would take half of its file descriptors."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 2 * CLIENTS + 500:
        pytest.skip(f"the open file limit of {hard} is too low for {CLIENTS} clients")
    with ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        connections = []
        for _ in range(CLIENTS):
            connections.append(stack.enter_context(socket.create_connection(("127.0.0.1", port), 60)))
            connections[-1].sendall(request)
        for connection in connections:
            receive_until(connection, confirmation)
        yield connections


def test_a_transaction_of_many_steps_over_http(cluster):
    with same_term(cluster) as leader, Http(leader) as client:
        for _ in range(3):
            client.transact({f"k{number}": "v" for number in range(MAX_STEPS)})


@pytest.mark.parametrize(("api", "total_bytes"), [(Etcd, 16 << 20), (Gateway, 12 << 20)])
def test_an_etcd_transaction_of_many_bytes(cluster, api, total_bytes):
    put = {"value": b"v" * (total_bytes // ETCD_STEPS - 1024), "prev_kv": True}
    steps = [{"request_put": {"key": b"big/%d" % number, **put}} for number in range(ETCD_STEPS)]
    with same_term(cluster) as leader, api(leader) as client:
        for _ in range(2):
            assert len(client.send("KV/Txn", {"success": steps}).responses) == ETCD_STEPS


@pytest.mark.parametrize("api", [Etcd, Gateway])
def test_etcd_requests_that_return_many_keys(cluster, api):
    quarters = [{"key": b"list/%d" % number, "range_end": b"list/%d" % (number + 1)} for number in range(4)]
    with binary_client(cluster.leader()) as kv:
        kv.put_many({f"list/{number % 4}/{number}": "v" * 100 for number in range(100_000)})
    with same_term(cluster) as leader, api(leader) as client:
        for order in {}, {"sort_order": "DESCEND", "sort_target": "MOD"}:
            assert len(client.send("KV/Range", {"key": b"list/", "range_end": b"list0", **order}).kvs) == 100_000
        steps = [{"request_put": {"key": b"written"}}, *({"request_range": quarter} for quarter in quarters)]
        assert len(client.send("KV/Txn", {"success": steps}).responses) == len(steps)
        assert len(client.send("KV/DeleteRange", quarters[0] | {"prev_kv": True}).prev_kvs) == 25_000


def test_thousands_of_watches_on_a_grpc_stream(cluster):
    with same_term(cluster) as leader, etcd_client(leader) as etcd, WatchStream(etcd) as stream:
        for _ in range(WATCHES):
            stream.send(create_request={"key": b"grpc", "prev_kv": True})
        assert sum(response.created and not response.canceled for response in islice(stream, WATCHES)) == WATCHES
        for _ in range(3):
            leader.put("grpc", "v" * 100)
        assert len(stream.events(3 * WATCHES)) == 3 * WATCHES


def test_thousands_of_watches_on_a_json_stream(cluster):
    requests = [{"create_request": {"key": b64(b"json"), "prev_kv": True}}] * WATCHES
    with same_term(cluster) as leader, open_stream(leader.etcd_url, b"watch", *requests) as next_chunk:
        results = (chunk["result"] for chunk in iter(next_chunk, None))
        assert sum(result["created"] and "canceled" not in result for result in islice(results, WATCHES)) == WATCHES
        for _ in range(3):
            leader.put("json", "v" * 100)
        events = (event for result in results for event in result["events"])
        assert len(list(islice(events, 3 * WATCHES))) == 3 * WATCHES


@pytest.mark.alone
def test_thousands_of_http_watchers(limited):
    with same_term(limited) as leader:
        with many_clients(leader.http_port, b"GET /watch?key=k HTTP/1.1\r\nHost: [::1]\r\n\r\n", b"id: ") as watchers:
            for number in range(5):
                leader.put("k", f"value {number}")
            for watcher in watchers:
                receive_until(watcher, b"value 4")
        eventually(lambda: leader.metric("watchers") == 0, what="the watchers to be gone")


@pytest.mark.alone
def test_thousands_of_subscribers(limited):
    with same_term(limited) as leader, many_clients(leader.raft_port, b"SUBSCRIBE news\r\n", b":1\r\n") as subscribers:
        with redis_client(leader) as publisher:
            assert publisher.publish("news", "text") == CLIENTS
        for subscriber in subscribers:
            receive_until(subscriber, b"text")


def test_a_subscription_to_many_channels(cluster):
    with same_term(cluster) as leader, socket.create_connection(("127.0.0.1", leader.raft_port), 60) as subscriber:
        subscriber.sendall(encode([b"SUBSCRIBE", *(b"%d" % number for number in range(100_000))], 2))
        receive_until(subscriber, b":100000\r\n")


@pytest.mark.sample
def test_clients_cannot_crowd_out_peers(tmp_path):
    """The clients send far more at once than the leader can serve within even the tests' longer election timeout."""
    with running_cluster(tmp_path) as cluster, same_term(cluster) as leader:
        done = runner.run(leader.endpoint, runner.Workload({"put": 1}), connections=50, depth=20_000, count=1_000_000)
        assert done["ok"] + sum(done["errors"].values()) == 1_000_000
        assert done["ok"]
        assert set(done["errors"]) <= {"OVERLOADED", "OUTCOME_UNKNOWN"}     # on a slow machine, the last ones time out


def fill(connection, command, key, count):
    for start in range(0, count, 5000):
        connection.execute_command(command, key, *range(start, start + 5000))


@pytest.mark.parametrize("name", WORST_SCRIPTS)
@pytest.mark.alone
def test_the_worst_scripts_change_nothing(limited, name):
    with same_term(limited) as leader, redis_client(leader) as connection:
        with pytest.raises(redis.ResponseError, match=TOO_LONG):
            connection.eval("redis.call('set', 'k', 1) " + WORST_SCRIPTS[name], 0)
        assert not connection.exists("k")


@pytest.mark.alone
def test_commands_on_a_million_elements(limited):
    count = 1_000_000
    with same_term(limited) as leader, redis_client(leader) as connection:
        fill(connection, "sadd", "set", count)
        fill(connection, "rpush", "list", count)
        for command in ("sunionstore copy set set", "sort list store copy", "lrange list 0 -1", "smembers set"):
            try:
                reply = connection.execute_command(*command.split())
            except redis.ResponseError as error:
                assert TOO_LONG in str(error)  # noqa: PT017
                assert not connection.exists("copy")
            else:
                assert (reply if isinstance(reply, int) else len(reply)) == count
                connection.delete("copy")
        assert connection.delete("set") == 1
        connection.pexpire("list", 1)
        eventually(lambda: connection.dbsize() == 0, what="the expiry")


@pytest.mark.alone
def test_the_largest_entry(limited):
    script = "local v = string.rep('x', ARGV[1]) for i = 1, 24000 do redis.call('set', 'k' .. i, v) end"
    with same_term(limited) as leader, redis_client(leader) as connection:
        for nbytes in (int(4096 * 0.8**step) for step in range(20)):
            try:
                connection.eval(script, 0, nbytes)
                break
            except redis.ResponseError as error:
                assert TOO_LONG in str(error)  # noqa: PT017
                assert connection.dbsize() == 0
        assert connection.dbsize() == 24_000


@pytest.mark.parametrize(
    ("mode", "command"), [("READWRITE", "eval"), ("READWRITE", "eval_ro"), ("READONLY", "eval_ro")]
)
@pytest.mark.alone
def test_pipelines_of_the_longest_requests(limited, mode, command):
    def run(node):
        with redis_client(node) as connection:
            pipeline = connection.pipeline(transaction=False).execute_command(mode)
            for _ in range(2):
                pipeline.execute_command(command, ENDLESS, 0)
            return pipeline.execute(raise_on_error=False)[1:]

    with same_term(limited), ThreadPoolExecutor(4) as pool:
        for replies in pool.map(run, [limited.leader()] * 4):
            assert [isinstance(reply, redis.RedisError) for reply in replies] == [True] * 2


@pytest.mark.alone
def test_queued_scripts_that_use_all_their_memory(tmp_path):
    scripts = [
        "local t = {} for i = 1, 1e9 do t[i] = i .. 'x' end",
        "local t = {} for i = 1, 1e9 do t[i .. 'x'] = {} end",
        "local t = {} for i = 1, 4e6 do t[i] = i end while true do table.concat(t) end",
    ]
    with (
        running_cluster(tmp_path, extra=FAST_ELECTIONS) as cluster, same_term(cluster) as leader,
        redis_client(leader) as connection, ThreadPoolExecutor(len(scripts)) as pool,
    ):  # fmt: skip
        for call in [pool.submit(connection.eval, script, 0) for script in scripts]:
            assert TOO_LONG in str(call.exception())


@pytest.mark.parametrize("command", ["eval", "eval_ro"])
@pytest.mark.parametrize("at", ["leader", "followers"])
@pytest.mark.alone
def test_others_progress_among_the_longest_requests(limited, command, at):
    stop, errors = threading.Event(), []
    nodes = [limited.leader()] * 2 if at == "leader" else limited.followers()

    def repeat(node):
        with redis_client(node) as connection:
            while not stop.is_set():
                with pytest.raises(redis.ResponseError) as refused:
                    connection.execute_command(command, ENDLESS, 0)
                errors.append(str(refused.value))

    with same_term(limited) as leader, redis_client(leader) as connection, ThreadPoolExecutor(len(nodes)) as pool:
        running = [pool.submit(repeat, node) for node in nodes]
        try:
            eventually(lambda: errors, what="the first script")
            for number in range(1, 3):
                assert connection.incr("count") == number
                assert connection.get("count") == b"%d" % number
        finally:
            stop.set()
        for each in running:
            each.result()
