"""The simulator catches each planted bug within a few seeds; `docs/testing.md` lists how many."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.sim.bugs import BUGS, seeds_until_caught
from tests.sim.plan import draw
from tests.sim.world import World

pytestmark = pytest.mark.interpreted

OF_TIME = ("restart-drops-lag", "stale-status-as-current", "lease-ignores-grants")
OF_REDIS = (
    "redis-no-gap", "redis-no-resend", "redis-no-recovery", "redis-releases-undelivered", "redis-hasty-recovery",
    "redis-overlooks-writes", "redis-overlooks-leases", "redis-overlooks-expiry", "redis-overlooks-watched",
    "redis-old-overlay", "redis-unconfirmed-poll",
)  # fmt: skip
RARE = {"deadline-anew", "lease-kept", "read-without-round", "votes-counted-twice", *OF_TIME, *OF_REDIS}
"""They need several things to come together: they are hunted in plans that are made for them."""
SCRIPTED = {"redis-old-overlay"}
"""Too rare even for such a plan. `test_redis.py` brings it about step by step."""


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name in BUGS if name not in RARE])
def test_a_bug_is_caught(name: str) -> None:
    assert seeds_until_caught(name, limit=40) is not None


@pytest.mark.long
@pytest.mark.parametrize("name", sorted(RARE - SCRIPTED))
def test_a_rare_bug_is_caught(name: str) -> None:
    assert seeds_until_caught(name, limit=150, hunted=True) is not None


@pytest.mark.long
@pytest.mark.parametrize("name", OF_TIME)
def test_the_plans_that_expose_bugs_of_the_time_pass_without_them(name: str) -> None:
    for seed in range(20):
        World(seed, nodes=3 + seed % 2 * 2, plan=replace(draw(seed), **BUGS[name].hunt)).run(operations=600)
