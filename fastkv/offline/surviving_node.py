"""The store and the whole log of one stopped node, from which a new cluster can go on.

A backup has what was known to be committed. A follower hears of that late, and where no majority is left, never: its
log has acknowledged writes of which it does not know that they were. So all of the log counts here.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

from fastkv.errors import RestoreRefused
from fastkv.offline.check import check
from fastkv.raft import Membership
from fastkv.raft_log_types import Segment
from fastkv.storage.fsync import sync_file
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.time_lag import read_lag
from fastkv.storage.wal.format import log_identity
from fastkv.storage.wal.read import read_entries
from fastkv.storage.wal.recovery import scan


class SurvivingNode:
    """A data directory that is `locked`, whole, and left as it is. RestoreRefused for one that is not whole."""

    def __init__(self, path: Path) -> None:
        self.path = path
        report = check(path)
        if report.corruptions:
            first = report.corruptions[0]
            raise RestoreRefused(f"{path} is corrupt: {first.path}: {first.what}. Run `fastkv check` for details")
        meta = report.store.meta
        is_behind = meta is None or meta.applied_index < report.log.base_index
        found = scan(path / "wal", log_identity(str(report.identity["cluster"]), str(report.identity["node_id"])))
        if meta is None or is_behind or found is None:
            raise RestoreRefused(
                f"{path} has no complete state: its node is waiting for a snapshot. If the snapshot has already "
                "arrived, start the node to install it, then stop the node and retry"
            )
        self._index, self._salt = found.index, found.salt
        self.cluster, self.node = str(report.identity["cluster"]), str(report.identity["node_id"])
        self.index, self.revision = meta.applied_index, meta.revision
        """How far its store goes."""
        self.time_lag_ms = read_lag(path) or 0
        self.last_index = report.log.last_index
        self.last_term = found.index.term_at(self.last_index)
        self.committed = max(report.log.hard_state.commit, meta.applied_index)
        """The newest entry that the node knew to be committed, or a later one than it has noted."""
        self.others = Membership.decode(report.membership).peers_of(self.node)
        """Who else belonged to the cluster."""

    def copy_store(self, store: Path) -> None:
        """Put a copy of the store's file into a directory."""
        with (store / DATA_FILE).open("xb") as copy, (self.path / "store" / DATA_FILE).open("rb") as source:
            shutil.copyfileobj(source, copy, 1 << 20)
            copy.flush()
            sync_file(copy.fileno())

    def entries(self, first: int, last: int) -> Iterator[Segment]:
        """The entries `first` to `last` of the log, in runs."""
        return read_entries(self.path / "wal", self._index, self._salt, first, last)
