"""The nodes that run in a data directory, whoever started them: known by the file that each of them keeps open."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from fastkv.cli.local_cluster.processes import ProcessRecord

LOCK = "LOCK"
"""In a node's directory: it has the id of the process that uses the directory, and that process keeps it open."""


def running_nodes(data_dir: Path) -> dict[str, ProcessRecord]:
    """The processes that use the nodes' directories in `data_dir`, by node; only those whose files we may look at."""
    found = {}
    for lock in sorted(data_dir.glob(f"*/{LOCK}")):
        with contextlib.suppress(PermissionError, ProcessLookupError, FileNotFoundError, ValueError):
            process = ProcessRecord.of(int(lock.read_text()))
            if _has_open(process.pid, lock) and process.running:    # still the same one after the look at its files
                found[lock.parent.name] = process
    return found


def _has_open(pid: int, path: Path) -> bool:
    """Whether a process has this very file open."""
    wanted = path.stat()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):      # closed meanwhile
            if os.path.samestat(descriptor.stat(), wanted):
                return True
    return False
