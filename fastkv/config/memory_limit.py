"""The memory available to a node: the machine's RAM, the limit of its cgroup, or that of its heap."""

from __future__ import annotations

import os
import sys
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")


def usable_bytes(cgroups: Path = CGROUPS, own: Path = Path("/proc/self/cgroup")) -> int:
    """Return the lowest memory limit that applies. In a container, the process's cgroup appears as the root."""
    if sys.platform != "linux":
        return sys.maxsize          # no node runs here, but its configuration may be read
    import resource

    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    if (heap_bytes := resource.getrlimit(resource.RLIMIT_DATA)[0]) != resource.RLIM_INFINITY:
        limits.append(heap_bytes)
    group = next((line[3:].strip("/") for line in _text(own).splitlines() if line.startswith("0::")), "")
    for path in (cgroups / group / "memory.max", cgroups / "memory.max", cgroups / "memory/memory.limit_in_bytes"):
        value = _text(path).strip()
        if value.isdigit():          # "max" means unlimited
            limits.append(int(value))
    return min(limits)


def _text(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""       # another cgroup version, or no cgroups
