"""Simulator runs over many seeds: they pass, are deterministic, and really inject their faults."""

import gc
import math
import os
import subprocess
import sys
import time
import weakref
from collections import Counter
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import combinations, product
from pathlib import Path

import pytest

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.state.changes.history import Cause
from tests.sim.__main__ import arguments, run_seeds
from tests.sim.clients import DATABASES, SHARED
from tests.sim.events import MS
from tests.sim.final_checks import members, replayed
from tests.sim.plan import NO_FEATURES, Feature, draw
from tests.sim.real_store import RealStores
from tests.sim.world import World
from tests.storage.postgres.engines import Engine

ROOT = Path(__file__).parents[2]

BATCH = 6
"""Seeds a test: enough tests to see which seeds fail, few enough to read the list."""


def run(seed: int, features: Feature | None = None, *, operations: int = 1000, nodes: int = 5) -> World:
    world = World(seed, nodes=nodes, plan=draw(seed, features))
    world.run(operations=operations)
    assert world.seen.operations >= operations
    return world


@pytest.mark.parametrize("features", [NO_FEATURES, Feature.QUEUES, ~Feature.POP_RECOVERY, ~NO_FEATURES], ids=len)
def test_few_features_and_all(features: Feature) -> None:
    run(len(features), features, operations=300, nodes=3)


@pytest.mark.long
@pytest.mark.sample
@pytest.mark.parametrize("first", range(0, 120, BATCH))
def test_seeds(first: int) -> None:
    for seed in range(first, first + BATCH):
        is_slow = not first or draw(seed).clients <= 10     # only the native clients' operations are counted
        run(seed, operations=400 if is_slow else 1000, nodes=3 + seed % 2 * 2)


def test_any_three_features_meet_in_those_seeds() -> None:
    met = {three for seed in range(120) for three in combinations(draw(seed).features, 3)}
    assert met == set(combinations(Feature, 3))


def test_nightly_seeds_derive_from_the_date(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture) -> None:
    monkeypatch.setattr(time, "gmtime", partial(time.gmtime, 86_400))
    monkeypatch.setattr(sys, "argv", ["sim", "--seed", "today", "--operations", "10", "--nodes", "3"])
    assert run_seeds(arguments()) == 0
    assert capsys.readouterr().out.startswith("seeds 1970010200000 to 1970010200000\n")


@pytest.mark.integration
def test_long_keys_and_databases() -> None:
    world = World(5, plan=replace(draw(5, NO_FEATURES), extended_keys=True, busy_signals=True, workers=30, watchers=15))
    world.run(operations=600)
    written = {(event.db, len(event.key) > len(SHARED)) for event in replayed(world).events}
    assert written == set(product(DATABASES, (False, True)))


@pytest.mark.long
@pytest.mark.interpreted
def test_crashes_that_tear_real_logs(tmp_path: Path) -> None:
    faults = (("crash", 5), ("crash all", 2), ("slow disks", 1), ("weather", 1))
    crashes = 0
    for seed in range(41, 44):
        plan = replace(draw(seed, NO_FEATURES), faults=faults, fault_us=(10 * MS, 60 * MS))
        world = World(seed, nodes=5, plan=plan, real_logs=tmp_path)
        world.run(operations=800)
        crashes += sum("crashes" in line for line in world.journal)
    assert crashes > 15


@pytest.mark.long
def test_seeds_over_real_stores(engine: Engine, tmp_path: Path) -> None:
    """Three of them, and more until a snapshot has been installed."""
    installed, faults = 0, (("crash", 4), ("crash all", 1), ("split", 2), ("weather", 1))
    for number, seed in enumerate(range(61, 90), 1):
        # The smallest file has some ten pages.
        plan = replace(draw(seed), snapshot_chunk_bytes=20_000, snapshot_log_bytes=1, checkpoint_age_ticks=10)
        plan = replace(plan, faults=faults, lasting_us=4 * plan.election_us, extended_keys=number % 3 > 0)
        with closing(RealStores(tmp_path, engine)) as stores:
            World(seed, plan=plan, real_stores=stores).run(operations=600)
        installed += stores.installed
        if number >= 3 and installed:
            return
    pytest.fail("no node has needed a snapshot")


@pytest.mark.long
def test_faults_really_happen() -> None:
    worlds = [run(seed, NO_FEATURES) for seed in range(100, 117)]
    told = "\n".join(line for world in worlds for line in world.journal)
    seen = {name for name, sign in SIGNS.items() if sign in told}
    assert seen == set(SIGNS)
    assert "sends BUSY" in told
    assert sum(len(world.faults.injected) for world in worlds) > 100
    assert sum(len(world.oracle.leaders) for world in worlds) > 20
    assert sum(op.returned > world.events.now for world in worlds for op in world.history) > 100
    assert sum(len(world.seen.stale) for world in worlds) > 100
    done = Counter((one.opcode, one.status) for world in worlds for worker in world.workers for one in worker.done)
    assert {(opcode, status) for opcode, status in ANSWERED if not done[opcode, status]} == set()
    assert sum(len(world.oracle.wall_clock_inits) > 1 for world in worlds) > 0, "no node knew the time after an outage"
    assert sum(watcher.resumed for world in worlds for watcher in world.watchers) > 100
    assert sum(watcher.compacted for world in worlds for watcher in world.watchers) > 0
    spans = [span for world in worlds for watcher in world.watchers for span in watcher.spans]
    assert sum(change[0] == Cause.EXPIRED for span in spans for change in span.changes) > 30


@pytest.mark.long
def test_a_pausable_lease_has_an_outage() -> None:
    def has_outage(seed: int) -> bool:
        plan = replace(draw(seed, NO_FEATURES), extended_keys=True, workers=80, faults=(("crash leader", 1),))
        world = World(seed, nodes=3, plan=plan)
        world.run(operations=1500)
        return any(entry.body[16:] for _, entry in world.oracle.applied if entry.kind == Kind.ENTRY_TIME)

    assert any(map(has_outage, range(40)))


ANSWERED = {
    (Opcode.TXN, Status.OK),
    (Opcode.TXN, Status.NOT_A_NUMBER),
    (Opcode.TXN, Status.LEASE_NOT_FOUND),
    (Opcode.INCR, Status.OK),
    (Opcode.LEASE, Status.OK),
    (Opcode.LEASE, Status.LEASE_NOT_FOUND),
    (Opcode.GET, Status.OK),
    (Opcode.GET, Status.KEY_NOT_FOUND),
    (Opcode.GET, Status.COMPACTED),
}
"""What transactions, leases and reads of the past come to."""

SIGNS = {
    "crash": "crashes",
    "pause": "is paused",
    "split": " -x- ",
    "one-way": " -x-> ",
    "bridge": "sees both",
    "cut off leader": "is cut off",
    "weather": "bad weather",
    "slow disks": "a sync takes",
    "stalled disk": "disk stalls",
    "full disk": "disk is full",
    "failing disk": "ends: its disk failed",
    "drifting clocks": "other rates",
    "wrong wall clock": "wall clock is",
}


@pytest.mark.long
def test_features_really_happen() -> None:
    worlds = [run(seed, ~Feature.POP_RECOVERY, operations=500, nodes=3) for seed in range(6)]
    calls = [call for world in worlds for each in world.applications for call in each.calls if call.returned < math.inf]
    for start in ("FCALL", "EVAL ", "EVAL_RO", "HSETEX", "HPEXPIRE", "XPENDING", "FLUSHDB", "CLIENT PAUSE", "EXEC"):
        assert any(call.text.startswith(start) for call in calls), start
    assert any(world.real_stores.defragmented for world in worlds)
    assert any(process.state.table.quotas.evicted_by_db for world in worlds for process in members(world))


def test_a_fault_that_is_left_out_leaves_the_others_as_they_are() -> None:
    told = [line.split(" ms  ")[1] for line in run(7, operations=300).journal if "#" in line]
    world = World(7, nodes=5, skip_faults=frozenset({1}))
    world.run(operations=300)
    assert world.faults.injected[0] == 2
    numbers = {line.split(" ms  ")[1].split()[0] for line in world.journal if "#" in line}
    assert "#1" not in numbers
    assert numbers & {line.split()[0] for line in told}


@pytest.mark.long
def test_a_seed_is_the_same_run_in_every_process() -> None:
    """Neither hash order nor anything else of a process has a say."""
    program = (
        "from tests.sim.shards import Deployment\n"
        "from tests.sim.world import World\n"
        "print([world.digest() for world in Deployment(12).run(attempts=1).running])\n"
        "for seed in range(7, 13):\n"
        "    world = World(seed, nodes=5)\n"
        "    world.run(operations=300)\n"
        "    print(world.digest())"
    )
    digests = set()
    for hash_seed in ("1", "2"):
        done = subprocess.run(
            [sys.executable, "-c", program],
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            check=True,
            timeout=600,
        )
        digests.add(done.stdout)
    assert len(digests) == 1


@pytest.mark.integration
def test_a_run_leaves_no_garbage_that_cannot_be_collected() -> None:
    """A thousand seeds would otherwise take tens of gigabytes."""
    worlds = [weakref.ref(run(3, features, operations=200, nodes=3)) for features in (Feature.QUEUES, ~NO_FEATURES)]
    gc.collect()
    assert [world() for world in worlds] == [None, None]
