"""The heaviest Redis commands cause no election at the default election timeout. It needs a quiet machine."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.e2e.scrape import metric
from tests.framework.cluster import FAST_ELECTIONS, Cluster, Node, eventually, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(300)]

TOO_LONG = "and the limit is"
SETTINGS = FAST_ELECTIONS + "limits: {request_duration_ms: 1000, request_memory_bytes: 256MiB}"
"""Lower than the defaults, which `test_long_requests.py` uses."""
ENDLESS = "while true do end"
WORST_SCRIPTS = {
    "loop": ENDLESS,
    "caught": "while true do pcall(function() while true do end end) end",
    "find": "return string.find(string.rep('a', 3000), '.-.-.-.-.-b')",
    "cjson": "local t = {1} for i = 1, 40 do t = {t, t} end return #cjson.encode(t)",
    "reply": "local t = {1} for i = 1, 40 do t = {t, t} end return t",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster"), extra=SETTINGS) as started:
        yield started


def client(node: Node) -> redis.Redis:
    return redis.Redis("127.0.0.1", node.raft_port, socket_timeout=120, retry=Retry(NoBackoff(), 0))


@contextmanager
def same_term(cluster: Cluster) -> Iterator[redis.Redis]:
    """Yield a client of the leader. Afterwards, check that all nodes have applied everything without an election."""
    leader = cluster.leader()
    with client(leader) as connection:
        connection.flushall()
        term = metric(leader, "raft_term")
        yield connection
        count = connection.incr("after")
    for node in cluster:
        with client(node) as connection:
            assert connection.get("after") == b"%d" % count
        assert metric(node, "raft_term") == term


def fill(connection: redis.Redis, command: str, key: str, count: int) -> None:
    for start in range(0, count, 5000):
        connection.execute_command(command, key, *range(start, start + 5000))


@pytest.mark.parametrize("name", WORST_SCRIPTS)
def test_the_worst_scripts_change_nothing(cluster: Cluster, name: str) -> None:
    with same_term(cluster) as connection:
        with pytest.raises(redis.ResponseError, match=TOO_LONG):
            connection.eval("redis.call('set', 'k', 1) " + WORST_SCRIPTS[name], 0)
        assert not connection.exists("k")


@pytest.mark.timeout(600)
def test_commands_on_a_million_elements(cluster: Cluster) -> None:
    count = 1_000_000
    with same_term(cluster) as connection:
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
        eventually(lambda: connection.dbsize() == 0, within_s=60, what="the expiry")


def test_the_largest_entry(cluster: Cluster) -> None:
    script = "local v = string.rep('x', ARGV[1]) for i = 1, 24000 do redis.call('set', 'k' .. i, v) end"
    with same_term(cluster) as connection:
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
def test_pipelines_of_the_longest_requests(cluster: Cluster, mode: str, command: str) -> None:
    def run(node: Node) -> list[object]:
        with client(node) as connection:
            pipeline = connection.pipeline(transaction=False).execute_command(mode)
            for _ in range(2):
                pipeline.execute_command(command, ENDLESS, 0)
            return pipeline.execute(raise_on_error=False)[1:]

    with same_term(cluster), ThreadPoolExecutor(4) as pool:
        for replies in pool.map(run, [cluster.leader()] * 4):
            assert [isinstance(reply, redis.RedisError) for reply in replies] == [True] * 2


def test_queued_scripts_that_use_all_their_memory(tmp_path: Path) -> None:
    scripts = [
        "local t = {} for i = 1, 1e9 do t[i] = i .. 'x' end",
        "local t = {} for i = 1, 1e9 do t[i .. 'x'] = {} end",
        "local t = {} for i = 1, 4e6 do t[i] = i end while true do table.concat(t) end",
    ]
    with (
        running_cluster(tmp_path, extra=FAST_ELECTIONS) as cluster, same_term(cluster) as connection,
        ThreadPoolExecutor(len(scripts)) as pool,
    ):  # fmt: skip
        for call in [pool.submit(connection.eval, script, 0) for script in scripts]:
            assert TOO_LONG in str(call.exception())


@pytest.mark.parametrize("command", ["eval", "eval_ro"])
@pytest.mark.parametrize("at", ["leader", "followers"])
def test_others_progress_among_the_longest_requests(cluster: Cluster, command: str, at: str) -> None:
    stop, errors = threading.Event(), []
    nodes = [cluster.leader()] * 2 if at == "leader" else cluster.followers()

    def repeat(node: Node) -> None:
        with client(node) as connection:
            while not stop.is_set():
                with pytest.raises(redis.ResponseError) as refused:
                    connection.execute_command(command, ENDLESS, 0)
                errors.append(str(refused.value))

    with same_term(cluster) as connection, ThreadPoolExecutor(len(nodes)) as pool:
        running = [pool.submit(repeat, node) for node in nodes]
        try:
            eventually(lambda: errors, within_s=60, what="the first script")
            for number in range(1, 3):
                assert connection.incr("count") == number
                assert connection.get("count") == b"%d" % number
        finally:
            stop.set()
        for each in running:
            each.result()
