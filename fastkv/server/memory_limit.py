"""How much memory a node may use: all of the machine's, or what its control group is held to."""

from __future__ import annotations

import os
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")


def usable_bytes(cgroups: Path = CGROUPS, own: Path = Path("/proc/self/cgroup")) -> int:
    """The least of what limits it. In a container, the group is the root of what can be seen."""
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    group = next((line[3:].strip("/") for line in _text(own).splitlines() if line.startswith("0::")), "")
    for path in (cgroups / group / "memory.max", cgroups / "memory.max", cgroups / "memory/memory.limit_in_bytes"):
        value = _text(path).strip()
        if value.isdigit():          # "max" is no limit
            limits.append(int(value))
    return min(limits)


def _text(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""       # another version of control groups, or none
