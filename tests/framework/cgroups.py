"""Memory limits for the processes of tests and benchmarks."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from fastkv.chaos.local.polling import eventually

CGROUPS = Path("/sys/fs/cgroup")


@contextmanager
def memory_cgroup(limit_bytes: int) -> Iterator[tuple[str, ...]]:
    """Create a memory cgroup, and yield the command that runs a program in it. Raises OSError without permission."""
    is_v1 = (CGROUPS / "memory").is_dir()
    own = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    parent = CGROUPS / "memory" / next(name for _, kind, name in own if kind == "memory")[1:] if is_v1 else CGROUPS
    path = parent / f"fastkv-test-{os.urandom(4).hex()}"
    path.mkdir()
    try:
        (path / ("memory.limit_in_bytes" if is_v1 else "memory.max")).write_text(str(limit_bytes))
        (path / ("memory.swappiness" if is_v1 else "memory.swap.max")).write_text("0")
        yield "sh", "-c", f'echo $$ > {path}/cgroup.procs && exec "$@"', "sh"
    finally:
        eventually(lambda: not (path / "cgroup.procs").read_text(), what="an empty cgroup")
        path.rmdir()
