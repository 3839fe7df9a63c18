"""Three machines with systemd's files, from nothing to safe, by the commands of the pages."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos.clusters import WHY_NOT
from tests.deploy.compose import ROOT

LIMIT_S = 240


@pytest.mark.e2e
@pytest.mark.long
@pytest.mark.timeout(LIMIT_S + 10)
@pytest.mark.skipif(bool(WHY_NOT), reason=f"three machines are NOT tested: {WHY_NOT}")
def test_a_secure_cluster_from_scratch(tmp_path: Path) -> None:
    ran = subprocess.run(
        [sys.executable, "-m", "tests.deploy.three_machines", str(tmp_path)],
        cwd=ROOT, capture_output=True, text=True, timeout=LIMIT_S, check=False,
    )  # fmt: skip
    assert ran.returncode == 0, ran.stderr
    found = json.loads(ran.stdout)
    assert "on one of its machines" in found["a stranger"], "another machine cannot make the first user"
    assert (found["status"].count("Leader"), found["status"].count("Follower")) == (1, 2)
    assert "FASTKV_USER=NAME" in found["without a name"]
    assert found["backup"] == [0, "", 1]
    assert found["token"] == "600"
    assert found["stopped"] == [0, 0, 0]
