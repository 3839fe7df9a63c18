"""Process metrics from the kernel: CPU, memory and open files.

The collector of prometheus-client lists /proc/self/fd to count open files. With ten thousand connections, that blocks
the event loop for longer than all other metrics together. Since Linux 6.2, stat(2) returns the count directly.
"""

import os
import resource
from collections.abc import Iterable, Iterator
from pathlib import Path

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

_PROC = Path("/proc")
_TICK_S = 1 / os.sysconf("SC_CLK_TCK")
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


class ProcessMetrics(Collector):
    """Collects the `<prefix>process_*` metrics, or nothing if /proc is not available."""

    def __init__(self, prefix: str) -> None:
        self._prefix = f"{prefix}process"
        self._booted_s = _boot_time_s()

    def describe(self) -> Iterable[Metric]:
        """Return nothing, so that the registry does not call `collect` at registration."""
        return ()

    def collect(self) -> Iterator[Metric]:
        """Yield the process's metric families."""
        try:
            # Skip the command name, which may contain any character. The rest starts at field 3 of proc(5).
            fields = (_PROC / "self" / "stat").read_bytes().rpartition(b")")[2].split()
            open_files = open_file_count()
        except OSError:
            return
        cpu_s = (int(fields[11]) + int(fields[12])) * _TICK_S
        yield CounterMetricFamily(f"{self._prefix}_cpu_seconds", "CPU time, in user and system mode.", value=cpu_s)
        yield self._gauge("virtual_memory_bytes", "Virtual memory size in bytes.", int(fields[20]))
        yield self._gauge("resident_memory_bytes", "Resident memory size in bytes.", int(fields[21]) * _PAGE_BYTES)
        started_s = self._booted_s + int(fields[19]) * _TICK_S
        yield self._gauge("start_time_seconds", "Process start time, in seconds since the Unix epoch.", started_s)
        yield self._gauge("open_fds", "Open files and sockets.", open_files)
        yield self._gauge("max_fds", "The limit on open files.", resource.getrlimit(resource.RLIMIT_NOFILE)[0])

    def _gauge(self, name: str, text: str, value: float) -> Metric:
        return GaugeMetricFamily(f"{self._prefix}_{name}", text, value=value)


def open_file_count() -> int:
    """Return the number of open file descriptors. Raise OSError if /proc is not available."""
    directory = _PROC / "self" / "fd"
    return os.stat(directory).st_size or len(os.listdir(directory))


def _boot_time_s() -> float:
    """Return the boot time in seconds since the Unix epoch, or 0 if /proc is not available."""
    try:
        lines = (_PROC / "stat").read_bytes().splitlines()
    except OSError:
        return 0.0
    return next((float(line.split()[1]) for line in lines if line.startswith(b"btime ")), 0.0)
