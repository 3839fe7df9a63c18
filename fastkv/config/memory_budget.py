"""A node's memory budget, and the share of it that each part may use (docs/architecture/accounting.md).

The default budget is the machine's RAM, the limit of the node's cgroup, or what its rlimits allow, whichever is lowest.
Most parts reach their usual size at 2 GiB, and do not grow beyond it.
"""

import os
import re
import sys
from dataclasses import dataclass
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
MIB = 1 << 20
MIN_BYTES = 256 * MIB
"""A smaller budget is divided like this one, so the node may exceed it."""

SETTING_SHARES = {
    "storage.memtable_bytes": 32,
    "raft.log_memory_bytes": 32,
    "history.bytes": 32,
    "limits.request_memory_bytes": 4,
    "limits.output_bytes": 128,
    "limits.pipeline_bytes": 16,
    "limits.subscriber_bytes": 32,
    "limits.etcd_range_bytes": 8,
}
"""A setting's default is at most this fraction of the budget."""
REQUEST_SHARES = {
    "limits.value_bytes": (8, 4 * MIB),
    "limits.client_frame_bytes": (4, 16 * MIB),
    "limits.http_body_bytes": (4, 16 * MIB),
    "limits.peer_frame_bytes": (2, 64 * MIB),
    "raft.max_uncommitted_bytes": (2, 64 * MIB),
}
"""A setting's default is at most this fraction of `limits.request_memory_bytes`, or else its default in 0.3."""
WATCH_BYTES = 2 << 10
"""A watch, without its keys."""
ADDRESS_SPACE_SHARE = 4
"""Under `ulimit -v`, a quarter each is for the budget, the code, the store's map, and a copy of the store."""


@dataclass(frozen=True, slots=True)
class MemoryBudget:
    """The limits that have no setting of their own."""

    total_bytes: int

    @classmethod
    def of(cls, configured_bytes: int) -> MemoryBudget:
        """Return the budget for the setting `limits.memory_bytes`."""
        return cls(configured_bytes or usable_bytes())

    def share(self, fraction: int, most_bytes: int = sys.maxsize) -> int:
        """Return a fraction of the budget, in whole MiB."""
        return min(max(self.total_bytes, MIN_BYTES) // fraction // MIB * MIB, most_bytes)

    def large_share(self, fraction: int) -> int:
        """Return a fraction of a large budget. The process itself takes much of a small one, which gives only half."""
        return self.share(fraction if self.total_bytes >= 4 * MIN_BYTES else 2 * fraction)

    @property
    def warning(self) -> str:
        """What to tell the operator at startup; empty if the budget is sufficient."""
        if self.total_bytes >= MIN_BYTES:
            return ""
        return (
            f"the memory budget of {self.total_bytes // MIB} MiB is below the minimum of {MIN_BYTES // MIB} MiB, so "
            "the node may run out of memory under load; raise its memory limit, or limits.memory_bytes if that is set"
        )

    @property
    def cache_bytes(self) -> int:
        """The size to which the record cache of a large store grows, unless `storage.cache_bytes` is set."""
        return self.large_share(8)

    @property
    def max_memtable_bytes(self) -> int:
        """The size to which the memtable of a large store grows."""
        return self.share(20)

    @property
    def resident_bytes(self) -> int:
        """The size of a store that fits in the page cache, with the second copy that a checkpoint makes."""
        return self.share(4)

    @property
    def prev_values_bytes(self) -> int:
        """The previous values that the history keeps of one entry."""
        return self.share(16)

    @property
    def queue_bytes(self) -> int:
        """The size of each queue or temporary buffer, such as the writes that wait for the leader."""
        return self.share(16)

    @property
    def scan_bytes(self) -> int:
        """The old memtables that open scans keep alive."""
        return self.share(8)

    @property
    def recency_bytes(self) -> int:
        """The read times for LRU eviction."""
        return self.share(64)

    @property
    def client_bytes(self) -> int:
        """The buffers of all clients together, once the process uses more than `pressure_bytes`."""
        return self.share(8)

    @property
    def watches(self) -> int:
        """How many watches fit into the clients' share."""
        return self.client_bytes // WATCH_BYTES

    @property
    def receive_bytes(self) -> int:
        """The large requests that are received or executed at the same time. Each is copied several times."""
        return self.share(64, 128 * MIB)

    @property
    def work_slots(self) -> int:
        """How many listings or reports of one kind a node works on concurrently."""
        return self.share(64, 16 * MIB) // MIB

    @property
    def pressure_bytes(self) -> int:
        """The memory use at which clients are held to their share."""
        return self.share(4) * 3


def usable_bytes(cgroups: Path = CGROUPS, own: Path = Path("/proc/self/cgroup")) -> int:
    """Return the lowest memory limit that applies. In a container, the process's cgroup appears as the root."""
    if sys.platform != "linux":
        return sys.maxsize          # no node runs here, but its configuration may be read
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    limits = [machine_bytes, _rlimit("RLIMIT_DATA"), _rlimit("RLIMIT_AS") // ADDRESS_SPACE_SHARE]
    directories = {cgroups, cgroups / "memory"}
    for line in _text(own).splitlines():
        _, controllers, name = line.split(":", 2)
        groups = Path(name.strip("/")), *Path(name.strip("/")).parents      # a parent's limit applies too
        if not controllers:
            directories.update(cgroups / group for group in groups)
        elif "memory" in controllers.split(","):        # cgroup v1
            directories.update(cgroups / "memory" / group for group in groups)
    return min(limits + [limit for directory in directories for limit in _cgroup_limits(directory)])


def has_rlimit() -> bool:
    """Return whether `ulimit -d` or `ulimit -v` applies. Both count reserved memory, whether it is used or not."""
    return min(_rlimit("RLIMIT_DATA"), _rlimit("RLIMIT_AS")) < sys.maxsize


def fit_map(map_bytes: int) -> int:
    """Return this size for the store's map, or a share of `ulimit -v` if it does not fit."""
    return map_bytes if map_bytes < _rlimit("RLIMIT_AS") else map_share_bytes()


def map_share_bytes() -> int:
    """Return the share of `ulimit -v` that is meant for the store's map."""
    return _rlimit("RLIMIT_AS") // ADDRESS_SPACE_SHARE // MIB * MIB


def _rlimit(name: str) -> int:
    if sys.platform != "linux":
        return sys.maxsize
    import resource

    soft, _ = resource.getrlimit(getattr(resource, name))
    return sys.maxsize if soft == resource.RLIM_INFINITY else soft


def _cgroup_limits(directory: Path) -> list[int]:
    # Above memory.high, the kernel slows a process down so much that it is as good as dead.
    values = [_text(directory / name).strip() for name in ("memory.max", "memory.high", "memory.limit_in_bytes")]
    # This one includes the parents that a container cannot see.
    values += re.findall(r"^hierarchical_memory_limit (\d+)$", _text(directory / "memory.stat"), re.MULTILINE)
    return [int(value) for value in values if value.isdigit()]      # "max" means unlimited


def _text(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""       # another cgroup version, or no cgroups
