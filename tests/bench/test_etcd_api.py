"""Smoke tests for `bench/etcd_api`. They make no assertions about speed."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from bench.compare.loads import Load
from bench.compare.system import BenchmarkError
from bench.etcd_api import rates
from bench.etcd_api.__main__ import LOADS, RATE, Result
from bench.etcd_api.stores import fastkv_store
from tests.api.etcd.kubernetes import needs_kubernetes

pytestmark = pytest.mark.long


@needs_kubernetes
@pytest.mark.needs("etcd")
@pytest.mark.needs("h2load")
@pytest.mark.timeout(600)
def test_every_load_runs_on_both_stores(tmp_path: Path) -> None:
    output = tmp_path / "result.json"
    options = ["--rounds=1", "--keys=2400", "--watchers=50", f"--data-dir={tmp_path}", f"--output={output}"]
    done = subprocess.run(
        [sys.executable, "-m", "bench.etcd_api", *options],
        cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    results = json.loads(output.read_text())["loads"]
    assert tuple(result["load"] for result in results) == LOADS
    assert all(result["rounds"][store][0] > 0 for result in results for store in ("fastkv", "etcd"))
    assert list(tmp_path.iterdir()) == [output]


@pytest.mark.needs("h2load")
@pytest.mark.sample
def test_failed_calls_do_not_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rates, "field", lambda number, value: b"")       # requests without a key
    with fastkv_store(tmp_path) as store:
        store.fill([rates.KEY])
        for load in ("put-c1", "get-c1"):
            with pytest.raises(BenchmarkError, match=f"no call of {load} succeeded"):
                rates.calls_per_second(store, Load.parse(load), 1)


def test_a_ratio_above_one_favours_fastkv() -> None:
    rounds = {"fastkv": [1.0, 6.0, 7.0], "etcd": [3.0, 2.0, 9.0]}
    assert Result("put", RATE, rounds).row() == "| put | calls/s | 6 | 3 | 2.00 |"
    assert Result("list", "ms", rounds).row() == "| list | ms | 6.00 | 3.00 | 0.50 |"
