"""Nodes with Kubernetes' files, on this machine: the page's commands, the ConfigMap, and what a pod does at its end."""

from __future__ import annotations

import os
import re
import ssl
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tests.deploy.compose import ROOT
from tests.deploy.manifests import CONTAINER, resource, run_in_pod
from tests.e2e.cluster import Cluster, Node, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(180)]

KUBECTL = r"""#!/bin/bash
# In the place of kubectl: a Secret is a directory, as in a pod. Whatever else it is told is done by a real one.
[[ $* == *"create secret generic"* ]] || exit 0
name=$(sed -E 's/.*generic ([^ ]+).*/\1/' <<< "$*")
umask 027
mkdir -p "etc/$name"
for given; do
    case $given in
        --from-file=*) given=${given#*=}; cp "${given#*=}" "etc/$name/${given%%=*}" ;;
        --from-literal=*) given=${given#*=}; printf %s "${given#*=}" > "etc/$name/${given%%=*}" ;;
    esac
done
"""


def make_secrets(directory: Path) -> None:
    """What the page says to type before `kubectl apply`."""
    programs = {"kubectl": KUBECTL, "fastkv": f'#!/bin/sh\nexec {sys.executable} -m fastkv "$@"\n'}
    (directory / "bin").mkdir()
    for name, text in programs.items():
        (directory / "bin" / name).write_text(text)
        (directory / "bin" / name).chmod(0o755)
    page = (ROOT / "docs" / "deployment.md").read_text().split("\n## Kubernetes\n")[1]
    commands = re.findall(r"```bash\n(.*?)```", page, re.DOTALL)[0]
    environ = {**os.environ, "PATH": f"{directory}/bin:{os.environ['PATH']}", "PYTHONPATH": str(ROOT)}
    subprocess.run(["bash", "-ec", commands], cwd=directory, env=environ, check=True, timeout=60)


class Pods(Cluster):
    """The cluster of the ConfigMap, whose pods are processes on ports of this machine."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        make_secrets(directory)
        text = self.here(resource("ConfigMap")["data"]["cluster.yaml"]).replace("0.0.0.0", "127.0.0.1")
        for number, node in enumerate(self):
            text = text.replace(f"kvstore-{number}.kvstore-peers:9001", node.endpoint)
            text = text.replace(f"kvstore-{number}.kvstore-peers:8081", f"127.0.0.1:{node.http_port}")
            node.tls = ssl.create_default_context(cafile=directory / "etc" / "kvstore-tls" / "ca.crt")
        # Their own time limits are for machines that do something else than tests.
        self.config.write_text(text.replace("timeout_ms: 1000", "timeout_ms: 10000").replace("ms: 100\n", "ms: 500\n"))

    def here(self, text: str) -> str:
        """With this test's directories in the place of a pod's."""
        text = text.replace("/var/lib/fastkv", str(self.directory / "data"))
        return re.sub(r"/etc/(kvstore-\w+)", rf"{self.directory}/etc/\1", text)

    def environ(self, node_id: str) -> Mapping[str, str]:
        """What a command within a node's pod finds in its environment."""
        given = {one["name"]: self.here(one["value"]) for one in CONTAINER["env"] if "value" in one}
        assert given["FASTKV_ENDPOINTS"] == "localhost:9001"
        given["FASTKV_ENDPOINTS"] = f"localhost:{self.nodes[node_id].raft_port}"
        return {**given, "PATH": f"{self.directory}/bin:{os.environ['PATH']}", "PYTHONPATH": str(ROOT)}


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[Pods]:
    cluster = Pods(tmp_path)
    try:
        for node in cluster:
            node.start()
        yield cluster
    finally:
        cluster.close()


@pytest.mark.long
def test_a_pod_authenticates_and_transfers_leadership_before_it_stops(pods: Pods) -> None:
    """The hook's own command, run as in the pod of the leader, and then as in that of a follower."""
    probe = CONTAINER["readinessProbe"]["httpGet"]["path"]
    for node in pods:
        eventually(lambda node=node: answer(node, probe) == 200, within_s=60, what=f"{node.node_id} is ready")
    eventually(lambda: answer(pods.nodes["node-1"], "/kv/a") == 401, within_s=60, what="there is a first user")

    def leader() -> str:
        said = run_in_pod("fastkv cluster status --json", "kvstore-0", **pods.environ("node-1"))
        return str(re.findall(r'"leader": ?"(node-\d)"', said)[0])

    shell, option, script = CONTAINER["lifecycle"]["preStop"]["exec"]["command"]
    assert (shell, option) == ("/bin/bash", "-c")
    assert "sleep 5\n" in script
    script = script.replace("sleep 5\n", "").replace("--timeout 10", "--timeout 60")
    before = leader()
    run_in_pod(script, f"kvstore-{int(before[5:]) - 1}", **pods.environ(before))
    after = leader()
    assert after != before
    run_in_pod(script, f"kvstore-{int(before[5:]) - 1}", **pods.environ(before))
    assert leader() == after


def answer(node: Node, path: str) -> int:
    """The status; 0 while nobody is there."""
    try:
        return int(node.request("GET", path)[0])
    except OSError:
        return 0
