"""Measures the nodes and the clients' latency at regular intervals."""

import asyncio
import os
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

from bench.compare.system import BenchmarkError
from bench.soak.redis_loads import CACHE_DB
from bench.soak.run import Run

MIB = 1 << 20


@dataclass(frozen=True, slots=True)
class Sample:
    """One interval, which ends at `seconds`. Sizes are those of the steady node, except for the disk."""

    seconds: float
    requests_per_s: float
    """Without blocking reads, which have no meaningful latency."""
    p99_ms: float
    memory_mib: float
    descriptors: int
    disk_mib: dict[str, float]
    """By node."""
    cache_mib: float
    history_mib: float


async def take_samples(run: Run, steady: str, every_s: float) -> AsyncIterator[Sample]:
    """Yield a sample every `every_s` until the run is over."""
    node, pid, began_s = run.nodes.nodes[steady], run.nodes.servers.pids[steady], 0.0

    def measure(seconds: float, requests_per_s: float, p99_ms: float) -> Sample:
        memory_mib, descriptors = read_anonymous_bytes(pid) / MIB, len(os.listdir(f"/proc/{pid}/fd"))
        disk_mib = {each.node_id: count_allocated_bytes(each.data_path) / MIB for each in run.nodes}
        cache_mib = node.request("GET", "/cluster/quotas")[1]["databases"][str(CACHE_DB)]["live_bytes"] / MIB
        history_mib = node.metric("history_bytes") / MIB
        return Sample(seconds, requests_per_s, p99_ms, memory_mib, descriptors, disk_mib, cache_mib, history_mib)

    while (due_s := (run.elapsed_s // every_s + 1) * every_s) <= run.seconds:
        await asyncio.sleep(due_s - run.elapsed_s)
        now_s, latencies = run.elapsed_s, run.take_latencies()
        interval_s, began_s = now_s - began_s, now_s
        # If nothing has completed, every request has taken at least the whole interval.
        p99_ms = latencies.percentile(99) / 1e6 if latencies.count else interval_s * 1000
        yield await asyncio.to_thread(measure, now_s, latencies.count / interval_s, p99_ms)


def read_anonymous_bytes(pid: int) -> int:
    """Return a process's resident memory without mapped files, which the kernel can reclaim."""
    found = re.search(r"RssAnon:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    if not found:
        raise BenchmarkError(f"the node with process ID {pid} has exited")
    return int(found[1]) * 1024


def count_allocated_bytes(directory: Path) -> int:
    """Return the disk space of the files in a directory tree. Their lengths would mislead, as files may be sparse."""
    while True:
        try:
            return sum(path.stat().st_blocks * 512 for path in directory.rglob("*"))
        except FileNotFoundError:
            continue    # the node has renamed or deleted a file since the listing, so count again
