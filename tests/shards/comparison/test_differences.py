"""In each state, shards reply as a real Redis Cluster does, except for the differences in docs/redis-cluster.md."""

import subprocess
import time

import pytest

from fastkv.chaos.local.polling import PATIENCE_S
from fastkv.chaos.local.ports import HOST, free_ports
from tests.api.redis.real_redis import both_installed
from tests.framework.clients import wait_for_port
from tests.shards.comparison import listed
from tests.shards.comparison.facts import SLOW_TOOLS, TOOLS, Reader, list_requests
from tests.shards.comparison.pair import Pair

CHANGES = {
    listed.HEALTHY: [],
    listed.MOVING: [Pair.begin_move],
    listed.MOVED: [Pair.begin_move, Pair.finish_move],
    listed.DEAD_REPLICA: [Pair.kill_replica],
    listed.DEAD_PRIMARY: [Pair.kill_primary],
    listed.ONE_OF_TWO: [Pair.kill_shard],
    listed.ONE_OF_THREE: [Pair.begin_move, Pair.finish_move, Pair.kill_shard],
}


def find_differences(pair, nodes, read) -> set[str]:
    """Return the facts that differ. `read` returns groups of facts, such as one for each protocol."""
    found = set()
    for redis, fastkv in zip(read(Reader(pair.redis, nodes)), read(Reader(pair.fastkv, nodes)), strict=True):
        expected, actual = dict(redis), dict(fastkv)
        assert expected
        for fact in expected.keys() | actual.keys():
            if expected.get(fact) != actual.get(fact):
                found.add(f"{fact}: {expected.get(fact, listed.ABSENT)} => {actual.get(fact, listed.ABSENT)}")
    return found


def check(pair, state, read, *, with_tools):
    """Compare until the result is as listed, because both sides need some time to notice a change."""
    nodes = [name for name in pair.alive if (state, name) != (listed.MOVING, "c1")]     # no client knows a standby
    forms = [(row, form) for row, forms in listed.LISTED.items() for form in forms if state in form.states]
    deadline = time.monotonic() + PATIENCE_S
    while True:
        found = find_differences(pair, nodes, read)
        problems = [f"not listed: {each}" for each in sorted(found) if not any(f.matches(each) for _, f in forms)]
        due = [(row, form) for row, form in forms if form.needs_tools == with_tools]
        problems += [f"no longer exists: {row}: {form}" for row, form in due if not any(map(form.matches, found))]
        if not problems:
            return
        assert time.monotonic() < deadline, "\n".join(["node, fact: Redis => fastkv", *problems])
        time.sleep(1)


def read_replies(reader):
    return [reader.replies(2), reader.replies(3)]


def start_exporter(deployment) -> int:
    (port,) = free_ports(1)
    command = ["prometheus-redis-exporter", "-redis.addr", "", "-web.listen-address", f"{HOST}:{port}"]
    deployment.callback(deployment.enter_context(subprocess.Popen(command)).kill)
    wait_for_port(port)
    return port


def test_the_page_lists_the_same_differences():
    assert listed.rows_of_page() == list(listed.LISTED)


@pytest.mark.e2e
@both_installed
def test_shards_without_replicas(deployment):
    pair = Pair(deployment, 1)
    subcommands = {each[0].decode().upper() for each in pair.redis["a1"]("COMMAND INFO cluster")[0][-1]}
    assert subcommands <= {"|".join(request.split()[:2]) for request in list_requests(["a1"])}
    check(pair, listed.ALONE, read_replies, with_tools=False)


@pytest.mark.e2e
@pytest.mark.long
@both_installed
@pytest.mark.needs("redis-cli", "prometheus-redis-exporter")
@pytest.mark.parametrize("state", CHANGES)
def test_shards_with_replicas(deployment, state):
    pair = Pair(deployment, 3)
    for change in CHANGES[state]:
        change(pair)
    check(pair, state, read_replies, with_tools=False)
    port = start_exporter(deployment)
    slow_tools = SLOW_TOOLS if state == listed.MOVED else []

    def read_tools(reader):
        return [[*reader.tools(TOOLS, reader.nodes), *reader.tools(slow_tools, ["a2"])], reader.series(port)]

    check(pair, state, read_tools, with_tools=True)
