"""Nodes that are paused for longer than an election timeout never serve stale data afterwards.

`test_clocks` shows that these reads can detect stale data: they do so when a lease uses a clock that stops with the
machine.
"""

import itertools
import time
from pathlib import Path

import pytest

from fastkv._core.codes import Consistency, FrameFlag, Opcode
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv.client.addresses import Address
from fastkv.loadgen import runner
from fastkv.wire.client import decode_stale_prefix, encode_get
from tests.e2e.background import LIMIT_S
from tests.faults.stale_reads import PendingReads, StaleReadChecker
from tests.faults.writes import write
from tests.framework.cluster import FAST_ELECTIONS, Cluster, Node, eventually, paused, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PAUSE_S = 0.5
"""Several election timeouts of 100 to 200 ms."""

both_kinds_of_reads = pytest.mark.parametrize("reads", ["read-index", "lease"])


@both_kinds_of_reads
@pytest.mark.sample
def test_a_leader_that_was_paused_serves_nothing_stale(tmp_path: Path, reads: str) -> None:
    with running_cluster(tmp_path, extra=f"{FAST_ELECTIONS}  reads: {reads}\n") as cluster:
        for number in range(4):
            before, after = f"{number} before", f"{number} after"
            assert write(cluster, "k", before)
            old = cluster.leader()
            others = [node for node in cluster if node is not old]
            questions = PendingReads(old)
            with paused(old):
                cluster.leader(among=others)
                assert write(cluster, "k", after, among=others)
                questions.ask("k")      # it finds them when it wakes up, before any message
            assert {value for _, value in questions.answers()} <= {after}
            eventually(
                lambda wanted=after, node=old: node.get("k")[1].get("value") == wanted,
                within_s=LIMIT_S, what="the new value on the one that was paused",
            )  # fmt: skip


@both_kinds_of_reads
@pytest.mark.timeout(240)
def test_any_node_that_was_paused_serves_nothing_stale(tmp_path: Path, reads: str) -> None:
    with (
        running_cluster(tmp_path, extra=f"{FAST_ELECTIONS}  reads: {reads}\n") as cluster,
        StaleReadChecker(cluster) as checker,
    ):
        for _ in range(2):
            pause(cluster, checker, [cluster.leader()])
        for follower in cluster.followers():
            pause(cluster, checker, [follower])
        for pair in itertools.combinations(cluster, 2):
            pause(cluster, checker, list(pair))
        for _ in range(2):
            pause(cluster, checker, list(cluster))
        eventually(
            lambda: all(checker.answered[node.node_id] for node in cluster),
            within_s=LIMIT_S, what="reads of every node",
        )
    assert checker.stale == []


def pause(cluster: Cluster, checker: StaleReadChecker, victims: list[Node]) -> None:
    """Have some nodes stand still, the others go on if they can; and ask all of them before anybody wakes up."""
    everybody = [PendingReads(node) for node in cluster]
    with paused(*victims):
        if len(victims) == 1:
            cluster.leader(among=[node for node in cluster if node not in victims])
            checker.until(10)
        time.sleep(PAUSE_S)             # there is nothing to wait for but the time itself
        floor = checker.floor
        for questions in everybody:
            questions.ask()
    for questions in everybody:
        for how, value in questions.answers():
            checker.saw(int(value), floor, f"{how} on {questions.node.node_id}, asked while it was paused")
    checker.until(10)


def test_the_age_of_a_stale_read_includes_the_pause(tmp_path: Path) -> None:
    with running_cluster(tmp_path, extra=FAST_ELECTIONS) as cluster:
        assert write(cluster, "k", "v")
        for node in cluster:
            others = [each for each in cluster if each is not node]     # a new heartbeat would prove it current
            with runner.connect(Address.parse(node.endpoint)) as connection, paused(*others):
                connection.settimeout(LIMIT_S)
                with paused(node):
                    began = time.monotonic()
                    time.sleep(PAUSE_S)
                    connection.sendall(encode_frame(Opcode.GET, 0, 0, 1, encode_get(b"k", Consistency.STALE_READ)))
                    paused_ms = (time.monotonic() - began) * 1000
                ((_, flags, _, _, body),) = FrameReader(1 << 16).feed(connection.recv(1 << 16))
            assert flags & FrameFlag.STALE
            _, age_ms = decode_stale_prefix(body)
            assert age_ms >= int(paused_ms), node.node_id
