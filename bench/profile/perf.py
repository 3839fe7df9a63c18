"""Recording and parsing of `perf` data: CPU samples and system calls."""

import re
import signal
import subprocess
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from bench.compare.system import BenchmarkError

COMPONENTS = {
    "kernel": r"\[kernel", "Cython core": r"/_core/", "mypyc modules": r"__mypyc",
    "Python runtime": r"python[\d.]*(\.so[\d.]*)?\)", "libc, uvloop": "",
}  # fmt: skip
"""Components by file name pattern. The first match wins."""
KINDS = {
    "read": "receive", "recvfrom": "receive", "write": "send", "sendto": "send", "writev": "send",
    "pwritev": "store", "pwrite64": "store", "fdatasync": "sync", "futex": "lock",
}  # fmt: skip
"""The system calls that are classified. Threads wait for each other and for the GIL with `futex`."""
SAMPLES = ["-e", "cpu-clock", "-F", "2999"]
CALLS = ["-m", "64M", "-e", ",".join([*(f"syscalls:sys_enter_{name}" for name in KINDS), "raw_syscalls:sys_exit"])]

_EVENT = re.compile(r"\s*(\d+)/(\d+)\s+([\d.]+):\s+(?:syscalls:sys_enter_(\w+):(?:.*?fd[:=] ?(\w+))?|raw_syscalls)")


class Call(NamedTuple):
    """A system call. If it is not in `KINDS`, only its end time is known."""

    began_us: float
    ended_us: float
    pid: int
    on_loop: bool
    kind: str
    fd: int


def record[Result](events: list[str], pids: Iterable[int], into: Path, work: Callable[[], Result]) -> Result:
    """Call `work` while `perf` records the given processes."""
    command = ["perf", "record", "-q", "-B", "-N", "-D", "-1", "--control", "fd:0,1", "-o", str(into), *events]
    command += ["-p", ",".join(map(str, pids))]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0) as perf:
        assert perf.stdin is not None
        assert perf.stdout is not None
        perf.stdin.write(b"enable\n")
        if b"ack" not in perf.stdout.readline():
            raise BenchmarkError(f"perf record failed: {perf.communicate()[1].decode()}")
        try:
            return work()
        finally:
            perf.send_signal(signal.SIGINT)
            perf.wait()


def script_lines(recorded: Path, fields: str) -> list[str]:
    """Return the output of `perf script`: one line per event, with the given fields."""
    done = subprocess.run(["perf", "script", "-i", recorded, "-F", fields], capture_output=True, encoding="latin-1")
    if done.returncode:
        raise BenchmarkError(f"perf script failed: {done.stderr}")
    return done.stdout.splitlines()


def samples(lines: Iterable[str]) -> dict[int, Counter[str]]:
    """Count each process's samples by component, from lines of `pid,ip,dso`."""
    found: dict[int, Counter[str]] = defaultdict(Counter)
    for line in lines:
        pid, _, file = line.split(maxsplit=2)
        found[int(pid)][next(part for part, pattern in COMPONENTS.items() if re.search(pattern, file))] += 1
    return found


def calls(lines: Iterable[str]) -> Iterator[Call]:
    """Yield the system calls in order of completion, from lines of `pid,tid,time,event,trace`."""
    in_flight: dict[str, tuple[float, str, int]] = {}
    for event in filter(None, map(_EVENT.match, lines)):
        pid, thread, seconds, name, fd = event.groups()
        now_us = float(seconds) * 1e6
        if name:
            in_flight[thread] = now_us, KINDS[name], int(fd or "-1", 0)
        else:
            began_us, kind, number = in_flight.pop(thread, (now_us, "", -1))
            yield Call(began_us, now_us, int(pid), pid == thread, kind, number)
