"""Rounds of power loss on real nodes, each with its data directory on its own lossy disk.

Writers record acknowledged writes while the power of one node or of all nodes is cut: immediately or before some change
of the disk, and with or without a preceding kill and restart. At the end, every acknowledged write must exist and the
nodes' stores must have equal hashes. Nothing depends on which node leads or on timing.
"""

import random
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import fastkv
from fastkv.chaos.local.polling import WaitTimeoutError
from tests.e2e.background import Background
from tests.faults import component_runs
from tests.faults.lossy_disk import Kind, Loss
from tests.faults.lossy_mount import LossyMount
from tests.faults.storage_node import run_in_process
from tests.faults.storage_rounds import Outcome
from tests.framework.cluster import Cluster, Node, eventually

DEADLINE_S = 60.0
SETTINGS = """
raft: {election_timeout_ms: 1000, heartbeat_timeout_ms: 100, snapshot_log_bytes: 65536}
storage: {segment_bytes: 65536, memtable_bytes: 65536, checkpoint_age_s: 1, checkpoint_wal_bytes: 1048576,
          lmdb_map_bytes: 67108864}
"""
"""Small enough that a few hundred writes roll segments, write checkpoints, compact the log and require snapshots."""
WRITERS = 4
RETRY_DELAY_S = 0.02
"""The pause after a failed write, because all nodes may be down."""


class Writers(Background):
    """Threads that put unique keys and record which were acknowledged."""

    def __init__(self, endpoints: str) -> None:
        super().__init__(*(partial(self._write, f"writer-{number}") for number in range(WRITERS)))
        self.acknowledged: list[str] = []
        self._client = fastkv.connect(endpoints, exactly_once=False, timeout=3)

    def _write(self, name: str) -> None:
        number = 0
        while not self.ended.is_set():
            number += 1
            key = f"{name}/{number:06d}"
            try:
                self._client.put(key, value_of(key))
            except fastkv.FastKVError:
                self.ended.wait(RETRY_DELAY_S)     # not acknowledged
            else:
                with self.lock:
                    self.acknowledged.append(key)
                    self.writes += 1

    def _end(self) -> None:
        super()._end()
        self._client.close()


def value_of(key: str) -> str:
    """Return the value that the writers put for a key: 1 KB on average."""
    return f"{key} " * (len(key) + 13 * int(key[-2:]))


class LossyCluster(Cluster):
    """Nodes on lossy disks, which are unmounted on exit."""

    def __init__(self, directory: Path, nodes: int) -> None:
        super().__init__(directory, nodes, extra=SETTINGS)
        with ExitStack() as stack:
            self.disks = {name: stack.enter_context(LossyMount(directory / "data", name)) for name in self.nodes}
            self.cleanup.push(stack.pop_all())

    def lose_power(self, victims: list[Node], loss: Loss, seed: int) -> None:
        """Cut the power of these nodes' disks unless it is already off, kill the nodes, and remount."""
        for node in victims:
            self.disks[node.node_id].cut(loss, seed)
        for node in victims:
            node.kill()
        for node in victims:
            self.disks[node.node_id].power_on()

    def until_all_agree(self) -> list[int]:
        """Wait until all stores hold the same applied state. Return [applied index, revision, keys, state hash]."""
        metas: list[Any] = []

        def agree() -> bool:
            metas[:] = [run_in_process(component_runs.store_meta, node.data_path / "store")[0] for node in self]
            applied = {node.health().get("applied_index") for node in self}
            return all(metas) and {meta[0][0] for meta in metas} == applied and len(applied) == 1

        eventually(agree, within_s=DEADLINE_S, what="checkpoints of the same state on all nodes")
        hashes = {tuple(meta[0]) for meta in metas}
        assert len(hashes) == 1, f"the nodes' states differ: {hashes}"
        return list(metas[0][0])


def lost(endpoints: str, acknowledged: list[str]) -> list[str]:
    """Return the keys of the acknowledged writes that are missing."""
    with fastkv.connect(endpoints, timeout=DEADLINE_S) as client:
        return [key for key in acknowledged if client.get(key).value != value_of(key).encode()]


def node_round(seed: int, lossy: LossyCluster, cuts: int = 3) -> Outcome:
    """Cut the power several times under load, the last time on all nodes, and return what was lost."""
    rng, outcome = random.Random(seed), Outcome()
    lossy.start()
    with Writers(lossy.endpoints) as writers:
        writers.until(50)
        for _ in range(cuts - 1):
            _cut(rng, lossy, list(lossy) if rng.random() < 0.2 else [rng.choice(list(lossy))], writers, outcome)
        _cut(rng, lossy, list(lossy), writers, outcome)
    outcome.promised = len(writers.acknowledged)
    lossy.leader(within_s=DEADLINE_S)
    outcome.wrong += lost(lossy.endpoints, writers.acknowledged)
    outcome.events.append(f"in the end: {lossy.until_all_agree()}")
    return outcome


def _cut(
    rng: random.Random, lossy: LossyCluster, victims: list[Node], writers: Writers, outcome: Outcome
) -> None:
    loss, seed = rng.choice(list(Loss)), rng.getrandbits(32)
    crash_before = rng.random() < 0.5
    at, kinds = rng.randint(1, 150), rng.choice([[Kind.SYNC_NAMES], [Kind.SYNC], list(Kind)])
    at = 1 + at % 3 if kinds == [Kind.SYNC_NAMES] else at
    who = ", ".join(node.node_id for node in victims)
    outcome.events.append(f"{who}: {loss} (seed {seed}) at change {at} of {kinds}, crash before: {crash_before}")
    if crash_before:
        for node in victims:
            node.kill()
            lossy.disks[node.node_id].arm_cut(at, loss, seed, kinds)
            node.start()
        outcome.kills += len(victims)
    else:
        for node in victims:
            lossy.disks[node.node_id].arm_cut(at, loss, seed, kinds)
    with suppress(WaitTimeoutError):        # it depends on what the nodes happen to write
        eventually(lambda: any(lossy.disks[node.node_id].changes()["off"] for node in victims), within_s=5)
    lossy.lose_power(victims, loss, seed)
    outcome.cuts += len(victims)
    for node in victims:
        node.start()
    writers.until(rng.randint(20, 100))
    for node in victims:
        eventually(lambda node=node: _is_well(node), within_s=DEADLINE_S, what=f"{node.node_id} to be there again")  # type: ignore[misc]


def _is_well(node: Node) -> bool:
    """Return whether the node has a leader. Fail if it has exited."""
    assert node.running, f"{node.node_id} has ended: {node.log_text()[-1500:]}"
    return bool(node.health().get("leader"))
