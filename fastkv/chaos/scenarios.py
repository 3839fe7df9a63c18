"""The three kinds of runs: which faults, how often, how long, and under which load.

A schedule is drawn from the seed alone. Faults are dealt like cards, a whole deck after the other, so that none stays
away for long; the first one is given, so that even a short run has the fault that the mode is about.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from fastkv.chaos.faults import FAULTS, FaultStep

KIB = 1024


@dataclass(frozen=True, slots=True)
class FaultSpec:
    """A fault in a deck: how often it is there, and how long it lasts."""

    kind: str
    weight: int
    hold_s: tuple[float, float]


@dataclass(frozen=True, slots=True)
class WorkloadSpec:
    """How many clients a run has, and what they write."""

    cluster_clients: int
    """Clients of the library that know all nodes."""
    pinned_clients: int
    """Clients of the library that know one node only; so many for each."""
    http_clients: int
    """Clients that speak HTTP."""
    pause_s: float
    """How long a client waits between two operations, on average."""
    value_bytes: tuple[int, int]


@dataclass(frozen=True, slots=True)
class Mode:
    """A kind of run."""

    name: str
    first: tuple[str, ...]
    faults: tuple[FaultSpec, ...]
    gap_s: tuple[float, float]
    workload: WorkloadSpec
    log_bytes: int
    """How much of the log nodes keep for who was away: a few seconds of it."""
    required: tuple[str, ...] = ()
    """Faults without which the run was none of its kind."""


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
MODES = {
    mode.name: mode
    for mode in (
        Mode("random-failures", ("kill-leader", "pause-leader"), PROCESSES, (0.8, 2.0),
             WorkloadSpec(6, 1, 3, 0.03, (16, 512)), 512 * KIB, required=("kill-leader",)),
        Mode("network-partition", ("isolate-leader", "one-way"), PARTITIONS, (0.6, 1.5),
             WorkloadSpec(6, 1, 3, 0.03, (16, 512)), 512 * KIB, required=("isolate-leader",)),
        Mode("load-test-with-failures", ("kill-leader", "isolate-leader"), (*PROCESSES, *PARTITIONS), (2.0, 4.0),
             WorkloadSpec(32, 4, 8, 0.03, (256, 16_384)), 16 * 1024 * KIB, required=("kill-leader", "isolate-leader")),
    )
}  # fmt: skip
"""By name."""


def schedule(mode: Mode, seed: int, capabilities: Collection[str]) -> Iterator[FaultStep]:
    """The faults of a run, without end; `capabilities` are the network's."""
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
