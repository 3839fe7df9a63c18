"""For whom a node keeps more of its log, and how much of its disk that may take."""

import sys
from types import SimpleNamespace

import pytest

from fastkv.node.replication.catch_up import SILENT_TIMEOUTS
from fastkv.node.replication.disk_budget import MIB
from fastkv.raft.messages import APPEND_REPLY, BUSY, HEARTBEAT_REPLY, Message
from fastkv.storage.interfaces import DiskUsage
from tests.node.conftest import Bench


def pass_time(three: Bench, ticks: int, *replying: str) -> None:
    """Let node-2 acknowledge everything, and the `replying` members only the heartbeats."""
    raft = three.node.raft
    for _ in range(ticks):
        three.ticks(1)
        three.receive(Message(APPEND_REPLY, "node-2", "node-1", 1, index=raft.log.last_index))
        for member in replying:
            three.receive(Message(HEARTBEAT_REPLY, member, "node-1", 1))


def allowed_bytes(three: Bench) -> int:
    node = three.node
    return node.parts.admission.catch_up_limit_bytes(node.parts.ticks.now, keeps_log=node.parts.catch_up.keeps_log)


@pytest.fixture
def silent(three: Bench) -> Bench:
    """A leader whose member node-3 has fallen silent while it was behind."""
    three.lead()
    three.put(b"missed")
    pass_time(three, 3 * three.node.raft.parameters.election_ticks, "node-3")
    pass_time(three, 2 * three.node.raft.parameters.election_ticks)
    return three


def test_nothing_more_is_kept_for_a_member_that_died_while_it_was_up_to_date(three: Bench) -> None:
    three.lead()
    pass_time(three, three.node.raft.parameters.election_ticks, "node-3")
    three.node.peers.lost("node-3")
    three.put(b"missed")
    pass_time(three, 2 * three.node.raft.parameters.election_ticks)
    assert not allowed_bytes(three)


def test_a_silent_member_is_given_up_unless_it_is_busy(silent: Bench) -> None:
    half = SILENT_TIMEOUTS * silent.node.parts.parameters.snapshot_timeout_ticks // 2
    pass_time(silent, half)
    silent.receive(Message(BUSY, "node-3", "node-1", 0))
    pass_time(silent, half + half // 2)
    assert allowed_bytes(silent)
    pass_time(silent, half)
    assert not allowed_bytes(silent)


def test_nothing_more_is_kept_once_the_member_has_caught_up(silent: Bench) -> None:
    silent.receive(Message(APPEND_REPLY, "node-3", "node-1", 1, index=silent.node.raft.log.last_index))
    pass_time(silent, silent.node.raft.parameters.election_ticks)
    assert not allowed_bytes(silent)


@pytest.mark.parametrize(("free_mib", "allowed"), [(900, sys.maxsize), (200, 50 * MIB), (20, 0)])
def test_a_silent_member_gets_only_what_the_disk_can_spare(silent: Bench, free_mib: int, allowed: int) -> None:
    usage = DiskUsage(1000 * MIB, free_mib * MIB, reserved_bytes=0, reusable_bytes=0, store_bytes=0)
    silent.node.disk_budget._disk = SimpleNamespace(usage=usage, reserve=lambda nbytes, leave_bytes: None)
    silent.node.parts.admission.update(silent.node.parts.ticks.now)
    assert allowed_bytes(silent) == allowed
    assert not silent.node.parts.admission.awaits_follower(silent.node.parts.ticks.now), "writers do not wait for it"
