"""Tests of the judgements of `bench.soak`, and a smoke test. They make no assertions about speed."""

import json
import random
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from bench.soak import report
from bench.soak.jobs import JobLedger
from bench.soak.redis_loads import CACHE_QUOTA_BYTES
from bench.soak.samples import MIB, Sample, count_allocated_bytes
from bench.soak.trend import MIN_SAMPLES, Tolerance, judge_trend

SAMPLES = 90
SAMPLE = Sample(
    seconds=10, requests_per_s=500, p99_ms=8, memory_mib=150, descriptors=50, disk_mib={"node-1": 200, "node-2": 200},
    cache_mib=CACHE_QUOTA_BYTES / MIB, history_mib=16,
)  # fmt: skip


def is_rising(shape: Callable[[int], float], tolerance: Tolerance) -> bool:
    return judge_trend([shape(number) for number in range(SAMPLES)], tolerance).rising


@pytest.mark.parametrize("tolerance", [report.MEMORY, report.DESCRIPTORS, report.DISK, report.LATENCY])
def test_only_a_rising_series_rises(tolerance: Tolerance) -> None:
    noise = random.Random(1)
    assert not is_rising(lambda _: 100 + noise.uniform(-2, 2), tolerance)
    assert not is_rising(lambda at: 200 - at, tolerance)
    assert is_rising(lambda at: 100 + 3 * at + noise.uniform(-2, 2), tolerance)


@pytest.mark.parametrize("period", [3, 7, 20, 30])
def test_sawtooth_rises_only_on_a_slope(period: int) -> None:
    for phase in range(period):
        tooth = [200 + 64 * ((at + phase) % period) / period for at in range(SAMPLES)]
        assert not judge_trend(tooth, report.DISK).rising
        assert judge_trend([value + 0.6 * at for at, value in enumerate(tooth)], report.DISK).rising


def test_outliers_neither_cause_nor_hide_a_trend() -> None:
    assert not is_rising(lambda at: 900 if at > 60 and at % 4 == 0 else 8, report.LATENCY)
    assert is_rising(lambda at: 900 if at < 30 and at % 4 == 0 else 8 + at, report.LATENCY)


def test_one_descriptor_leaked_per_restart_rises() -> None:
    assert is_rising(lambda at: 50 + at // 6, report.DESCRIPTORS)


def test_too_few_samples_are_not_judged() -> None:
    with pytest.raises(ValueError, match="a trend needs"):
        judge_trend([1] * (MIN_SAMPLES - 1), report.MEMORY)
    assert "not judged" in report.format_trends(report.judge_samples([SAMPLE], "node-1"))[0]


def test_each_disk_is_judged_separately() -> None:
    samples = [replace(SAMPLE, disk_mib={"node-1": 900, "node-2": 200 + at}) for at in range(SAMPLES)]
    trends = report.judge_samples(samples, "node-1")
    assert [name for name, trend in trends.items() if trend.rising] == ["Disk of node-2, MiB"]


@pytest.mark.parametrize(("share", "faults"), [(0.5, 1), (1, 0), (1.5, 1)])
def test_cache_must_be_at_its_quota(share: float, faults: int) -> None:
    assert len(report.check_quota([replace(SAMPLE, cache_mib=SAMPLE.cache_mib * share)])) == faults


def test_only_an_unknown_pop_excuses_a_lost_job() -> None:
    ledger = JobLedger()
    for job in range(4):
        ledger.submit(job)
    ledger.fail(0, outcome_unknown=True)
    ledger.fail(1, outcome_unknown=True)
    ledger.deliver(1)
    ledger.deliver(2)
    assert "1 acknowledged jobs were lost" in ledger.find_faults()[0]
    ledger.unknown_pops = 1
    assert not ledger.find_faults()


def test_repeated_and_refused_jobs_are_faults() -> None:
    ledger = JobLedger()
    for job in range(3):
        ledger.submit(job)
    ledger.fail(0, outcome_unknown=False)
    for job in (0, 1, 1, 2):
        ledger.deliver(job)
    ledger.fail(2, outcome_unknown=False)
    refused = "jobs were delivered although their push was refused: [0, 2]"
    assert ledger.find_faults() == [refused, "1 jobs were delivered twice: [1]"]
    ledger.unknown_pops = 1
    assert ledger.find_faults() == [refused]


def test_holes_take_no_disk_space(tmp_path: Path) -> None:
    with (tmp_path / "sparse").open("wb") as file:
        file.truncate(64 * MIB)
    assert count_allocated_bytes(tmp_path) < MIB


@pytest.mark.e2e
@pytest.mark.long
def test_loads_continue_through_restarts(tmp_path: Path) -> None:
    output = tmp_path / "result.json"
    options = ["--minutes=0.5", "--warm-up-minutes=0", "--sample-seconds=1", "--restart-seconds=6", "--scale=0.5"]
    done = subprocess.run(
        [sys.executable, "-m", "bench.soak", *options, f"--data-dir={tmp_path}", f"--output={output}"],
        cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert output.exists(), done.stderr
    results = json.loads(output.read_text())
    assert not results["faults"], done.stderr
    # Without a warm-up, any figure may rise.
    assert len(results["trends"]) == 6
    assert done.returncode == any(trend["rising"] for trend in results["trends"].values())
    assert results["restarts"]
    assert results["steady_node"] not in {restart["node"] for restart in results["restarts"]}
    assert {"jobs", "stream entries", "cache hits", "cache misses", "leases", "watch events"} <= set(results["counts"])
    assert list(tmp_path.iterdir()) == [output]
