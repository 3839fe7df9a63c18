"""Per-second samples of each node's memory, open files, threads and disk usage, and a check for leaks.

The check applies to runs of at least ten minutes, and compares the median of the last quarter with that of the second.
The first quarter is warm-up.
"""

import os
import statistics
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
MIB = 1 << 20
MIN_RUN_S = 600.0
MIN_SAMPLES = 10
"""The minimum number of samples per node and quarter for a meaningful median."""


class GrowthLimit(NamedTuple):
    """The allowed growth from the second quarter to the last: a fraction of the value plus a constant."""

    relative: float
    absolute: int


GROWTH_LIMITS = {
    "memory_bytes": GrowthLimit(0.10, 16 * MIB),
    "open_files": GrowthLimit(0.0, 16),
    "threads": GrowthLimit(0.0, 1),
    "disk_bytes": GrowthLimit(0.25, 32 * MIB),
}
"""The limits for disk and memory allow for the write-once keys that the workload accumulates."""


class ResourceSample(NamedTuple):
    """The resource usage of one node at one time.

    Memory is resident memory without file-backed pages, such as the store's, which the kernel can reclaim at any time.
    """

    t: float
    node: str
    memory_bytes: int
    open_files: int
    threads: int
    disk_bytes: int


def sample(t: float, node: str, pid: int, directory: Path) -> ResourceSample | None:
    """Sample a process and its data directory. Return None if the process has exited."""
    proc = Path(f"/proc/{pid}")
    try:
        resident, of_files = map(int, (proc / "statm").read_text().split()[1:3])
        open_files = len(os.listdir(proc / "fd"))
        threads = len(os.listdir(proc / "task"))
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
    return ResourceSample(t, node, (resident - of_files) * PAGE_BYTES, open_files, threads, _disk_bytes(directory))


def _disk_bytes(directory: Path) -> int:
    """Return the disk usage of a directory. Files created or deleted concurrently may or may not be counted."""
    taken = 0
    for path, _, names in os.walk(directory):
        for name in names:
            try:
                taken += os.stat(os.path.join(path, name)).st_blocks * 512
            except FileNotFoundError:
                continue
    return taken


def growth(samples: Iterable[ResourceSample], seconds: float) -> tuple[list[str], list[str]]:
    """Report resources that exceeded their limits, and nodes with too few samples. Both are empty for a short run."""
    if seconds < MIN_RUN_S:
        return [], []
    of_node: dict[str, list[ResourceSample]] = defaultdict(list)
    for one in samples:
        of_node[one.node].append(one)
    grown, too_few = [], []
    for node, own in sorted(of_node.items()):
        early, late = _quarter(own, seconds, 1), _quarter(own, seconds, 3)
        if min(len(early), len(late)) < MIN_SAMPLES:
            too_few.append(f"{node} has only {len(own)} resource samples")
            continue
        for name, limit in GROWTH_LIMITS.items():
            before = statistics.median(getattr(one, name) for one in early)
            after = statistics.median(getattr(one, name) for one in late)
            if after > before * (1 + limit.relative) + limit.absolute:
                grown.append(f"{name} of {node} grew from {before:,.0f} to {after:,.0f}")
    return grown, too_few


def _quarter(samples: Sequence[ResourceSample], seconds: float, number: int) -> list[ResourceSample]:
    return [one for one in samples if number * seconds / 4 <= one.t < (number + 1) * seconds / 4]
