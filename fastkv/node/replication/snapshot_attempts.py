"""Counts the snapshots that a node begins to fetch until it has caught up. More than one is a problem."""

import logging

from fastkv.kv.store import SnapshotInfo

log = logging.getLogger(__name__)

LOG_DELETED = "the leader had deleted the log after the previous one"
REMEDY = (
    "Slow the writes down until it has caught up, and check its network and disk. If that recurs, raise "
    "`raft.snapshot_log_bytes` and free disk space on all nodes"
)


class SnapshotAttempts:
    """The attempts of one node."""

    def __init__(self) -> None:
        self.count = 0
        """The number of transfers that have begun since this node last caught up."""
        self.problem = ""
        """Why the latest transfer was needed; empty unless there have been several."""
        self._latest: SnapshotInfo | None = None
        self._cause = LOG_DELETED

    def begin(self, source: str, info: SnapshotInfo, offset: int) -> None:
        """Record that a transfer begins, or resumes at `offset`."""
        log.info(
            "fetching the snapshot of entry %d from %s: %d bytes, of which %d are here",
            info.applied_index, source, info.nbytes, offset,
        )  # fmt: skip
        if offset and info == self._latest:
            return
        self._latest = info
        self.count += 1
        if self.count > 1:
            self.problem = f"this node has begun to fetch {self.count} snapshots without catching up: {self._cause}"
            log.warning("%s. %s", self.problem, REMEDY)
        self._cause = LOG_DELETED       # unless this transfer fails

    def fail(self, cause: str) -> None:
        """Record why a transfer was abandoned."""
        self._cause = cause
        log.warning("abandoned the snapshot transfer: %s", cause)

    def caught_up(self) -> None:
        """Start counting again."""
        log.info("this node has caught up after its snapshot")
        self.count = 0
        self.problem = ""
