"""The micro-benchmarks run. There are no assertions about speed."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from bench.micro.measure import Row, table

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]


@pytest.mark.sample
def test_all_benchmarks_pass() -> None:
    command = [sys.executable, "-m", "pytest", "bench/micro", "--benchmark-disable", "-q", "-p", "no:cacheprovider"]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=200)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    passed = re.fullmatch(r"(\d+) passed in .*", ended.stdout.splitlines()[-1])
    assert passed is not None, ended.stdout
    assert int(passed[1]) > 50


def test_time_per_operation_is_printed() -> None:
    """Run the cheapest benchmark with timing enabled."""
    command = [sys.executable, "-m", "pytest", "bench/micro/bench_wal_record.py::bench_encode_header",
               "--benchmark-max-time", "0.01", "-q", "-p", "no:cacheprovider"]  # fmt: skip
    # pytest-benchmark disables timing inside a pytest-xdist worker.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_XDIST")}
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=200, env=environment)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert re.search(r"^wal_record: encode_header +1 +[\d.,]+ +[\d.,]+ +[\d,]+$", ended.stdout, re.MULTILINE)


def test_table_is_aligned() -> None:
    lines = table([Row("one", 1, 1234.56, 2000.0), Row("another", 1024, 0.5, 0.8)])
    assert len({len(line) for line in lines}) == 1
    assert lines[1].split() == ["one", "1", "1,234.6", "2,000.0", "500,000"]
    assert lines[2].split() == ["another", "1,024", "0.5", "0.8", "1,250,000,000"]
