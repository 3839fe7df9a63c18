"""docs/quickstart.md, from its first command to its last, as they stand there, in a shell, on other ports."""

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from fastkv.cli.local_cluster.processes import running_nodes
from tests.cli.conftest import free_range
from tests.e2e.shell import LIMIT_S, Shell
from tests.framework.cluster import TOLERANT_ELECTION_MS, eventually

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "quickstart.md").read_text()
STEPS = re.findall(r"^```(console|bash|python)\n(.*?)^```", PAGE, re.DOTALL | re.MULTILINE)


class Reader:
    """Somebody who follows the page in a directory of their own."""

    def __init__(self, directory: Path) -> None:
        self.base = free_range(10)
        self.second_terminal: subprocess.Popen[bytes] | None = None
        self.said: dict[str, str] = {}
        config = directory / "tolerant.yaml"
        nodes = "".join(f'    node-{i}: "localhost:900{i}"\n' for i in (1, 2, 3))
        raft = f"raft: {{election_timeout_ms: {TOLERANT_ELECTION_MS}}}\n"
        config.write_text(f'cluster:\n  name: "quickstart"\n  data_dir: "./data/cluster"\n  nodes:\n{nodes}{raft}')
        up = f"-m fastkv cluster up --config {config} --base-raft-port {self.base} --base-http-port {self.base + 5}"
        self.start = f"{shlex.quote(sys.executable)} {up}"
        self.shell = Shell(directory, {"FASTKV_ENDPOINTS": ",".join(f"localhost:{self.base + i}" for i in range(3))})

    def elsewhere(self, text: str) -> str:
        """The text with this cluster's ports and files in place of the page's."""
        for i in range(3):
            text = text.replace(f"localhost:{9001 + i}", f"localhost:{self.base + i}")
            text = text.replace(f"localhost:{8081 + i}", f"localhost:{self.base + 5 + i}")
        return text.replace("config/multi-node-cluster.yaml", "data/cluster/cluster.yaml")

    def type(self, command: str) -> None:
        """One command in the first terminal."""
        # The script installs, and then is `fastkv cluster up`; what it installs is what runs this test.
        typed = self.elsewhere(command).replace("./scripts/start-cluster.sh", self.start)
        if typed.startswith("curl "):
            typed = typed.replace("curl ", "curl -sS --fail-with-body ")
        done = self.shell.type(typed)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        self.said[command] = done.stdout
        if command.startswith("kill "):
            eventually(lambda: self.shell.type("fastkv cluster status").returncode == 0, within_s=90, what="a leader")

    def open_second_terminal(self, commands: str) -> None:
        """Commands of which the last goes on, until its node answers."""
        self.second_terminal = self.shell.begin(self.elsewhere(commands))
        own = f"fastkv get during --endpoints localhost:{self.base + 1}"
        eventually(lambda: self.shell.type(own).returncode == 0, within_s=90, what="node-2 is back")

    def close(self) -> None:
        if self.second_terminal is not None and self.second_terminal.poll() is None:
            os.killpg(self.second_terminal.pid, signal.SIGINT)
            self.second_terminal.wait(timeout=LIMIT_S)
        self.shell.type("fastkv cluster stop")


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    somebody = Reader(tmp_path)
    yield somebody
    somebody.close()


def test_the_page_works_from_beginning_to_end(reader: Reader) -> None:
    for language, block in STEPS:
        if language == "python":
            done = reader.shell.type(f"{sys.executable} -c {shlex.quote(reader.elsewhere(block))}")
            assert (done.returncode, done.stdout) == (0, "node-b\n"), done.stderr
        elif language == "bash":
            reader.open_second_terminal(block)
        else:
            for line in block.splitlines():
                if line.startswith("$ "):
                    reader.type(line[2:].split("  #")[0].strip())
    said = reader.said
    assert said["fastkv get user:john"] == "John Doe"
    assert said["fastkv mget user:john user:mary"] == said["fastkv scan user:"]
    assert [said["fastkv incr visits"], said["fastkv incr visits --by 10"]] == ["1\n", "11\n"]
    assert '"value":"the outage"' in said["curl http://localhost:8082/kv/during"]
    assert "the nodes agree" in said["fastkv inspect data"]
    assert reader.second_terminal is not None
    assert reader.second_terminal.wait(timeout=LIMIT_S) == 0, "it was stopped with the others"
    assert not running_nodes(reader.shell.directory / "data" / "cluster"), "nothing of it runs any more"
