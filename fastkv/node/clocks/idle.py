"""Idle tick suppression: a node with nothing to do sleeps through ticks to save CPU time."""

from typing import Final

from fastkv.kv.state_machine import StateMachine
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.cluster.eligibility import LeaderEligibility
from fastkv.node.interfaces import NodeParameters
from fastkv.node.redis.command_path import CommandPath
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.node.replication.snapshots import SnapshotFetcher
from fastkv.node.requests.batching import WriteBatcher
from fastkv.node.requests.native_path import NativePath
from fastkv.node.requests.reads import ReadPath
from fastkv.raft import Raft

LOADED_ITERATIONS: Final = 2
"""A node is under load if it runs this many iterations within one tick, or applies entries: one can fill a tick."""
SPARSE_BYTES: Final = 64 << 10
"""Once the log has grown by this much, maintenance no longer waits for `sparse_ticks`."""


class IdleTracker:
    """Computes how long the node may sleep, from the pending work of its components."""

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        time: ClusterTime,
        writes: NativePath,
        reads: ReadPath,
        fetch: SnapshotFetcher,
        installer: SnapshotInstaller,
        eligibility: LeaderEligibility,
        commands: CommandPath,
        batcher: WriteBatcher,
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._time = time
        self._writes = writes
        self._reads = reads
        self._fetch = fetch
        self._installer = installer
        self._eligibility = eligibility
        self._commands = commands
        self._batcher = batcher
        # As of the last maintenance.
        self._commit_index = 0
        self._stored_index = 0
        self._log_bytes = 0
        self._had_commits = False
        self._is_disk_short = False
        self._is_awaited = False
        self._needs_every_tick = True
        self._applied_index = raft.applied_index
        self.iterations = 0
        """The number of iterations since the last tick."""
        self._interval = 0
        """The latest `maintenance_ticks`, or 0 if an iteration or the maintenance may have changed that."""

    def note_iteration(self) -> None:
        """Record an iteration."""
        self.iterations += 1
        self._interval = 0

    def is_maintenance_due(self, passed: int) -> bool:
        """Return whether to run maintenance in this tick, `passed` ticks after the previous run.

        Under load it runs less often: it costs as much as a batch, and the iterations do its urgent part anyway.
        """
        is_loaded = self.iterations >= LOADED_ITERATIONS or self._raft.applied_index > self._applied_index
        self.iterations = 0
        self._applied_index = self._raft.applied_index
        if is_loaded and passed < self._parameters.loaded_ticks and not self._is_awaited:
            return False
        self._interval = self._interval or self.maintenance_ticks()
        return passed >= self._interval

    def maintenance_done(self, *, is_awaited: bool = False, is_disk_short: bool = False) -> None:
        """Record a maintenance run. If nothing changed since the previous run, the next one can wait.

        With `is_awaited`, writes wait for a change that only maintenance notices.
        """
        raft, checkpointer = self._raft, self._machine.checkpointer
        is_freeing = checkpointer.stored_index != self._stored_index or (checkpointer.is_pending and is_disk_short)
        is_upgrading = raft.membership.version < self._parameters.protocol_version
        self._is_awaited = is_awaited
        self._needs_every_tick = is_awaited or is_freeing or is_upgrading
        self._had_commits = raft.commit_index != self._commit_index
        self._is_disk_short = is_disk_short
        self._commit_index = raft.commit_index
        self._stored_index = checkpointer.stored_index
        self._log_bytes = raft.log.nbytes_in_memory
        self._interval = 0

    @property
    def busy(self) -> bool:
        """Whether any request is waiting for this node's response."""
        return self._writes.busy or self._reads.waiting or len(self._machine.long_reads) > 0 or self._commands.busy

    def sleep_ticks(self) -> int:
        """Return how many ticks the node may sleep if nothing happens; 1 while it has work."""
        skippable = self._raft.skippable_ticks()
        if skippable <= 1:
            return 1
        self._interval = self.maintenance_ticks()
        return min(self._interval, skippable)

    def maintenance_ticks(self) -> int:
        """Return how many ticks may pass between maintenance runs."""
        if self._needs_every_tick or self._machine.is_applying:
            return 1
        if self._fetch.active or self._installer.busy or self._eligibility.draining:
            return 1
        ticks = self._parameters.idle_ticks
        if self._machine.checkpointer.is_pending:       # a run in every tick would cost more than the checkpoint
            ticks = min(ticks, self._parameters.sparse_ticks)
        elif self._machine.table.is_flushing:           # each run copies a part of it into the cache
            ticks = min(ticks, self._parameters.loaded_ticks)
        if self._had_commits or self._raft.commit_index != self._commit_index or self.busy:
            if not self._is_sparse:
                return 1
            if self._raft.leader_state is not None or self.busy:
                ticks = min(ticks, self._parameters.sparse_ticks)
        until_expiry_ms = min(self._time.ms_until_expiry(), self._commands.ms_until_field_expiry())
        until_expiry = until_expiry_ms / self._parameters.tick_ms
        if until_expiry < ticks:
            ticks = int(until_expiry)
        return max(1, min(ticks, self._commands.ticks_until_timer()))

    @property
    def _is_sparse(self) -> bool:
        """Whether the requests are small, and need maintenance only to time out."""
        raft = self._raft
        if raft.log.nbytes_in_memory - self._log_bytes > SPARSE_BYTES or raft.apply_paused or self._is_disk_short:
            return False
        if not raft.leader or not self._time.known or self._batcher.is_delaying:
            return False
        return not (self._writes.is_retrying or self._reads.is_retrying or self._commands.is_retrying)
