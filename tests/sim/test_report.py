"""A failure can be read, reproduced and minimized."""

import pytest

from tests.sim.bugs import BUGS
from tests.sim.plan import draw
from tests.sim.report import report
from tests.sim.shrink import run, shrink

pytestmark = pytest.mark.interpreted


@pytest.mark.long
@pytest.mark.parametrize(
    ("bug", "says"), [("ack-before-sync", "PRE_VOTE_REPLY term 1"), ("read-at-boot", "what clients saw that cannot be")]
)
@pytest.mark.sample
def test_a_failure_is_readable_and_reproducible(bug: str, says: str) -> None:
    with BUGS[bug][1]():
        seeds = (seed for seed in range(500) if not draw(seed).features)        # other checks would fail first
        failures = (found for seed in seeds if (found := run(seed, 5, 2000)[1]) is not None)
        failure = next(found for found in failures if "understates its age" not in str(found.violation))
        shorter = shrink(failure, tries=10)
        told = report(shorter.world, shorter.violation)
        again = run(shorter.world.seed, 5, shorter.operations, shorter.skipped)[1]
    assert again is not None
    assert str(again.violation) == str(shorter.violation)
    assert shorter.operations < 2000
    assert f"seed {shorter.world.seed} at " in told
    assert says in told
    assert f"--seed {shorter.world.seed} --nodes 5 --operations {shorter.operations}" in shorter.command
