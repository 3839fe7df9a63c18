"""Starting, monitoring and stopping the server processes of a benchmark. No other process is ever signalled."""

import os
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NoReturn, Self

from fastkv.chaos.local.cluster import Cluster
from fastkv.chaos.local.node import Node
from fastkv.chaos.local.polling import eventually

STOP_TIMEOUT_S = 45.0
POLL_S = 0.05


class Servers:
    """The processes of one run. As a context manager, it always stops them on exit."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._started: dict[str, subprocess.Popen[bytes]] = {}
        self._nodes: list[Node] = []
        self._clusters = ExitStack()

    @property
    def _processes(self) -> dict[str, subprocess.Popen[bytes]]:
        return self._started | {node.node_id: node.process for node in self._nodes if node.process}

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGTERM, _exit_on_signal)     # stop the servers on SIGTERM, as on Ctrl-C
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, Exception):        # the log files are about to be deleted
            error.add_note("\n".join(f"--- {name}\n{self.output(name)[-1500:]}" for name in self._processes))
        with self._clusters:
            self.stop()

    def adopt(self, cluster: Cluster) -> None:
        """Measure and stop the nodes of a cluster in the same directory, too."""
        self._nodes += self._clusters.enter_context(cluster)

    def start(self, name: str, command: Sequence[str], environ: Mapping[str, str] | None = None) -> None:
        """Start a server, with its output redirected to a log file in the run's directory."""
        with self._log(name).open("ab") as log:
            self._started[name] = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                cwd=self.directory,
                env={**os.environ, **(environ or {})},
                start_new_session=True,  # Ctrl-C must reach only this process, which stops the servers
            )

    def _log(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def output(self, name: str) -> str:
        """Return a server's output so far."""
        return self._log(name).read_text()

    @property
    def pids(self) -> dict[str, int]:
        """The process ID of each server."""
        return {name: process.pid for name, process in self._processes.items()}

    def kill(self, name: str) -> None:
        """Send SIGKILL to a server and wait for it to exit."""
        process = self._started.pop(name)
        process.kill()
        process.wait()

    def until[Found](self, ready: Callable[[], Found | None], within_s: float = 60.0, every_s: float = POLL_S) -> Found:
        """Poll like `eventually`, but raise ChildProcessError as soon as a server exits."""

        def probe() -> Found | None:
            if ended := [name for name, process in self._processes.items() if process.poll() is not None]:
                raise ChildProcessError(f"{', '.join(ended)} exited")
            return ready()

        return eventually(probe, within_s=within_s, every_s=every_s, what="the servers")

    def cpu_seconds(self) -> dict[str, float]:
        """Return each process's user and system time so far."""
        return {name: _cpu_seconds(process.pid) for name, process in self._processes.items()}

    def resident_bytes(self) -> dict[str, int]:
        """Return each process's resident memory."""
        return {name: _resident_bytes(process.pid) for name, process in self._processes.items()}

    def suspend(self) -> None:
        """Stop the servers and their children until their next `turn`, so that no background work runs meanwhile."""
        self._signal_groups(signal.SIGSTOP)

    @contextmanager
    def turn(self) -> Iterator[None]:
        """Let suspended servers run for a while."""
        self._signal_groups(signal.SIGCONT)
        yield
        self.suspend()

    def _signal_groups(self, number: int) -> None:
        for process in self._processes.values():
            if process.poll() is None and os.getpgid(process.pid) == process.pid:
                os.killpg(process.pid, number)

    def stop(self) -> None:
        """Stop all processes with SIGTERM, and with SIGKILL after a timeout."""
        self._signal_groups(signal.SIGCONT)
        for process in self._processes.values():
            process.terminate()
        deadline = time.monotonic() + STOP_TIMEOUT_S
        for process in self._processes.values():
            try:
                process.wait(max(0.1, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self._started.clear()


@contextmanager
def temporary_servers(purpose: str, parent: Path) -> Iterator[Servers]:
    """Yield `Servers` in a new directory under `parent`, and remove it on exit."""
    parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=f"{purpose}-", dir=parent.resolve()) as name, Servers(Path(name)) as made:
        yield made


def _exit_on_signal(number: int, frame: object) -> NoReturn:
    raise SystemExit(128 + number)


def _cpu_seconds(pid: int) -> float:
    return time.clock_gettime(~pid << 3 | 2)        # the clock of clock_getcpuclockid(3); /proc rounds to 10 ms


def _resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
