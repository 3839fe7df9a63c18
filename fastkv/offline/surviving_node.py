"""A stopped node's store and complete log, as the source of a restore.

A backup has only the entries that were known to be committed. A follower learns of commits late, and never once the
majority is lost, so its log can hold acknowledged writes after its commit index. The whole log is therefore restored.
"""

import os
from collections.abc import Iterator
from pathlib import Path

from fastkv.errors import RestoreRefused
from fastkv.model.raft_log_types import Segment
from fastkv.offline.check import check
from fastkv.raft import Membership
from fastkv.storage.backup.backup_format import Progress, Stage
from fastkv.storage.direct_io import CHUNK_BYTES
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.time_lag import read_lag
from fastkv.storage.wal.format import log_identity
from fastkv.storage.wal.read import read_entries
from fastkv.storage.wal.recovery import scan
from fastkv.support.fsync import sync_file


class SurvivingNode:
    """A `locked` data directory, used read-only. The constructor raises RestoreRefused if it is corrupt or incomplete.
    """

    def __init__(self, path: Path, stage: Stage) -> None:
        self.path = path
        report = check(path, stage)
        if report.corruptions:
            first = report.corruptions[0]
            raise RestoreRefused(f"{path} is corrupt: {first.path}: {first.what}. Run `fastkv check` for details")
        meta = report.store.meta
        is_behind = meta is None or meta.applied_index < report.log.base_index
        self.cluster, self.node = str(report.identity["cluster"]), str(report.identity["node_id"])
        with stage("reading the log"):
            found = scan(path / "wal", log_identity(self.cluster, self.node))
        if meta is None or is_behind or found is None:
            raise RestoreRefused(
                f"{path} has no complete state: its node is waiting for a snapshot. If the snapshot has already "
                "arrived, start the node to install it, then stop the node and retry"
            )
        self._index, self._salt = found.index, found.salt
        self.index, self.revision = meta.applied_index, meta.revision
        """The applied index and revision of its store."""
        self.time_lag_ms = read_lag(path) or 0
        self.last_index = report.log.last_index
        self.last_term = found.index.term_at(self.last_index)
        self.committed = max(report.log.hard_state.commit, meta.applied_index)
        """The highest commit index on disk. The node may have known a later one."""
        self.others = Membership.decode(report.membership).peers_of(self.node)
        """The other members of its cluster."""

    def copy_store(self, store: Path, progress: Progress) -> None:
        """Copy the store's file into the directory `store`."""
        with (store / DATA_FILE).open("xb") as copy, (self.path / "store" / DATA_FILE).open("rb") as source:
            nbytes = os.fstat(source.fileno()).st_size
            while copy.write(source.read(CHUNK_BYTES)):
                progress(copy.tell(), nbytes)
            copy.flush()
            sync_file(copy.fileno())

    def entries(self, first: int, last: int) -> Iterator[Segment]:
        """Return the log entries `first` to `last`, in runs."""
        return read_entries(self.path / "wal", self._index, self._salt, first, last)
