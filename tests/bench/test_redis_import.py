"""A smoke test for `bench.cluster.redis_import`. It makes no assertions about speed."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.long, pytest.mark.needs("redis-server")]


@pytest.mark.sample
def test_every_way_imports_all_keys(tmp_path: Path) -> None:
    output = tmp_path / "result.json"
    options = ["--rounds=1", "--keys=1500", f"--data-dir={tmp_path}", f"--output={output}"]
    done = subprocess.run(
        [sys.executable, "-m", "bench.cluster.redis_import", *options],
        cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert list(json.loads(output.read_text())["rounds"][0]) == ["replica", "file", "scan", "again"]
    assert list(tmp_path.iterdir()) == [output]
