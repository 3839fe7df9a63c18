"""Log compaction and snapshot installation.

Entries are deleted only once they are durable in the store. Entries that every member has are not needed; of the rest,
`snapshot_log_bytes` are kept for lagging members. A member that needs older entries fetches a snapshot, and then the
log after it. Until it has caught up (see `catch_up`), more log is kept, in proportion to the store's size. Otherwise a
member whose fetch outlasts the retained log would fetch snapshots forever.

A snapshot is installed in three steps: the log durably restarts after it, the store is replaced, and Raft is notified.
After a crash between the first two steps, the log starts after the store's applied index. The snapshot is still on
disk, and the next start completes the installation (see `Store.install`). Raft receives no messages while the log is
being replaced; the other nodes resend them.
"""

import logging
from collections.abc import Callable

from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import SnapshotInfo, Store
from fastkv.raft import LEADER, Membership, Raft
from fastkv.storage.interfaces import LogStore

logger = logging.getLogger(__name__)

RESTART_SPACE_BYTES = 1 << 62
"""Larger than any segment, so that the free-space check covers the new segment in which the log restarts."""
LAGGING_MEMBER_FACTOR = 4
"""The factor by which log retention grows while a member is catching up."""
STORE_FACTOR = 2
"""The minimum retention during a catch-up, in store sizes. Writes may thus be twice as fast as a snapshot transfer."""


class SnapshotInstaller:
    """Compacts the log and installs snapshots. `on_installed` is called once log, store and Raft have switched."""

    def __init__(
        self,
        raft: Raft,
        machine: StateMachine,
        store: Store,
        log: LogStore,
        *,
        keep_bytes: int,
        on_installed: Callable[[], None],
    ) -> None:
        self._raft = raft
        self._machine = machine
        self._store = store
        self._log = log
        self._keep_bytes = keep_bytes
        self._on_installed = on_installed
        self.count = 0
        """The number of snapshots installed."""
        self._snapshot: SnapshotInfo | None = None
        self._log_kept = False
        self._ticket: int | None = None
        """The ticket of the write that restarts the log."""

    @property
    def restarting(self) -> bool:
        """Whether the log is being replaced. Raft must not access it then, and receives no messages."""
        return self._ticket is not None

    @property
    def busy(self) -> bool:
        """Whether a fetched snapshot awaits installation. Fetching another would overwrite it on disk."""
        return self._snapshot is not None

    def fetched(self, snapshot: SnapshotInfo) -> None:
        """Accept a fetched and verified snapshot, which `advance` installs."""
        self._snapshot = snapshot

    def advance(self) -> None:
        """Run the next step of the installation, if it can run yet."""
        snapshot = self._snapshot
        if snapshot is None or self._machine.checkpointer.is_writing or self._machine.is_applying:
            return
        if self._ticket is None:
            self._begin(snapshot)
        if self._ticket is not None and not self._log.notify_at(self._ticket):
            self._finish(snapshot)

    def _begin(self, snapshot: SnapshotInfo) -> None:
        """Restart the log after the snapshot, unless the snapshot is obsolete or the disk has no space yet."""
        raft = self._raft
        # The log may have caught up meanwhile. Committed entries are applied soon, possibly during the replacement.
        known = raft.applied_index if raft.restoring else raft.commit_index
        if snapshot.applied_index <= known or raft.role == LEADER:
            logger.info("discarded the snapshot of entry %d: the log has caught up with it", snapshot.applied_index)
            self._snapshot = None
        elif self._log.has_space(RESTART_SPACE_BYTES):
            index, term = snapshot.applied_index, snapshot.applied_term
            logger.info("installing the snapshot of entry %d", index)
            self._log_kept = raft.log.matches(index, term)
            self._ticket = self._log.restart(index, term)

    def _finish(self, snapshot: SnapshotInfo) -> None:
        self._machine.install()
        membership = Membership.decode(self._machine.membership)
        self._raft.restored(snapshot.applied_index, snapshot.applied_term, membership, log_kept=self._log_kept)
        self._snapshot = self._ticket = None
        self.count += 1
        logger.info("installed the snapshot of entry %d", snapshot.applied_index)
        self._on_installed()

    def trim(self, limit_bytes: int, catch_up_limit_bytes: int) -> None:
        """Evict and compact the entries that no member needs.

        The disk can keep `limit_bytes` for absent members, and `catch_up_limit_bytes` for those that are catching up.
        """
        if self.restarting:
            return
        raft, log, durable = self._raft, self._log, self._machine.checkpointer.stored_index
        slots = self._machine.table.slots
        split = None if slots is None or slots.is_standby else slots.record.split
        needed_after = raft.low_water if split is None else min(raft.low_water, split.index)
        raft.log.evict(min(needed_after, raft.applied_index))
        if durable <= raft.log.base_index:
            return
        if raft.low_water < durable:
            kept = min(self._keep_bytes, limit_bytes)
            if catch_up_limit_bytes:
                wanted = max(LAGGING_MEMBER_FACTOR * self._keep_bytes, STORE_FACTOR * self._store.bytes_on_disk)
                kept = min(wanted, catch_up_limit_bytes)
            durable = min(durable, max(raft.low_water, log.retention_index(kept)))
        if split is not None:       # for the standby
            durable = min(durable, max(split.index, log.retention_index(limit_bytes)))
        log.compact(durable)
        base_index = log.first_index - 1
        if raft.log.base_index < base_index:
            raft.log.compact(base_index, log.term_at(base_index))
