"""A stalled event loop costs no leadership, within a bound, and is reported."""

import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.framework.cluster import Cluster, Node, eventually
from tests.framework.security import running_secure_cluster

pytestmark = pytest.mark.e2e

STALLING_NODE = """
import ctypes, runpy, signal, sys
import fastkv.server.builder
fastkv.server.builder.MAX_BUSY_MS = int(sys.argv[1])
libc = ctypes.PyDLL(None)       # unlike CDLL, it keeps the GIL
signal.signal(signal.SIGUSR1, lambda *_: libc.sleep(3))
signal.signal(signal.SIGUSR2, lambda *_: libc.sleep(600))
sys.argv = sys.argv[sys.argv.index("fastkv") :]
runpy.run_module("fastkv", run_name="__main__")
"""
"""Runs a node whose loop stalls with the GIL held: on SIGUSR1 for three election timeouts, and on SIGUSR2 for good."""


@pytest.fixture
def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    tls, busy_ms = request.param
    settings = {"raft": {"election_timeout_ms": 1000}, "logging": {"level": "debug"}}
    wrap = sys.executable, "-c", STALLING_NODE, str(busy_ms)
    with running_secure_cluster(tmp_path, tls=tls, auth=False, settings=settings, wrap=wrap) as nodes:
        eventually(lambda: all(node.log_text().count("ready to send BUSY to") >= 2 for node in nodes), what="the links")
        yield nodes


def stall(*nodes: Node) -> None:
    """Stall the nodes, and wait until each has recovered and reports the stall."""
    name = "event_loop_stall_seconds_sum"
    before = {node: node.metric(name) for node in nodes}
    for node in nodes:
        node.process.send_signal(signal.SIGUSR1)
    eventually(lambda: all(node.metric(name) > before[node] + 2.5 for node in nodes), what="the stall")


@pytest.mark.parametrize(
    "cluster",
    [pytest.param((False, 60_000), id="plain", marks=pytest.mark.long), pytest.param((True, 60_000), id="tls")],
    indirect=True,
)
def test_a_stall_of_the_leader_or_of_all_followers_causes_no_election(cluster: Cluster) -> None:
    leader = cluster.leader()
    term = leader.metric("raft_term")
    stall(leader)
    stall(*cluster.followers())
    assert leader.put("key", "value")[0] in (200, 201)
    assert [node.metric("raft_term") for node in cluster] == [term] * 3


@pytest.mark.parametrize("cluster", [(False, 1500)], ids=["plain"], indirect=True)
def test_a_stuck_leader_is_replaced(cluster: Cluster) -> None:
    leader, followers = cluster.leader(), cluster.followers()
    leader.process.send_signal(signal.SIGUSR2)
    assert cluster.leader(among=followers).put("key", "value")[0] in (200, 201)
