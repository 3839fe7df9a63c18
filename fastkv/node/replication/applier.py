"""Applies committed entries to the state machine, in order.

An entry that needs a record from the disk waits until the record is read, and so do all later entries. Consensus
continues meanwhile. So it does after a slice of work: small entries can touch large values or many keys.
"""

from collections.abc import Callable
from typing import Final

from fastkv._core.log.entry import join_batches
from fastkv._core.state.apply import Table
from fastkv.kv.read_ahead import SLICE_BYTES, WARM_ENTRIES
from fastkv.kv.state_machine import StateMachine
from fastkv.model.raft_log_types import Segment
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.node.requests.native_path import NativePath
from fastkv.raft import Raft

MIN_JOINED: Final = 3


def _joined(segments: list[Segment], table: Table) -> list[Segment]:
    """Return a follower's backlog of single requests as one segment, which is cheaper to apply.

    No entry may pause in it: the replies of earlier ones would be out before the applied index includes them.
    """
    first = segments[0]
    if len(segments) < MIN_JOINED or any(each.term != first.term or table.may_pause(each.batch) for each in segments):
        return segments
    return [Segment(first.first_index, first.term, join_batches([each.batch for each in segments]))]


class Applier:
    """The queue of committed entries. The `on_…` functions are called after such entries apply."""

    def __init__(
        self,
        raft: Raft,
        machine: StateMachine,
        writes: NativePath,
        time: ClusterTime,
        installer: SnapshotInstaller,
        *,
        on_membership: Callable[[], None],
        on_auth_change: Callable[[], None],
        on_shard_change: Callable[[], None],
    ) -> None:
        self._raft = raft
        self._machine = machine
        self._writes = writes
        self._time = time
        self._on_membership = on_membership
        self._on_auth_change = on_auth_change
        self._on_shard_change = on_shard_change
        self._installer = installer
        self._slots = machine.table.slots
        self._auth_version = machine.table.auth.version
        self.committed: list[Segment] = []
        """Segments that are not yet fully applied."""

    def enqueue(self, segments: list[Segment]) -> None:
        """Queue committed segments, and apply as many as possible."""
        self.committed.extend(_joined(segments, self._machine.table))
        self.read_ahead()
        self.apply_pending()

    def read_ahead(self) -> None:
        """While entries need the disk, fetch for later ones. The uncommitted ones are being replicated meanwhile."""
        ahead, raft = self._machine.read_ahead, self._raft
        if ahead.entries_left:
            ahead.examine(self.committed)
            if ahead.next_index > raft.commit_index and not self._installer.restarting:
                ahead.examine(raft.log.slice(ahead.next_index, SLICE_BYTES, WARM_ENTRIES))

    @property
    def can_apply(self) -> bool:
        """Whether an entry is queued, and has nothing to wait for."""
        machine = self._machine
        return bool(self.committed) and not (machine.ticket and machine.waiting_for_fetch) and not machine.is_paused

    def apply_pending(self) -> None:
        """Apply queued entries until none is left or the next one has to wait."""
        committed, machine = self.committed, self._machine
        while self.can_apply:
            segment, was_applying = committed[0], machine.is_applying
            if self._writes.apply(segment):
                committed.pop(0)
                self._time.applied(segment.term)
                if segment.config is not None:
                    self._on_membership()
            if machine.table.auth.version != self._auth_version:
                self._auth_version = machine.table.auth.version
                self._on_auth_change()
            if machine.table.slots is not self._slots:
                self._slots = machine.table.slots
                self._on_shard_change()
            self._raft.applied(machine.applied_index)
            if was_applying:
                machine.disk_reader.serve_deferred()
        if committed:
            self.read_ahead()
        self.update_pause()

    def update_pause(self) -> None:
        """Leave a backlog in the log, which can keep it on disk. A log that is being replaced has lost its entries."""
        self._raft.apply_paused = bool(self.committed) or self._installer.restarting
