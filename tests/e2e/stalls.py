"""Steady writes, and the short stalls that a long transfer must survive."""

import itertools
import os
import signal
import time
from collections.abc import Callable

from tests.e2e.background import Background
from tests.framework.cluster import TOLERANT_ELECTION_MS, Node, eventually

MIB = 1 << 20
STALL_S = 1.5 * TOLERANT_ELECTION_MS / 1000
VALUE = bytes(range(32, 127)) * 500
SHORT_LOGS = {
    "raft": {"snapshot_log_bytes": MIB},
    "storage": {"segment_bytes": MIB, "checkpoint_wal_bytes": MIB, "checkpoint_age_s": 1},
}


class SteadyWrites(Background):
    """Overwrites a few keys at up to 2 MB/s. It ends after `limit_bytes`, however slow the machine is."""

    FIRST_WRITES = 1

    def __init__(self, put: Callable[[str, bytes], object], limit_bytes: int = 1 << 30) -> None:
        super().__init__(self._write)
        self._put = put
        self._count = limit_bytes // len(VALUE)

    def _write(self) -> None:
        for number in itertools.takewhile(lambda _: not self.ended.is_set(), range(self._count)):
            began = time.monotonic()
            self._put(f"steady/{number % 20}", VALUE)
            self.writes += 1
            self.ended.wait(began + len(VALUE) / 2e6 - time.monotonic())


def fill(put: Callable[[str, bytes], object], nbytes: int) -> int:
    """Write this much, and return the number of keys."""
    count = nbytes // len(VALUE)
    for number in range(count):
        put(f"bulk/{number}", VALUE)
    return count


def stall() -> None:
    """Let the time of a stall pass."""
    time.sleep(STALL_S)


def pause(node: Node) -> None:
    """Suspend a node for the time of a stall."""
    with node.paused():
        stall()


def pause_process(pid: int) -> None:
    """Suspend another process of the test for the time of a stall."""
    os.kill(pid, signal.SIGSTOP)
    try:
        stall()
    finally:
        os.kill(pid, signal.SIGCONT)


def change_leader(*nodes: Node) -> None:
    """Move the leadership to another of these nodes. Unlike `Cluster.leader`, this waits for no other node."""
    leader = eventually(lambda: nodes[0].health()["leader"], what="a leader")
    successor = next(node for node in nodes if node.node_id != leader)

    def leads() -> bool:
        successor.request("POST", "/cluster/leader", {"to": successor.node_id})
        return successor.health()["leader"] == successor.node_id

    eventually(leads, what=f"{successor.node_id} to lead")
