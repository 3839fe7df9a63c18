"""The modes of a run: their faults, the frequency and duration of faults, and their workloads.

The schedule depends only on the seed. Each round injects all of the mode's faults in shuffled order, so no fault is
absent for long. The first faults are fixed, so that even a short run includes the mode's main faults.
"""

import random
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from fastkv.chaos.injection.faults import FAULTS, FaultStep

KIB = 1024


@dataclass(frozen=True, slots=True)
class FaultSpec:
    """A fault of a mode, with its number of occurrences per round and its range of durations."""

    kind: str
    weight: int
    hold_s: tuple[float, float]


@dataclass(frozen=True, slots=True)
class WorkloadSpec:
    """The clients of a run and the size of their values."""

    cluster_clients: int
    """Library clients that know all nodes."""
    pinned_clients: int
    """Library clients that know only one node, per node."""
    http_clients: int
    """HTTP clients."""
    pause_s: float
    """The mean pause between two operations of a client."""
    value_bytes: tuple[int, int]
    etcd_clients: int = 0
    """Clients of etcd's API, if the nodes serve it."""


@dataclass(frozen=True, slots=True)
class Mode:
    """A kind of run."""

    name: str
    first: tuple[str, ...]
    faults: tuple[FaultSpec, ...]
    gap_s: tuple[float, float]
    workload: WorkloadSpec
    log_bytes: int
    """How much log the nodes retain for lagging followers: a few seconds of writes."""
    required: tuple[str, ...] = ()
    """Faults without which the run is inconclusive."""
    sites: tuple[str, ...] = ()
    """Each has the run's number of nodes. The run then ends with the loss of the active one."""
    has_shards: bool = False
    """Whether the cluster is a shard, whose clients all use the Redis protocol. Most connect to a second shard."""


PROCESSES = (
    FaultSpec("kill-leader", 3, (1.0, 2.5)),
    FaultSpec("kill-follower", 2, (0.5, 3.0)),
    FaultSpec("pause-leader", 2, (0.5, 2.0)),
    FaultSpec("pause-follower", 1, (0.5, 2.5)),
    FaultSpec("pause-followers", 1, (1.0, 2.5)),
    FaultSpec("slow-links", 1, (1.0, 3.0)),
    FaultSpec("lossy-links", 1, (1.0, 3.0)),
    FaultSpec("half-open", 1, (1.0, 2.5)),
    FaultSpec("rolling-restart", 1, (0.0, 0.0)),
    FaultSpec("replace-member", 1, (0.2, 1.0)),
    FaultSpec("kill-all", 1, (0.0, 0.3)),
)
PARTITIONS = (
    FaultSpec("one-way", 3, (0.7, 2.5)),
    FaultSpec("isolate-leader", 2, (0.7, 2.5)),
    FaultSpec("isolate-node", 1, (0.7, 2.5)),
    FaultSpec("split", 2, (0.7, 2.5)),
    FaultSpec("bridge", 2, (0.7, 2.5)),
    FaultSpec("cut-clients", 1, (0.7, 2.0)),
    FaultSpec("flapping", 1, (1.0, 2.5)),
)
SITES = (
    FaultSpec("switch-site", 4, (0.5, 1.5)),
    FaultSpec("cut-sites", 2, (1.0, 4.0)),
    FaultSpec("lossy-sites", 1, (1.0, 3.0)),
    FaultSpec("kill-leader", 1, (1.0, 2.5)),
    FaultSpec("kill-follower", 1, (0.5, 3.0)),
    FaultSpec("isolate-leader", 1, (0.7, 2.5)),
    FaultSpec("isolate-node", 1, (0.7, 2.5)),
)
MODES = {
    mode.name: mode
    for mode in (
        Mode("random-failures", ("kill-leader", "pause-leader"), PROCESSES, (0.8, 2.0),
             WorkloadSpec(6, 1, 3, 0.03, (16, 512), 3), 512 * KIB, required=("kill-leader",)),
        Mode("network-partition", ("isolate-leader", "one-way"), PARTITIONS, (0.6, 1.5),
             WorkloadSpec(6, 1, 3, 0.03, (16, 512), 3), 512 * KIB, required=("isolate-leader",)),
        Mode("load-test-with-failures", ("kill-leader", "isolate-leader"), (*PROCESSES, *PARTITIONS), (2.0, 4.0),
             WorkloadSpec(32, 4, 8, 0.03, (256, 16_384), 8), 16 * 1024 * KIB,
             required=("kill-leader", "isolate-leader")),
        Mode("two-sites", ("switch-site", "cut-sites"), SITES, (0.8, 2.0), WorkloadSpec(6, 1, 3, 0.03, (16, 512), 3),
             512 * KIB, required=("switch-site", "cut-sites"), sites=("a", "b")),
        Mode("two-shards", ("kill-leader", "isolate-leader"), (*PROCESSES, *PARTITIONS), (0.8, 2.0),
             WorkloadSpec(9, 1, 0, 0.03, (16, 512)), 512 * KIB, required=("kill-leader", "isolate-leader"),
             has_shards=True),
    )
}  # fmt: skip
"""The modes by name."""


def schedule(mode: Mode, seed: int, capabilities: Collection[str]) -> Iterator[FaultStep]:
    """Yield the faults of a run indefinitely, skipping those that need a capability that the network lacks."""
    rng = random.Random(f"{mode.name} {seed}")
    specs = [spec for spec in mode.faults if FAULTS[spec.kind].needs is None or FAULTS[spec.kind].needs in capabilities]
    given = [next(spec for spec in specs if spec.kind == kind) for kind in mode.first]
    while True:
        faults = [spec for spec in specs for _ in range(spec.weight)]
        rng.shuffle(faults)
        for spec in given:
            faults.remove(spec)
        for spec in (*given, *faults):
            gap_s, hold_s = rng.uniform(*mode.gap_s), rng.uniform(*spec.hold_s)
            yield FaultStep(gap_s, spec.kind, hold_s, rng.random(), rng.random())
        given = []
