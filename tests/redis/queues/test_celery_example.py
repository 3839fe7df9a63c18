"""examples/celery/run.py, run as its README says."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.redis.queues import packages

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@pytest.mark.sample
def test_all_jobs_run_although_the_leader_is_killed() -> None:
    done = subprocess.run(
        [sys.executable, "examples/celery/run.py"], cwd=Path(__file__).parents[3],
        env={**os.environ, **packages.provide("python")}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    assert "Killed the leader" in done.stdout
    assert done.stdout.endswith("The sum of the squares is 2,646,700.\nAll 200 jobs ran exactly once.\n")
