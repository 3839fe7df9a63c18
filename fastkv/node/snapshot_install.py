"""How much of the old log is kept, and how a snapshot takes the log's place.

Entries are deleted only when the state machine's store has them durably. Those that every member has are not needed; of
the others, `snapshot_log_bytes` are kept for members that lag. A member that needs more fetches a snapshot, and then
the log behind it. So until it has caught up, more is kept, in proportion to the store: else whoever takes longer than
the log lasts would fetch one snapshot after the other.

A snapshot is installed in three steps: the log restarts behind it, durably; the store is exchanged; Raft is told. After
a crash between the first two, the log begins behind what the store has. The snapshot is still there, and the next start
completes the installation (see `Store.install`). While the log is being replaced, consensus gets no messages; the other
nodes send theirs again.
"""

from __future__ import annotations

from collections.abc import Callable

from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import SnapshotInfo, Store
from fastkv.raft import LEADER, Membership, Raft
from fastkv.storage.interfaces import LogStore

RESTART_SPACE_BYTES = 1 << 62
"""More than any segment holds. The log restarts in a new segment, so there has to be room for one."""
LAGGING_MEMBER_FACTOR = 4
"""How many times more log is kept until a member that is there has caught up."""
STORE_FACTOR = 2
"""Or so many times the size of the store, if that is more: so writes may be twice as fast as a snapshot on its way."""


class SnapshotInstaller:
    """One node's old log and new snapshots. `on_installed` is called once log, store and Raft are at the snapshot."""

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
        """How many snapshots have taken the place of this node's state."""
        self._snapshot: SnapshotInfo | None = None
        self._log_kept = False
        self._ticket: int | None = None
        """The write that restarts the log."""

    @property
    def restarting(self) -> bool:
        """Whether the log is being replaced. Consensus must not touch it then, and gets no messages."""
        return self._ticket is not None

    @property
    def busy(self) -> bool:
        """Whether a fetched snapshot is not installed yet. Another one would overwrite it on the disk."""
        return self._snapshot is not None

    def fetched(self, snapshot: SnapshotInfo) -> None:
        """Take a snapshot that was fetched and verified; `advance` installs it."""
        self._snapshot = snapshot

    def advance(self) -> None:
        """Take the next step of the installation, if it can be taken yet."""
        snapshot = self._snapshot
        if snapshot is None or self._machine.checkpointing:
            return
        if self._ticket is None:
            self._begin(snapshot)
        if self._ticket is not None and not self._log.notify_at(self._ticket):
            self._finish(snapshot)

    def _begin(self, snapshot: SnapshotInfo) -> None:
        """Restart the log behind the snapshot, unless that is too old to be of use, or the disk has no room yet."""
        raft = self._raft
        # The log may have caught up meanwhile. What is committed is applied soon, perhaps while the log is replaced.
        known = raft.applied_index if raft.restoring else raft.commit_index
        if snapshot.applied_index <= known or raft.role == LEADER:
            self._snapshot = None
        elif self._log.has_space(RESTART_SPACE_BYTES):
            index, term = snapshot.applied_index, snapshot.applied_term
            self._log_kept = raft.log.matches(index, term)
            self._ticket = self._log.restart(index, term)

    def _finish(self, snapshot: SnapshotInfo) -> None:
        self._machine.install()
        membership = Membership.decode(self._machine.membership)
        self._raft.restored(snapshot.applied_index, snapshot.applied_term, membership, log_kept=self._log_kept)
        self._snapshot = self._ticket = None
        self.count += 1
        self._on_installed()

    def trim(self) -> None:
        """Drop the old entries that nobody needs, from memory and from the disk."""
        if self.restarting:
            return
        raft, log, durable = self._raft, self._log, self._machine.durable_applied_index
        raft.log.evict(min(raft.low_water, raft.applied_index))
        if durable <= raft.log.base_index:
            return
        if raft.low_water < durable:
            kept = self._keep_bytes
            if raft.has_lagging_follower and log.has_space(0):
                kept = max(LAGGING_MEMBER_FACTOR * kept, STORE_FACTOR * self._store.bytes_on_disk)
            durable = min(durable, max(raft.low_water, log.retention_index(kept)))
        log.compact(durable)
        base_index = log.first_index - 1
        if raft.log.base_index < base_index:
            raft.log.compact(base_index, log.term_at(base_index))
