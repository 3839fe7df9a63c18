"""A description of the machine, without which results cannot be interpreted."""

import os
import platform
import tempfile
import time
from pathlib import Path
from typing import Any

SYNCS = 300
BLOCK = bytes(range(256)) * 16


def describe(directory: Path) -> dict[str, Any]:
    """Return the CPU, cores, memory, kernel, Python version, and the latency of a durable write in `directory`."""
    return {
        "processor": _cpu_model(),
        "cores": len(os.sched_getaffinity(0)),
        "memory_bytes": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "load_average_before": os.getloadavg()[0],
        "fdatasync_4k_us": _fdatasync_us(directory),
    }


def _cpu_model() -> str:
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            return line.partition(":")[2].strip()
    return platform.machine()


def _fdatasync_us(directory: Path) -> dict[str, float]:
    """Return p50 and p99 of a 4 KiB overwrite followed by fdatasync, in µs."""
    took = []
    with tempfile.TemporaryFile(dir=directory) as file:
        fd = file.fileno()
        os.pwrite(fd, BLOCK * SYNCS, 0)
        os.fsync(fd)
        for i in range(SYNCS):
            began = time.perf_counter_ns()
            os.pwrite(fd, BLOCK, i * len(BLOCK))
            os.fdatasync(fd)
            took.append((time.perf_counter_ns() - began) / 1000)
    took.sort()
    return {"p50": took[SYNCS // 2], "p99": took[SYNCS * 99 // 100]}
