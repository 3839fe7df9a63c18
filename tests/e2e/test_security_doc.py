"""The commands and the configuration of docs/security.md, as they stand there: from nothing to a closed cluster."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, Node, eventually
from tests.e2e.shell import ACTIVATE, Shell

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(120)]

PAGE = (Path(__file__).parents[2] / "docs" / "security.md").read_text()
CONSOLE = [
    line[2:]
    for block in re.findall(r"```console\n(.*?)```", PAGE, flags=re.DOTALL)
    for line in block.splitlines()
    if line.startswith("$ ")
]
(SETTINGS,) = re.findall(r"```yaml\n(.*?)```", PAGE, flags=re.DOTALL)
PASSWORD = "correct horse"


def test_from_nothing_to_a_closed_cluster(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    shell = Shell(tmp_path, {"FASTKV_PASSWORD": PASSWORD})
    shell.type(ACTIVATE)
    (tmp_path / "etc").symlink_to("certs")
    started = False
    try:
        for command in CONSOLE:
            if "FASTKV_CA" in command:      # the certificates are there, and clients begin
                for node_id in ("node-2", "node-3"):
                    assert shell.type(f"fastkv cert node {node_id} --config cluster.yaml").returncode == 0
                begin(cluster, tmp_path)
                started = True
            if command.startswith("export "):
                said = command.replace("db1.example.com:9001", cluster.endpoints).split()[1:]
                shell.environ.update(dict(each.split("=", 1) for each in said))
                continue
            done = shell.type(command, then=f"{PASSWORD}\n")
            assert done.returncode == 0, f"{command}: {done.stderr}"
        assert started
        assert "web" in done.stdout
        shell.environ["FASTKV_PASSWORD"] = "guessed"
        refused = shell.type("fastkv get greeting")
        assert "invalid user name or password" in refused.stderr
    finally:
        cluster.close()


def begin(cluster: Cluster, directory: Path) -> None:
    """Start each node with the page's settings, and its own certificate."""
    common = cluster.config.read_text()
    for node in cluster:
        own = SETTINGS.replace("/etc/fastkv", f"{directory}/etc").replace("node-1", node.node_id)
        node.config = directory / f"{node.node_id}.yaml"
        node.config.write_text(common + own)
        node.start()
    for node in cluster:
        eventually(lambda node=node: is_ready(node), within_s=60, what=f"{node.node_id} is ready")


def is_ready(node: Node) -> bool:
    """What a load balancer asks, in clear text."""
    try:
        return bool(node.request("GET", "/readyz")[0] == 200)
    except OSError:
        return False
