"""What backup commands tell a node, for alerts and to share work. None of it is replicated.

| request | effect |
|---|---|
| `{"do": "backup_saved"}` | this node records that a backup of its cluster has just been verified and stored |
| `{"do": "backup_claim", "run", "by"}` | the leader responds with `{"by"}` of the first request for that run |

A replicated time would be copied into each standby and each restored cluster, which have no backup of their own yet.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from fastkv._core.codes import Status
from fastkv.errors import StorageError
from fastkv.node.cluster.admin import AdminCallback
from fastkv.storage.fsync import write_durably

log = logging.getLogger(__name__)

LAST_BACKUP_FILE = "last_backup"
"""In the data directory. It has one line: the seconds since the Unix epoch."""
MAX_CLAIMS = 64
MAX_CLAIM_CHARACTERS = 4096


class BackupReports:
    """The time of the last backup, which survives a restart if there is a `directory`, and the recent claims."""

    def __init__(self, directory: Path | None = None) -> None:
        self._file = None if directory is None else directory / LAST_BACKUP_FILE
        self.saved_at = 0 if self._file is None else _read_time(self._file)
        """In seconds since the Unix epoch; 0 if no backup was reported."""
        self._writing = asyncio.Lock()
        self._claims: dict[str, str] = {}

    async def record(self, deliver: AdminCallback) -> None:
        """Record that a backup has succeeded."""
        self.saved_at = int(time.time())
        try:
            if self._file is not None:
                async with self._writing:
                    await asyncio.to_thread(write_durably, self._file, b"%d\n" % self.saved_at)
        except (OSError, StorageError) as error:
            log.warning("cannot write %s, so a restart forgets the last backup: %s", self._file, error)
            deliver(Status.NO_SPACE, {"error": f"cannot write {LAST_BACKUP_FILE}: {error}"})
        else:
            deliver(Status.OK, {})

    def claim(self, request: Mapping[str, Any], deliver: AdminCallback) -> None:
        """Give a run to the first job that asks for it. Raise ValueError if the request is invalid."""
        run, by = request.get("run"), request.get("by")
        if not isinstance(run, str) or not isinstance(by, str) or len(run) + len(by) > MAX_CLAIM_CHARACTERS:
            raise ValueError(f'"run" and "by" must be strings with at most {MAX_CLAIM_CHARACTERS} characters together')
        owner = self._claims.setdefault(run, by)
        if len(self._claims) > MAX_CLAIMS:
            del self._claims[next(iter(self._claims))]
        deliver(Status.OK, {"by": owner})


def _read_time(file: Path) -> int:
    try:
        return int(file.read_bytes())
    except FileNotFoundError:
        return 0
    except (OSError, ValueError) as error:
        log.warning("%s is unreadable and is ignored, so this node reports no backup: %s", file, error)
        return 0
