"""When old entries are dropped, when a fetched snapshot replaces the log, and when it is unnecessary."""

from typing import Any

import pytest

from fastkv.kv.store import SnapshotInfo
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.raft.messages import APPEND_REPLY, Message
from tests.kv.machine import Harness
from tests.raft.single_node import SingleNode
from tests.sim.memory_store import MemoryStore, StoredState


class Log:
    """Notes from where it was to begin anew."""

    def __init__(self) -> None:
        self.restarted: list[tuple[int, int]] = []

    def has_space(self, nbytes: int) -> bool:
        return True

    def restart(self, index: int, term: int) -> int:
        self.restarted.append((index, term))
        return 1

    def notify_at(self, ticket: int) -> bool:
        return True


@pytest.mark.parametrize(("index", "begins"), [(2, False), (3, False), (4, True)])
def test_locally_committed_entries_need_no_snapshot(index: int, begins: bool) -> None:
    """Though it is not applied yet: the next turn may do that, while the log is being replaced."""
    member = SingleNode(1, 1, 1, commit=3)
    assert member.raft.applied_index < 2
    log: Any = Log()
    machine = Harness().machine
    store = MemoryStore(StoredState())
    installation = SnapshotInstaller(member.raft, machine, store, log, keep_bytes=0, on_installed=lambda: None)
    installation.fetched(SnapshotInfo(index, 1, 0, 0, ""))
    installation.advance()
    assert log.restarted == ([(index, 1)] if begins else [])
    assert installation.busy == installation.restarting == begins


def test_entries_stay_in_memory_until_every_member_has_them(three):
    raft = three.node.raft
    three.lead()
    three.put(b"k", b"kept for who lags")
    three.node.run_iteration()
    three.sync()
    for follower, kept in (("node-2", True), ("node-3", False)):
        three.receive(Message(APPEND_REPLY, follower, "node-1", 1, index=2))
        three.ticks(2 * raft.parameters.heartbeat_ticks)
        assert (raft.applied_index, raft.log.nbytes_in_memory > 0) == (2, kept)
    assert [segment.last_index for segment in three.node.entries(2, 1000, 10)] == [2]
