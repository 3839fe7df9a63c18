"""What backup commands tell a node, for alerts and to share work. None of it is replicated.

| request | effect |
|---|---|
| `{"do": "backup_saved"}` | this node records that a backup of its cluster has just been verified and stored |
| `{"do": "backup_claim", "run", "by"}` | the leader responds with `{"by"}` of the first request for that run |

A replicated time would be copied into each standby and each restored cluster, which have no backup of their own yet.
"""

import asyncio
import logging
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from fastkv._core.codes import Status
from fastkv.errors import StorageError
from fastkv.node.cluster.admin import AdminCallback
from fastkv.storage.wall_clock import ClockSetting
from fastkv.support.fsync import write_durably

log = logging.getLogger(__name__)

LAST_BACKUP_FILE = "last_backup"
"""In the data directory. It has one line: the seconds since the Unix epoch, and the `ClockSetting`."""
MAX_AHEAD_S = 3600
"""A time that is further in the future was recorded by a wrong clock."""
MAX_CLAIMS = 64
MAX_CLAIM_CHARACTERS = 4096


class _Saved(NamedTuple):
    at: int
    setting: ClockSetting


class BackupReports:
    """The time of the last backup, which survives a restart if there is a `directory`, and the recent claims."""

    def __init__(self, directory: Path | None = None) -> None:
        self._file = None if directory is None else directory / LAST_BACKUP_FILE
        self._saved = None if self._file is None else _read_saved(self._file)
        self._writing = asyncio.Lock()
        self._claims: dict[str, str] = {}

    @property
    def saved_at(self) -> int:
        """The Unix time of the last backup, by the clock's present setting; 0 if there is none or it is unknown."""
        if self._saved is None:
            return 0
        at = self._saved.at + round(self._saved.setting.step_to(ClockSetting.current()))
        return at if at <= time.time() + MAX_AHEAD_S else 0

    async def record(self, deliver: AdminCallback) -> None:
        """Record that a backup has succeeded."""
        self._saved = _Saved(int(time.time()), ClockSetting.current())
        try:
            if self._file is not None:
                async with self._writing:
                    line = f"{self._saved.at} {self._saved.setting}\n"
                    await asyncio.to_thread(write_durably, self._file, line.encode())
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


def _read_saved(file: Path) -> _Saved | None:
    try:
        at, _, setting = file.read_text().partition(" ")
        return _Saved(int(at), ClockSetting.parse(setting))
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        log.warning("%s is unreadable and is ignored, so this node reports no backup: %s", file, error)
        return None
