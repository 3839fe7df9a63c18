"""The simulator catches each planted bug. No test names a seed, because any change can shift what a seed does."""

from dataclasses import replace

import pytest

from tests.sim.bugs import BUGS, seeds_until_caught
from tests.sim.plan import NO_FEATURES, draw
from tests.sim.world import World

pytestmark = [pytest.mark.integration, pytest.mark.interpreted]

REVERTED = list(BUGS)[list(BUGS).index("lease-ignores-grants") :]
SAMPLE = (
    *REVERTED, "ack-before-sync", "lazy-ack-before-sync", "vote-not-synced", "put-ignores-database",
    "redis-unapplied-log",
)  # fmt: skip
"""Most runs that are made for one of these catch it."""
RARE = ("one-chunk-per-timeout", "early-broadcast", "lease-ignores-grants", "clock-step-expires-fields")
"""Ordinary seeds take minutes or more to find these."""
SCRIPTED = "redis-old-overlay"
"""It is too rare for any plan. `test_redis.py` brings it about step by step."""


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] if name in RARE else []) for name in SAMPLE]
)
def test_a_short_run_catches_a_bug(name: str) -> None:
    assert seeds_until_caught(name, limit=40, operations=500, nodes=3, hunted=True)


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name in BUGS if name not in (*SAMPLE, SCRIPTED)])
def test_a_long_run_catches_a_bug(name: str) -> None:
    # Only the native clients' operations are counted, and these plans have few such clients.
    is_slow = replace(draw(0, BUGS[name].features), **BUGS[name].hunt).clients <= 10
    assert seeds_until_caught(name, limit=300, operations=500 if is_slow else 2000, hunted=True)


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name in REVERTED if name not in RARE])
def test_ordinary_seeds_find_a_reverted_fix(name: str) -> None:
    assert seeds_until_caught(name, limit=1000, operations=600, nodes=3)


@pytest.mark.long
@pytest.mark.parametrize("name", ["restart-drops-lag", "stale-status-as-current"])
def test_the_plans_that_expose_bugs_of_the_time_pass_without_them(name: str) -> None:
    for seed in range(2):
        plan = replace(draw(seed, NO_FEATURES), **BUGS[name].hunt)
        World(seed, nodes=3 + seed % 2 * 2, plan=plan).run(operations=600)
