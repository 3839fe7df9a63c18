"""A smoke test for `bench.cluster.queues`. It makes no assertions about speed."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.long, pytest.mark.needs("redis-server"), pytest.mark.needs("npm")]


@pytest.mark.sample
def test_both_libraries_run_on_both_systems(tmp_path: Path) -> None:
    output = tmp_path / "result.json"
    options = ["--rounds=1", "--jobs=100", "--valkey=redis-server", f"--data-dir={tmp_path}", f"--output={output}"]
    done = subprocess.run(
        [sys.executable, "-m", "bench.cluster.queues", *options],
        cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    results = json.loads(output.read_text())
    for library in ("celery", "bullmq"):
        assert f"| {library}, process |" in done.stdout
        assert all(min(results[library][system][0].values()) > 0 for system in ("fastkv", "valkey"))
    assert list(tmp_path.iterdir()) == [output]
