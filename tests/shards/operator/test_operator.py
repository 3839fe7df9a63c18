"""An operator who makes mistakes loses nothing. OPERATOR_SEEDS=7,8 runs other seeds in `test_random_tasks`."""

import os

import pytest

from tests.shards.operator.edits import PACKAGE
from tests.shards.operator.episodes import run_plan
from tests.shards.operator.faults import ViolationError
from tests.shards.operator.plan import Mistake, Plan, draw
from tests.shards.operator.reverts import REVERTS

SEEDS = [int(seed) for seed in os.environ.get("OPERATOR_SEEDS", "1,2,3,4,5,6,9,19").split(",")]
EXPECTED_FAULT_PATIENCE_S = 20


@pytest.fixture
def run(tmp_path, request):
    def run(plan, code=PACKAGE.parent, **options):
        postgres = request.getfixturevalue("server").dsn if plan.postgres else ""
        run_plan(plan, tmp_path, code, postgres=postgres, **options)

    return run


@pytest.mark.e2e
def test_a_lost_shard_is_restored_from_a_stale_backup(run):
    mistakes = (Mistake.STALE_BACKUP, Mistake.STALE_USERS, Mistake.OMITTED_SHARD, Mistake.KILL)
    run(Plan(episodes=("replace_shard",), mistakes=mistakes, victim=0, stride=25))


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", SEEDS)
def test_random_tasks(run, seed):
    run(draw(seed))


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("episode", ["split", "split_run", "replace_shard", "restore_all"])
def test_a_kill_before_every_step(run, episode):
    run(Plan(episodes=(episode,), mistakes=(Mistake.KILL,), stride=1, persistence=1))


@pytest.mark.long
@pytest.mark.parametrize("name", REVERTS)
def test_the_plan_of_a_revert_passes_with_the_fix(run, name):
    run(REVERTS[name].plan)


@pytest.mark.long
@pytest.mark.parametrize("name", REVERTS)
def test_a_reverted_fix_is_found(run, tmp_path_factory, name):
    revert = REVERTS[name]
    with pytest.raises(ViolationError) as found:
        run(revert.plan, revert.apply(tmp_path_factory.mktemp("code")), patience_s=EXPECTED_FAULT_PATIENCE_S)
    assert found.value.fault in revert.faults, found.value


def test_the_reverts_still_apply():
    assert not [edit for revert in REVERTS.values() for edit in revert.edits if not edit.applies]
