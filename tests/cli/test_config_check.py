"""`fastkv config check`: what `fastkv serve` would make of the same options, variables and file."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from fastkv.cli import cli
from fastkv.storage.directory import DataDirectory

FILE = """\
cluster:
  name: shop
  nodes:
    node-1: "localhost:9001"
    node-2: "localhost:9002"
raft:
  election_timeout_ms: 0.3s
"""


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("c.yaml").write_text(FILE)


def run(*arguments: str, **environ: str) -> Result:
    return CliRunner().invoke(cli, ["config", "check", *arguments], env=environ)


def test_every_setting_with_its_value_and_its_source() -> None:
    result = run("--config", "c.yaml", "--data-dir", "d", "--json", RAFT_NODE_ID="node-2", KV_LOG_LEVEL="WARN")
    assert result.exit_code == 0, result.output
    said = json.loads(result.stdout)
    assert (said["node_id"], said["data_dir"], said["has_data"]) == ("node-2", "d/node-2", False)
    wanted = {
        "cluster.name": ("shop", "c.yaml:2"),
        "cluster.data_dir": ("d", "--data-dir"),
        "cluster.nodes.node-1.http": ("localhost:8081", "c.yaml:4"),
        "server.raft_port": (9002, "c.yaml:5"),
        "raft.election_timeout_ms": (300, "c.yaml:7"),
        "raft.heartbeat_timeout_ms": (25, "default"),
        "logging.level": ("warning", "KV_LOG_LEVEL"),
        "security.insecure": (False, "default"),
    }
    assert {name: (said["settings"][name], said["sources"][name]) for name in wanted} == wanted
    assert said["settings"].keys() == said["sources"].keys()
    assert not Path("d").exists(), "nothing was started or made"


def test_human_readable_output() -> None:
    lines = run("--config", "c.yaml", "--node-id", "node-1").stdout.splitlines()
    assert ["raft.election_timeout_ms", "300", "c.yaml:7"] in [line.split() for line in lines]
    assert "node-1 bootstraps cluster 'shop' with node-2" in lines[-1]


def test_an_invalid_configuration_is_refused(tmp_path: Path) -> None:
    Path("bad.yaml").write_text("raft:\n  election_timeout_ms: soon\n")
    bad = run("--config", "bad.yaml", "--json")
    assert (bad.exit_code, json.loads(bad.stdout)["code"]) == (2, "INVALID_CONFIG")
    assert "bad.yaml:2: raft.election_timeout_ms: 'soon' is invalid" in bad.stdout
    DataDirectory.open(tmp_path / "data" / "node-1", cluster="shop", node_id="node-1").close()
    elsewhere = run("--config", "c.yaml", "--node-id", "node-1", "--data-dir", "data/node-1", "--json")
    assert (elsewhere.exit_code, json.loads(elsewhere.stdout)["code"]) == (1, "DATA_ELSEWHERE")
