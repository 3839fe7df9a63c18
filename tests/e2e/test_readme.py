"""The commands and the example of the README, run as they stand, on other ports."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.readme import blocks, commands, elsewhere, walk_through
from tests.e2e.shell import Shell
from tests.framework.cluster import Cluster, running_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.real_start]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster")) as started:
        yield started


def test_the_curl_commands(cluster: Cluster) -> None:
    walk_through(cluster)


def test_the_python_example(cluster: Cluster) -> None:
    (example,) = blocks("python")
    done = subprocess.run(
        [sys.executable, "-c", elsewhere(example, cluster)], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout == "b'user:john' b'J. Doe'\n"


def test_the_shell_commands(cluster: Cluster, tmp_path: Path) -> None:
    (block,) = [block for block in blocks("console") if "fastkv put" in block]
    shell = Shell(tmp_path, {"FASTKV_ENDPOINTS": cluster.endpoints})
    for command in commands(block):
        done = shell.type(command.replace("--seconds 5", "--seconds 1"))
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        if command.startswith("fastkv get"):
            assert done.stdout == "hello", "a pipe gets the value alone"
    assert shell.type("fastkv scan key-").stdout == "", "the benchmark leaves its keys behind"


def test_a_node_s_process_is_where_the_page_says(cluster: Cluster) -> None:
    (kill,) = [block for block in blocks("console") if "kill" in block]
    assert commands(kill) == ["kill -9 $(cat data/cluster/node-2/LOCK)"]
    for node in cluster:
        assert int((node.data_path / "LOCK").read_text()) == node.process.pid


@pytest.mark.needs("etcdctl")
@pytest.mark.skipif(os.geteuid() != 0, reason="the default ports need a network namespace")
def test_the_first_example_on_the_default_ports(tmp_path):
    block = blocks("console")[0]
    start, *clients = commands(block)
    up = start.replace("./scripts/start-cluster.sh", f"{sys.executable} -m fastkv cluster up")
    script = "\n".join(["ip link set lo up", f"{up} >&2", *clients])
    isolated = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-ec", script]
    output = subprocess.check_output(isolated, cwd=tmp_path, env={"PATH": os.environ["PATH"]}, text=True)
    output = output.replace('"revision":1', '"revision":2')     # if the write precedes etcd's empty first revision
    assert output.splitlines() == [line for line in block.splitlines() if not line.startswith("$")]
