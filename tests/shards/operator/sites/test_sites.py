"""An operator of sites loses nothing. OPERATOR_SEEDS=7,8 runs other seeds in `test_random_steps`."""

import os

import pytest

from tests.shards.operator.edits import PACKAGE
from tests.shards.operator.faults import ViolationError
from tests.shards.operator.sites.plan import draw
from tests.shards.operator.sites.reverts import REVERTS
from tests.shards.operator.sites.steps import run_plan

SEEDS = [int(seed) for seed in os.environ.get("OPERATOR_SEEDS", "1,2,3,5,7,8,9,11").split(",")]
PLANS = {revert.plan: name for name, revert in REVERTS.items()}
EXPECTED_FAULT_PATIENCE_S = 20


@pytest.mark.long
@pytest.mark.sample("7")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", SEEDS)
def test_random_steps(tmp_path, seed):
    run_plan(draw(seed), tmp_path, PACKAGE.parent)


@pytest.mark.long
@pytest.mark.parametrize("plan", PLANS, ids=PLANS.values())
def test_the_plan_of_a_revert_passes_with_the_fix(tmp_path, plan):
    run_plan(plan, tmp_path, PACKAGE.parent)


@pytest.mark.long
@pytest.mark.parametrize("name", REVERTS)
def test_a_reverted_fix_is_found(tmp_path, tmp_path_factory, name):
    revert = REVERTS[name]
    code = revert.apply(tmp_path_factory.mktemp("code"))
    with pytest.raises(ViolationError) as found:
        run_plan(revert.plan, tmp_path, code, patience_s=EXPECTED_FAULT_PATIENCE_S)
    assert found.value.fault in revert.faults, found.value


def test_the_reverts_still_apply():
    assert not [edit for revert in REVERTS.values() for edit in revert.edits if not edit.applies]
