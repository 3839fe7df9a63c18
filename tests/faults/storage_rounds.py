"""Rounds of kills and power cuts on a node's storage layer; see `storage_node`.

A seed determines the round. In each cycle, a run is killed at some change of its disk, which leaves the page cache
intact. The next run therefore reads unsynced data and makes promises based on it, and later the power is cut. The node
must then start and keep all promises.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from tests.faults.lossy_disk import Kind, Loss
from tests.faults.lossy_mount import LossyMount
from tests.faults.storage_node import Plan, Promises, check, run_until_killed
from tests.storage.postgres.engines import LMDB, Engine

CYCLES = 3
NEVER = 1 << 30


@dataclass
class Outcome:
    """The result of a round."""

    wrong: list[str] = field(default_factory=list)
    """The violations; empty if the round passed."""
    events: list[str] = field(default_factory=list)
    """A log of the injected faults."""
    promised: int = 0
    cuts: int = 0
    kills: int = 0


def storage_round(seed: int, disk: LossyMount, snapshot: Path, engine: Engine = LMDB) -> Outcome:
    """Run a few cycles on a fresh disk."""
    rng = random.Random(seed)
    outcome, promises = Outcome(), Promises()
    data = disk.path / "data"
    for cycle in range(CYCLES):
        for _ in range(rng.randint(1, 2)):
            _kill(rng, disk, data, partial(_plan, rng, snapshot, engine), promises, outcome)
        _cut(rng, disk, data, partial(_plan, rng, snapshot, engine), promises, outcome)
        wrong = check(data, promises, engine)
        if wrong:
            outcome.wrong = [f"cycle {cycle}: {text}" for text in wrong]
            break
    outcome.promised = promises.index
    return outcome


def _moment(rng: random.Random) -> tuple[int, list[Kind]]:
    """Choose the n-th change of some kinds. Syncs are preferred: a fault just before one loses the most."""
    kinds = rng.choice([[Kind.SYNC_NAMES], [Kind.SYNC_NAMES], [Kind.SYNC], [Kind.NAME], list(Kind)])
    return rng.choice([rng.randint(1, 10), rng.randint(1, 10), rng.randint(1, 100), NEVER]), kinds


def _plan(rng: random.Random, snapshot: Path, engine: Engine, steps: int) -> Plan:
    return Plan(
        steps,
        batch=rng.randint(1, 4),
        joins_at=rng.choice([-1, rng.randint(0, 5)]),
        snapshot=str(snapshot),
        snapshot_at=rng.choice([-1, rng.randint(0, 10)]),
        idle=rng.random() < 0.2,
        engine=engine,
    )


def _kill(
    rng: random.Random, disk: LossyMount, data: Path, plan_of: Callable[[int], Plan], promises: Promises,
    outcome: Outcome,
) -> None:  # fmt: skip
    """Run a process that is killed at some change or after some steps."""
    at, kinds = _moment(rng)
    plan = plan_of(rng.randint(1, 40))
    disk.arm_kill(at, kinds)
    killed = run_until_killed(data, plan, promises)
    outcome.kills += killed
    outcome.events.append(f"{plan}, killed at change {at} of {kinds}: {disk.changes()}, {promises}")
    if not killed:
        outcome.wrong.append("a life ended by itself")


def _cut(
    rng: random.Random, disk: LossyMount, data: Path, plan_of: Callable[[int], Plan], promises: Promises,
    outcome: Outcome,
) -> None:  # fmt: skip
    """Run a process, and cut the power during or after it."""
    at, kinds = _moment(rng)
    loss, seed = rng.choice(list(Loss)), rng.getrandbits(32)
    plan = plan_of(rng.randint(0, 20))
    disk.arm_cut(at, loss, seed, kinds)
    run_until_killed(data, plan, promises)
    outcome.events.append(f"{plan}, power cut ({loss}, {seed}) at change {at} of {kinds}: {disk.changes()}, {promises}")
    outcome.cuts += 1
    disk.cut(loss, seed)        # does nothing if the power is already off
    disk.power_on()
