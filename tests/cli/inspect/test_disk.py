"""`fastkv inspect disk`: a real disk is measured, and the timeouts follow from what it took."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from fastkv.cli import cli
from fastkv.offline.disk_benchmark import DiskBenchmark, SyncLatency


def run(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(cli, ["inspect", "disk", *arguments], prog_name="fastkv")
    return result.exit_code, result.output


def test_a_disk_is_measured_alone_and_while_something_else_writes(tmp_path: Path) -> None:
    status, output = run(str(tmp_path), "--seconds", "0.2", "--json")
    assert status == 0
    said = json.loads(output)
    assert said["written_bytes_per_second"] > 0
    for syncs in (said["alone"], said["beside_writes"]):
        assert syncs["count"] >= 1
        assert 0 < syncs["p50_ms"] <= syncs["p99_ms"] <= syncs["slowest_ms"]
    timeout_ms = said["settings"]["raft.election_timeout_ms"]
    assert timeout_ms >= 3 * said["settings"]["raft.heartbeat_timeout_ms"]
    assert list(tmp_path.iterdir()) == []


def test_human_readable_output(tmp_path: Path) -> None:
    status, output = run(str(tmp_path), "--seconds", "0.1")
    assert status == 0
    assert "raft.election_timeout_ms: " in output


@pytest.mark.parametrize(
    ("slowest_ms", "timeouts_ms"), [(1.0, (100, 25)), (33.0, (100, 25)), (34.0, (150, 37)), (1e6, (10_000, 2500))]
)
def test_timeouts_are_several_times_the_slowest_sync(slowest_ms: float, timeouts_ms: tuple[int, int]) -> None:
    quick, slow = SyncLatency(10, 0.1, 0.2, 0.3), SyncLatency(10, 0.1, 0.2, slowest_ms)
    for found in (DiskBenchmark(quick, slow, 1.0), DiskBenchmark(slow, quick, 1.0)):
        assert (found.election_timeout_ms, found.heartbeat_timeout_ms) == timeouts_ms
