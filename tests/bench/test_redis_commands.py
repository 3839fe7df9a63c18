"""Tests of the Redis benchmarks in `bench.cluster`. They make no assertions about speed."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bench.cluster.redis_commands import Rates, table
from bench.cluster.redis_cpu import NAMES
from bench.cluster.redis_loads import COMMANDS, Load, Target
from bench.compare.redis import Redis
from bench.compare.system import BenchmarkError
from bench.processes import Servers

ROOT = Path(__file__).parents[2]


def run(module: str, directory: Path, *options: str) -> tuple[str, dict[str, Any]]:
    output = directory / "result.json"
    done = subprocess.run(
        [sys.executable, "-m", f"bench.cluster.{module}", *options, f"--data-dir={directory}", f"--output={output}"],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert list(directory.iterdir()) == [output]
    return done.stdout, json.loads(output.read_text())


def test_table_has_the_median_ratios_to_the_reference_and_to_other_systems() -> None:
    rates: Rates = {
        "hot": {
            "set": {"fastkv": [1000, 2000, 9000], "valkey": [2000, 4000, 1000], "earlier": [1000, 1000, 1000]},
            "get": {"fastkv": [4000, 4000, 4000], "valkey": [1000, 1000, 1000], "earlier": [5000, 5000, 5000]},
            "rpop": {"fastkv": [500, 1000, 900], "valkey": [5000, 10000, 900]},
            "ttl": {"fastkv": [1000, 1000, 1000], "valkey": [1000, 1000, 1000]},
        }
    }
    assert table(rates, ["hot"]) == [
        "| Command | Hot key, ops/s | ÷ SET or GET | ÷ Valkey | ÷ earlier |",
        "|---|---:|---:|---:|---:|",
        "| SET | 2,000 |  | 0.50 | 2.00 |",
        "| GET | 4,000 |  | 4.00 | 0.80 |",
        "| RPOP | 900 | 0.50 | 0.10 |  |",
        "| TTL | 1,000 | 0.25 | 1.00 |  |",
    ]


@pytest.fixture
def target(tmp_path: Path) -> Iterator[Target]:
    with Servers(tmp_path) as servers:
        server = Redis()
        server.start(tmp_path, servers)
        with Target(server.port, keys=10, pid=os.getpid()) as found:
            yield found


@pytest.mark.long
@pytest.mark.needs("redis-server")
@pytest.mark.parametrize(
    ("name", "line", "problem"),
    [
        ("rpop", "RPOP other", "removed only 0 elements"),
        ("hget", "HGET {key} other", "did not find its data"),
        ("lpush", "LPUSH {key}", "wrong number of arguments"),
    ],
)
def test_a_load_that_does_no_work_fails(target: Target, name: str, line: str, problem: str) -> None:
    with pytest.raises(BenchmarkError, match=problem):
        target.measure(Load(replace(COMMANDS[name], line=line), hot=False, depth=1), seconds=0)


@pytest.mark.long
@pytest.mark.needs("redis-server")
def test_every_command_runs_on_every_system(tmp_path: Path) -> None:
    options = ["--rounds=1", "--seconds=0", "--keys=50", "--variants=many,hot", "--valkey=redis-server"]
    printed, results = run("redis_commands", tmp_path, *options, f"--earlier={ROOT}")
    for name, command in COMMANDS.items():
        assert f"| {command.label} |" in printed
        for variant in ("many", "hot"):
            systems = results["rates"][variant][name]
            assert systems.keys() == {"fastkv", "valkey", "earlier"}
            assert all(rate > 0 for (rate,) in systems.values())


@pytest.mark.long
@pytest.mark.needs("redis-server")
def test_the_cpu_time_of_every_command_is_measured(tmp_path: Path) -> None:
    printed, results = run("redis_cpu", tmp_path, "--rounds=1", "--count=800", "--keys=50", "--valkey=redis-server")
    for name in NAMES:
        assert f"| {name.upper()} |" in printed
        assert results[name].keys() == {"fastkv", "valkey"}


@pytest.mark.long
def test_the_latency_of_every_write_is_measured(tmp_path: Path) -> None:
    _, results = run("redis_latency", tmp_path, "--rounds=1", "--clients=2", "--writes=3", "--delay-ms=1")
    assert [len(each) for each in results["times"].values()] == [6] * 4


@pytest.mark.long
@pytest.mark.needs("redis-server")
def test_pop_recovery_is_compared_for_each_depth(tmp_path: Path) -> None:
    output, results = run("pop_recovery", tmp_path, "--rounds=1", "--count=500", "--commands=rpop,zpopmin")
    assert output.count("| RPOP |") == output.count("| ZPOPMIN |") == 2
    assert set(results["rpop x 16"]) == {"with", "without"}
