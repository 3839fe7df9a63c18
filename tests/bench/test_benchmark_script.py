"""`scripts/benchmark.sh` (`python -m bench`), against a running or a temporary cluster."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

import bench.__main__ as program
from bench.cluster import nodes
from bench.cluster.nodes import Nodes
from fastkv.chaos.local.ports import free_ports
from fastkv.errors import Unavailable
from tests.framework.cluster import TOLERANT_ELECTION_MS

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
TOLERANT = {"raft": {"election_timeout_ms": TOLERANT_ELECTION_MS}}


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with nodes.running("operations", tmp_path_factory.getbasetemp(), settings=TOLERANT) as started:
        yield started


@pytest.mark.e2e
@pytest.mark.parametrize("mode", program.MODES)
def test_uses_the_running_cluster(running: Nodes, mode: str) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "bench", mode, "2000", "--keys", "300", "--json"],
        env={**os.environ, "FASTKV_ENDPOINTS": running.endpoints},
        cwd=ROOT, capture_output=True, text=True, timeout=200, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    output = json.loads(done.stdout)
    assert (output["workload"], output["ok"], output["missing"]) == (mode, 2000, 0)
    assert output["leader"] in running.endpoints
    assert {"p50", "p90", "p99", "p999", "max"} <= set(output["latency_us"])


@pytest.mark.e2e
@pytest.mark.sample
def test_starts_a_temporary_cluster_if_none_is_running(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    def unreachable(endpoints: str, timeout_s: float) -> None:
        raise Unavailable("no node answers")

    monkeypatch.setattr(program, "leader_address", unreachable)
    monkeypatch.setattr(program, "running", partial(nodes.running, settings=TOLERANT))
    monkeypatch.setattr(program, "DATA_DIR", tmp_path / "data")
    assert program.main(["writes", "1500", "--keys", "300", "--json"], {}) == 0
    out, errors = capfd.readouterr()
    assert json.loads(out)["ok"] == 1500
    assert "starting three nodes" in errors
    assert list((tmp_path / "data").iterdir()) == []


def test_unreachable_explicit_endpoints_are_an_error(capsys: pytest.CaptureFixture[str]) -> None:
    (port,) = free_ports(1)
    assert program.main(["writes", "10"], {"FASTKV_ENDPOINTS": f"127.0.0.1:{port}"}) == 4
    assert f"127.0.0.1:{port}" in capsys.readouterr().err


@pytest.mark.parametrize(
    "wrong", [[], ["writes"], ["scans", "10"], ["reads", "0"], ["reads", "-5"], ["reads", "1.5"], ["mixed", "many"]],
    ids=" ".join,
)  # fmt: skip
def test_invalid_arguments_print_usage(wrong: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        program.main(wrong, {})
    assert ended.value.code == 2
    assert "usage: scripts/benchmark.sh" in capsys.readouterr().err
