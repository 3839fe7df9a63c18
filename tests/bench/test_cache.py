"""Tests of the arithmetic of `bench.cache`, and a smoke test. They make no assertions about speed."""

import json
import subprocess
import sys
from collections import Counter
from itertools import islice
from pathlib import Path

import pytest

from bench.cache.hit_rate import HitRate, draw_lookups, simulate_lru


def test_lookups_are_repeatable_and_follow_zipf() -> None:
    first, again, other = (list(islice(draw_lookups(100, seed), 50_000)) for seed in (1, 1, 2))
    assert first == again != other
    counts = [count for _, count in Counter(first).most_common(10)]
    assert counts[0] / counts[9] == pytest.approx(10, rel=0.2)


def test_exact_lru_evicts_the_least_recently_used_key() -> None:
    assert simulate_lru(2, [1, 2, 2], [1, 3, 1, 2]) == HitRate(hits=0.5, keys=2)


@pytest.mark.e2e
@pytest.mark.long
@pytest.mark.needs("redis-server")
@pytest.mark.needs("redis-benchmark")
def test_both_measurements_run(tmp_path: Path) -> None:
    output = tmp_path / "result.json"
    options = ["--rounds=1", "--keys=5000", "--writes=4000", "--capacity=3000", "--lookups=10000"]
    options += ["--valkey=redis-server", f"--data-dir={tmp_path}", f"--output={output}"]
    done = subprocess.run(
        [sys.executable, "-m", "bench.cache", *options],
        cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    results = json.loads(output.read_text())
    assert all(results["writes"][depth][side][0]["rate"] > 0 for depth in ("1", "16") for side in ("below", "at"))
    assert len(results["hits"]) == 4
    assert all(0.5 < rate["hits"] < 0.9 for rate in results["hits"].values())
    assert list(tmp_path.iterdir()) == [output]
