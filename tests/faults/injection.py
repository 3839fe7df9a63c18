"""Uses strace to trace a run, and to kill the process or fail a system call at a chosen point.

A *place* is one kind of system call on one file of a data directory. File names there are deterministic, so a run
without injection shows which places exist and how often each is reached; a second run is then interrupted at the n-th
occurrence. strace counts calls per thread, and except for a few during startup, one thread makes all calls of a place.
"""

import errno
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

STRACE = shutil.which("strace")
needs_strace = pytest.mark.needs("strace")

MUTATING = (
    "write", "writev", "pwrite64", "pwritev", "fdatasync", "fsync", "msync", "rename", "unlink", "unlinkat", "rmdir",
    "ftruncate", "fallocate", "mkdir",
)  # fmt: skip
"""All calls that change a data directory, except those that create files: see `PLACES`."""
PLACES = (*MUTATING, "openat")
_CALL = re.compile(r"(\d+) +(\w+)\((.*)")


@dataclass(frozen=True, slots=True, order=True)
class Place:
    """One kind of call on one file. `path` is relative to the data directory that all nodes share."""

    call: str
    path: str


@dataclass(frozen=True, slots=True, order=True)
class Point:
    """The n-th time that one thread of a process reaches a place."""

    place: Place
    number: int

    def __str__(self) -> str:
        return f"{self.place.call} {self.number} of {self.place.path or '.'}"


def watching(output: Path) -> tuple[str, ...]:
    """Return the command prefix that traces a process for `places`."""
    return (str(STRACE), "-D", "-f", "-y", "-s", "0", "-e", f"trace={','.join(PLACES)}", "-o", str(output))


def places(output: Path, data: Path) -> Counter[Place]:
    """Return how often each place was reached by the thread that reached it most."""
    counts: dict[str, Counter[Place]] = {}
    for line in output.read_text(errors="replace").splitlines():
        match = _CALL.match(line)
        if match is None or (match[2] == "openat" and "O_CREAT" not in match[3]):
            continue
        for path in paths_within(match[3], data):
            counts.setdefault(match[1], Counter())[Place(match[2], path)] += 1
    most: Counter[Place] = Counter()
    for of_thread in counts.values():
        most |= of_thread
    return most


def paths_within(arguments: str, data: Path) -> list[str]:
    """Return the paths in a call's arguments, relative to `data`. A rename has two."""
    return re.findall(rf'[<"]{re.escape(str(data))}(?:/([^>"]*))?[>"]', arguments)


def killing(point: Point, data: Path, output: Path) -> tuple[str, ...]:
    """Return the command prefix that kills a process as it enters that call, before the call executes."""
    return _injecting(point.place, data, output, f"signal=SIGKILL:when={point.number}")


def failing_at(place: Place, error: int, when: str, data: Path, output: Path) -> tuple[str, ...]:
    """Return the command prefix that fails a process's calls at that place. `when` is "3", "1..4" or "3+"."""
    return _injecting(place, data, output, f"error={errno.errorcode[error]}:when={when}")


def _injecting(place: Place, data: Path, output: Path, what: str) -> tuple[str, ...]:
    injection = f"inject={place.call}:{what}"
    options = ("-P", str(data / place.path), "-e", f"trace={place.call}", "-e", injection, "-o", str(output))
    return (str(STRACE), "-D", "-f", "-y", "-s", "0", *options)


@contextmanager
def failing(
    process: subprocess.Popen[bytes], calls: Iterable[str], paths: Iterable[Path], error: int, output: Path,
    *, times: int | None = None,
) -> Iterator[None]:
    """Fail these calls of a running process on these files without executing them: always, or `times` times.

    The process is killed when the context exits. Detaching while a call is about to fail would give the process an
    error that no disk produces.
    """  # fmt: skip
    names = ",".join(calls)
    command = [str(STRACE), "-f", "-y", "-s", "0", "-p", str(process.pid), "-o", str(output)]
    command += [word for path in paths for word in ("-P", str(path))]
    when = "" if times is None else f":when=1..{times}"
    command += ["-e", f"trace={names}", "-e", f"inject={names}:error={errno.errorcode[error]}{when}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        assert tracer.stderr is not None
        said = tracer.stderr.readline()
        assert "attached" in said, said
        try:
            yield
        finally:
            if process.poll() is None:
                process.kill()
            tracer.communicate()


def injected(output: Path) -> list[str]:
    """Return strace's lines for the calls that were made to fail."""
    return [line for line in output.read_text(errors="replace").splitlines() if "(INJECTED)" in line]
