"""The nodes that run in a data directory, whoever started them: known by the file that each of them keeps open."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from fastkv.cli.local_cluster.processes import ProcessRecord

LOCK = "LOCK"
"""The file in a node's directory that contains the node's PID. The node keeps it open while it runs."""


def running_nodes(data_dir: Path) -> dict[str, ProcessRecord]:
    """Return the process of each node running in `data_dir`, except those whose open files this user cannot list."""
    found = {}
    for lock in sorted(data_dir.glob(f"*/{LOCK}")):
        with contextlib.suppress(PermissionError, ProcessLookupError, FileNotFoundError, ValueError):
            process = ProcessRecord.of(int(lock.read_text()))
            if _has_open(process.pid, lock) and process.running:    # rule out PID reuse during the check
                found[lock.parent.name] = process
    return found


def _has_open(pid: int, path: Path) -> bool:
    """Return whether a process has the file open."""
    wanted = path.stat()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):      # closed in the meantime
            if os.path.samestat(descriptor.stat(), wanted):
                return True
    return False
