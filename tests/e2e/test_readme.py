"""The commands and the example of the README, run as they stand, on other ports."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, Node, running_cluster
from tests.e2e.shell import Shell

pytestmark = pytest.mark.e2e

README = (Path(__file__).parents[2] / "README.md").read_text()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster")) as started:
        yield started


def blocks(language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", README, flags=re.DOTALL)


def commands(block: str) -> list[str]:
    """The commands of a console block: continued lines joined, comments left out."""
    joined = block.replace("\\\n", " ")
    return [line[2:].split("  #")[0].strip() for line in joined.splitlines() if line.startswith("$ ")]


def elsewhere(text: str, nodes: Iterable[Node]) -> str:
    """The text with these nodes' ports in place of the default ones."""
    for number, node in enumerate(nodes, 1):
        text = text.replace(f"localhost:{8080 + number}", f"127.0.0.1:{node.http_port}")
        text = text.replace(f"localhost:{9000 + number}", node.endpoint)
    return text


def walk_through(nodes: Iterable[Node], options: str = "") -> None:
    """Every command of the walk, against these three nodes; with options for curl that sign in, they are encrypted."""
    nodes = list(nodes)
    curl = f"curl -sS --fail-with-body {options} "
    (walk,) = [block for block in blocks("console") if "curl" in block]
    answers = []
    for command in commands(walk):
        asked = command.replace("http://", "https://") if options else command
        done = subprocess.run(
            ["bash", "-c", elsewhere(asked.replace("curl ", curl), nodes)],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        answers.append(done.stdout)
    assert len(answers) == 9
    assert answers[2] == answers[3] == answers[4]
    assert "John Doe, Software Engineer" in answers[2]
    assert answers[0].count('"Follower"') == 2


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
        assert node.process is not None
        assert int((node.data_path / "LOCK").read_text()) == node.process.pid
