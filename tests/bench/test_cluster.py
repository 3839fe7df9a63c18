"""Smoke tests for the programs in `bench/cluster`. They make no assertions about speed."""

import json
import os
import subprocess
import sys
from itertools import islice, product
from pathlib import Path
from typing import Any

import pytest

from bench.cluster import common, idle, scaling
from bench.cluster.background_writes import Round
from tests.framework.cluster import TOLERANT_ELECTION_MS

ROOT = Path(__file__).parents[2]

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def results_of(program: str, directory: Path, *arguments: str) -> dict[str, Any]:
    output = directory / "result.json"
    command = [sys.executable, "-m", f"bench.cluster.{program}", "--rounds", "1", "--output", str(output)]
    done = subprocess.run(
        [*command, "--data-dir", str(directory), *arguments],
        cwd=ROOT, capture_output=True, text=True, timeout=200, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return dict(json.loads(output.read_text()))


def measured(program: str, directory: Path, *arguments: str) -> dict[str, Any]:
    (found,) = results_of(program, directory, *arguments)["rounds"]
    return dict(found)


def test_round_statistics() -> None:
    found = Round(600, 6, 1000, 1500, 10, 10)
    assert (found.megabytes_per_second, found.p99_ratio) == (100, 1.5)


def test_scaling_point(tmp_path: Path) -> None:
    loads = (scaling.Load("put", 2, 2), scaling.Load("get", 1, 1))
    points = scaling.measure("nodes", 1, scaling.ClusterSpec(nodes=1, keys=500), loads, 0.3, tmp_path)
    assert [(point.x, point.load) for point in points] == [(1, "put c2x2"), (1, "get c1")]
    assert all(point.throughput > 0 and 0 < point.p50_us <= point.p99_us for point in points)
    assert "put c2x2" in scaling.table(points)
    assert list(tmp_path.iterdir()) == []


def test_delay_between_nodes_increases_latency(tmp_path: Path) -> None:
    far = scaling.ClusterSpec(keys=100, delay_ms=10)
    (point,) = scaling.measure("delay", 10, far, (scaling.Load("put", 1, 1),), 0.5, tmp_path)
    assert point.p50_us >= 20_000       # one round trip


@pytest.mark.parametrize("name", scaling.CURVES)
def test_curves_stay_within_memory_limits(name: str) -> None:
    for _, spec, loads in scaling.curve(name):
        for each in loads:
            assert each.connections * each.depth * (spec.value_bytes + 64) <= 1 << 30
            assert spec.keys * spec.value_bytes <= 2 << 30


def test_idle_nodes_are_compared_with_bare_loops(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(idle, "SETTLE_S", 0)
    found = dict(islice(idle.measure_all(tmp_path, 0.1), 3))
    assert {cluster: len(shares) for cluster, shares in found.items()} == {"3 nodes": 3, "1 nodes": 1, "bare loops": 3}
    assert all("the leader" in shares for shares in found.values())


def test_idle_connection_memory(tmp_path: Path) -> None:
    assert scaling.idle_connection_bytes(tmp_path, connections=200) < 1 << 20


@pytest.mark.sample
def test_failover_fails_no_write(tmp_path: Path) -> None:
    found = measured("failover", tmp_path, "--writers", "4")
    assert found["failed"] == 0
    assert found["gap_ms"] > 0
    assert found["quiet_gap_ms"] > 0


def test_sites_are_switched_and_promoted(tmp_path: Path) -> None:
    found = results_of("sites", tmp_path, "--seconds", "0.2", "--keys", "100")
    assert [len(found[name]) for name in ("switch_ms", "promotion_ms")] == [2, 1]


def test_postgres_password_file_has_an_absolute_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    parser = common.make_parser("any", None)
    common.add_postgres_option(parser)
    settings = common.storage_settings(parser.parse_args(["--postgres", "postgresql://me:word@127.0.0.1/db"]))
    monkeypatch.chdir(tmp_path.parent)
    assert Path(settings["storage"]["postgres"]["password_file"]).read_text() == "word"


@pytest.mark.needs("redis-benchmark")
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can create cgroups")
def test_emulated_machines(tmp_path: Path) -> None:
    rows = measured("shards", tmp_path, "scaling", "--seconds", "1")
    assert sorted(label for label, row in rows.items() if row["writes/s"]) == ["1 shards", "2 shards", "4 shards"]


SMALL_SIZE = ("--keys=1000", "--seconds=0.2", "--rate=500", "--valkey=redis-server")
SMALL_SETTINGS = {"raft": {"election_timeout_ms": TOLERANT_ELECTION_MS}, "storage": {"checkpoint_age_s": 1}}


@pytest.mark.needs("redis-server")
def test_sizes_cover_a_checkpoint_and_give_both_stores_the_same_rounds(tmp_path: Path) -> None:
    found = results_of("sizes", tmp_path, *SMALL_SIZE, "--runs=2", f"--settings={json.dumps(SMALL_SETTINGS)}")
    ours, theirs = found["fastkv"], found["valkey"]
    assert ours["checkpoints"] >= 1
    assert len(ours["writes_per_s"]) == len(theirs["writes_per_s"])
    assert len(ours["p999_ms"]) == len(theirs["p999_ms"]) == 2
    assert all(each[name] > 0 for each in (ours, theirs) for name in ("anonymous_mb", "disk_mb", "restart_s"))


def test_restart(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "bench.cluster.restart", "--keys=2000", "--updates=100", f"--data-dir={tmp_path}"]
    subprocess.run([*command, f"--output={tmp_path / 'result.json'}"], cwd=ROOT, timeout=200, check=True)
    found = json.loads((tmp_path / "result.json").read_text())["start"]
    assert found["read_bytes"] >= found["store_read_bytes"] >= found["store_bytes"] > 0, "a small store is verified"


@pytest.mark.needs("kvrocks")
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can create cgroups")
def test_cold_keys_are_measured_beside_kvrocks(tmp_path: Path) -> None:
    found = results_of("cold", tmp_path, "--keys=1000", "--seconds=0.2", "--rate=500")["stores"]
    for system, load in product(("fastkv", "Kvrocks"), ("writes", "reads")):
        assert all(found[system][load][name][0] > 0 for name in ("per_s", "cpu_us", "p99_beside_cold_ms"))


@pytest.mark.parametrize("load", [(), ("--zadd",)], ids=["strings", "zadd"])
def test_write_amplification(tmp_path: Path, load: tuple[str, ...]) -> None:
    found = measured("write_amplification", tmp_path, "--keys", "10000", "--rate", "2000", "--age-s", "1", *load)
    assert found["written_per_byte"] > 1
    assert found["restart_cpu_s"] > 0
