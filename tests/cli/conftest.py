"""Free port ranges, the `fastkv` command as a process, and nodes for it."""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from fastkv.chaos.local.ports import free_ports
from fastkv.client import Client, connect
from tests.framework.cluster import Node, running_cluster
from tests.framework.in_process import InProcessNode, running_node

ROOT = Path(__file__).parent.parent.parent
LIMIT_S = 60.0


def free_range(count: int) -> int:
    """Return the first of `count` consecutive free ports."""
    return free_ports(count)[0]


class Running:
    """A running command whose output can be awaited line by line."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self.lines: list[str] = []
        self._news = threading.Condition()
        self._ended = False
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            with self._news:
                self.lines.append(line.rstrip("\n"))
                self._news.notify_all()
        with self._news:
            self._ended = True
            self._news.notify_all()

    def wait_for(self, text: str) -> str:
        """Wait for a line that contains `text`, and return the first one."""

        def found() -> str | None:
            return next((line for line in self.lines if text in line), None)

        with self._news:
            self._news.wait_for(lambda: found() or self._ended, LIMIT_S)
            line = found()
        assert line is not None, f"{text!r} is not in:\n" + self.text
        return line

    @property
    def text(self) -> str:
        return "\n".join(self.lines)

    def signal(self, number: signal.Signals) -> None:
        self.process.send_signal(number)

    def finish(self) -> int:
        """Wait for the process to exit, and return its status."""
        status = self.process.wait(LIMIT_S)
        self._reader.join(LIMIT_S)
        assert not self._reader.is_alive(), "a child has outlived the process"
        return status


class Fastkv:
    """Runs `fastkv` commands in one directory and on its own ports."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.data = directory / "data"
        self.base = free_range(10)
        self.ports = ("--base-raft-port", str(self.base), "--base-http-port", str(self.base + 5))
        self._started: list[subprocess.Popen[str]] = []

    def open(self, *arguments: str, **environ: str) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            # Restore the signal handling of a terminal: under nohup, for example, SIGHUP would be ignored.
            ["env", "--default-signal=INT,HUP", sys.executable, "-m", "fastkv", *arguments],
            cwd=self.directory,
            env={**os.environ, "PYTHONPATH": str(ROOT), **environ},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self._started.append(process)
        return process

    def start(self, *arguments: str, **environ: str) -> Running:
        return Running(self.open(*arguments, **environ))

    def run(self, *arguments: str, **environ: str) -> tuple[int, str]:
        """Run a command, and return its exit status and output."""
        running = self.start(*arguments, **environ)
        return running.finish(), running.text

    def up(self, *arguments: str, **environ: str) -> Running:
        return self.start("cluster", "up", *self.ports, "--data-dir", str(self.data), *arguments, **environ)

    def close(self) -> None:
        for process in self._started:
            if process.poll() is None:
                process.terminate()
            process.wait(LIMIT_S)
        if self.data.exists():
            self.run("cluster", "stop", "--data-dir", str(self.data))


@pytest.fixture
def fastkv_cli(tmp_path: Path) -> Iterator[Fastkv]:
    command = Fastkv(tmp_path)
    yield command
    command.close()


@pytest.fixture(scope="package")
def shared_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Start a real node. The tests of this directory share it, so each must use its own keys."""
    with running_cluster(tmp_path_factory.mktemp("one-node"), nodes=1) as cluster:
        yield next(iter(cluster))


@pytest.fixture
def one_node(shared_node: Node) -> str:
    """Return the endpoint of the shared node."""
    return shared_node.endpoint


@pytest.fixture
def own_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[InProcessNode]:
    """Start an in-process node, which commands use by default."""
    with running_node(tmp_path) as node:
        monkeypatch.setenv("FASTKV_ENDPOINTS", node.endpoint)
        yield node


@pytest.fixture
def store(own_node: InProcessNode) -> Iterator[Client]:
    with connect(own_node.endpoint, timeout=LIMIT_S) as client:
        yield client
