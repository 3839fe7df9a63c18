"""The memory, files, threads and disk space of each node, second by second, and whether they grow without end.

A run of ten minutes and more is judged: of each figure, the median of the last quarter against that of the second one.
The first quarter does not count, because there everything fills up for the first time.
"""

from __future__ import annotations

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
"""Of one node in a quarter; fewer make no median."""


class GrowthLimit(NamedTuple):
    """How much a figure may grow from the second quarter to the last: by a part of itself, and so much more."""

    relative: float
    absolute: int


GROWTH_LIMITS = {
    "memory_bytes": GrowthLimit(0.10, 16 * MIB),
    "open_files": GrowthLimit(0.0, 16),
    "threads": GrowthLimit(0.0, 1),
    "disk_bytes": GrowthLimit(0.25, 32 * MIB),
}
"""Disk and memory have what the load itself leaves behind: keys that are written once, and stay."""


class ResourceSample(NamedTuple):
    """The resources of one node at one moment.

    Its memory is what is resident without pages of files, as the store's are: the system takes those back at any time.
    """

    t: float
    node: str
    memory_bytes: int
    open_files: int
    threads: int
    disk_bytes: int


def sample(t: float, node: str, pid: int, directory: Path) -> ResourceSample | None:
    """Look at a process and its data directory; None where the process has gone."""
    proc = Path(f"/proc/{pid}")
    try:
        resident, of_files = map(int, (proc / "statm").read_text().split()[1:3])
        open_files = len(os.listdir(proc / "fd"))
        threads = len(os.listdir(proc / "task"))
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
    return ResourceSample(t, node, (resident - of_files) * PAGE_BYTES, open_files, threads, _disk_bytes(directory))


def _disk_bytes(directory: Path) -> int:
    """The disk space of the files in a directory; files that come and go meanwhile may count or not."""
    taken = 0
    for path, _, names in os.walk(directory):
        for name in names:
            try:
                taken += os.stat(os.path.join(path, name)).st_blocks * 512
            except FileNotFoundError:
                continue
    return taken


def growth(samples: Iterable[ResourceSample], seconds: float) -> tuple[list[str], list[str]]:
    """Resources that grew beyond their bounds, and nodes with too few samples. Both are empty for a short run."""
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
