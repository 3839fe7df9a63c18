"""Runs a library's producer and workers, and reads the journals in which they record each job."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

from fastkv.chaos.local.polling import WaitTimeoutError, eventually
from tests.redis.queues import packages
from tests.redis.queues.libraries import Command, Library

APPS = Path(__file__).parent / "apps"
PATIENCE_S = 120


class ApplicationError(Exception):
    """The producer failed, or jobs did not finish in time."""


class Application:
    """The processes of one library. As a context manager, it kills them on exit.

    `settings` are the environment variables that apps/common.py reads.
    """

    def __init__(self, library: Library, directory: Path, **settings: str) -> None:
        self._library = library
        self._directory = directory
        installed = packages.provide(library.requirements) if library.requirements else {}
        self._environment = {
            **os.environ, **installed, **library.environment, **settings,
            "JOURNALS": str(directory), "PYTHONUNBUFFERED": "1",
        }  # fmt: skip
        self._producer: subprocess.Popen[bytes] | None = None
        self.workers: list[subprocess.Popen[bytes]] = []
        for name in ("acknowledged", "ran", "returned", "output"):
            (directory / name).touch()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.kill_workers()
        self.kill_producer()

    def start_producer(self, port: int) -> None:
        self._producer = self._start(self._library.producer, port)

    def start_workers(self, port: int) -> None:
        self.workers += [self._start(command, port) for command in self._library.workers]

    def run(self, command: Command, port: int) -> None:
        """Run a command to its end. Raises ApplicationError if it fails."""
        process = self._start(command, port)
        process.communicate(timeout=PATIENCE_S)
        if process.returncode:
            raise ApplicationError(f"{command} failed. Output:\n{self.output()[-6000:]}")

    def kill_producer(self) -> None:
        if self._producer is not None:
            _kill(self._producer)
            self._producer = None

    def stop_workers(self) -> None:
        """Send SIGTERM, and wait until the workers have finished their current jobs."""
        for worker in self.workers:
            worker.terminate()
        while self.workers:
            self.workers.pop().communicate(timeout=PATIENCE_S)

    def kill_workers(self) -> None:
        while self.workers:
            _kill(self.workers.pop())

    def submit(self, jobs: Sequence[str]) -> None:
        """Pass jobs to the producer, without waiting for it to enqueue them."""
        assert self._producer is not None
        assert self._producer.stdin is not None
        self._producer.stdin.write(" ".join(jobs).encode() + b"\n")
        self._producer.stdin.flush()

    def journal(self, name: str) -> list[str]:
        """Return the jobs that were `acknowledged` by the server, that `ran`, or whose result was `returned`."""
        return (self._directory / name).read_text().split("\n")[:-1]

    def count(self, journal: str) -> int:
        """Return the number of entries in a journal."""
        return (self._directory / journal).read_bytes().count(b"\n")

    def output(self) -> str:
        """Return what all processes have printed, except for the informational lines that Dramatiq always logs."""
        lines = (self._directory / "output").read_text(errors="replace").splitlines(keepends=True)
        return "".join(line for line in lines if "] [INFO] " not in line)

    def wait_for(self, journal: str, jobs: Sequence[str]) -> None:
        """Wait until a journal has all of these jobs."""

        def missing() -> list[str]:
            return sorted(set(jobs).difference(self.journal(journal)))

        self.wait_until(lambda: not missing(), lambda: f"{missing()[:10]} in the journal {journal!r}")

    def wait_until(self, condition: Callable[[], bool], describe: Callable[[], str], every_s: float = 0.01) -> None:
        """Poll a condition. Raises ApplicationError, with the output, on timeout or if the producer exits."""

        def holds() -> bool:
            if not (held := condition()) and self._producer is not None and self._producer.poll() is not None:
                raise ChildProcessError("the producer exited")
            return held

        try:
            eventually(holds, within_s=PATIENCE_S, every_s=every_s)
        except (ChildProcessError, WaitTimeoutError) as error:
            raise ApplicationError(f"{error}; expected {describe()}. Output:\n{self.output()[-6000:]}") from None

    def _start(self, command: Command, port: int) -> subprocess.Popen[bytes]:
        with (self._directory / "output").open("ab") as output:
            return subprocess.Popen(
                command, cwd=APPS, env={**self._environment, "REDIS_URL": f"redis://127.0.0.1:{port}"},
                stdin=subprocess.PIPE, stdout=output, stderr=output, start_new_session=True,
            )  # fmt: skip


def _kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a process and its children."""
    with contextlib.suppress(ProcessLookupError):       # all of them have exited
        os.killpg(process.pid, signal.SIGKILL)
    process.communicate()
