"""A node's periodic work: timeouts, retries, checkpoints, log compaction and updates of the membership.

`clocks.idle` decides how often it runs. Nothing that a client waits for may depend on it, except a retry.
"""

from fastkv.node.components import Components
from fastkv.node.peers import Peers


class Maintenance:
    """The periodic work of one node."""

    def __init__(self, parts: Components, peers: Peers) -> None:
        self._parts = parts
        self._peers = peers
        self._ran_at = 0
        """The tick of the last run."""
        self._was_checkpoint_due = False
        """As of the last run, because that is too costly to decide after every event."""

    def is_due(self) -> bool:
        """Return whether to `run` in this tick. Call it once for each."""
        return self._parts.idle.is_maintenance_due(self._parts.ticks.now - self._ran_at)

    def run(self) -> None:
        """Run the periodic work."""
        parts = self._parts
        passed = parts.ticks.now - self._ran_at
        self._ran_at = parts.ticks.now
        self._tend_storage(passed)
        parts.time.tick(parts.ticks.now)
        parts.sites.log_time()
        self._expire_requests(passed)
        self._tend_transfers(passed)
        self._peers.advance_bootstrap()
        self._check_disk()
        parts.recent_reads.send(parts.ticks.now)
        self._peers.broadcast_status()
        is_awaited = parts.admission.needs_pause or parts.backpressure.is_behind
        parts.idle.maintenance_done(is_awaited=is_awaited, is_disk_short=parts.admission.disk_state > 0)
        self._update_membership(passed)
        parts.batcher.update_wakeup(parts.ticks.now)
        parts.sender.flush()
        parts.check_invariants(thorough=False)

    def _tend_storage(self, passed: int) -> None:
        parts = self._parts
        parts.log.poll(passed)
        parts.persistence.release()
        parts.machine.tick(passed)
        self._was_checkpoint_due = parts.machine.checkpointer.is_due
        parts.applier.update_pause()

    def _expire_requests(self, passed: int) -> None:
        parts = self._parts
        ticks = parts.ticks
        parts.watches.tick(passed, has_leader=bool(parts.raft.leader))
        parts.long_work.follow_forwards(max(parts.writes.largest_sent_bytes, parts.commands.largest_sent_bytes))
        parts.writes.tick(ticks.request_now)
        parts.reads.expire(ticks.request_now)
        parts.commands.tick(ticks.request_now, ticks.now)
        parts.pop_recovery.tick(ticks.now)
        if parts.admin.busy:
            parts.admin.expire(ticks.request_now)

    def _tend_transfers(self, passed: int) -> None:
        parts = self._parts
        parts.snapshots.tick(passed)
        parts.fetch.tick(passed)
        if not parts.raft.restoring:
            parts.fetch.note_commit(parts.raft.commit_index)
        parts.feeders.update()
        if parts.installer.busy:        # it may be waiting for a checkpoint, or for free space
            parts.ingress.request_wake()
        parts.readiness.update()
        if parts.fetch.attempts.count and parts.readiness.check().is_caught_up:
            parts.fetch.attempts.caught_up()

    def _check_disk(self) -> None:
        """Shorten the log, and decide what the disk still allows: to accept writes, and to lead."""
        parts = self._parts
        now = parts.ticks.now
        parts.eligibility.evaluate(now, parts.persistence.oldest_write_ticks(now), alarm=bool(parts.hash_checker.alarm))
        self._trim_log()
        parts.admission.update(now)
        if parts.admission.disk_full and parts.admission.others_have_room:
            parts.eligibility.on_disk_full(now, parts.gossip.peers_with_space(parts.raft.peers, now))

    def _trim_log(self) -> None:
        parts = self._parts
        raft = parts.raft
        if parts.catch_up.update(parts.ticks.now):
            parts.gossip.broadcast_soon()
        catch_up_bytes = parts.admission.catch_up_limit_bytes(parts.ticks.now, keeps_log=parts.catch_up.keeps_log)
        parts.installer.trim(parts.disk_budget.limit_bytes, catch_up_bytes)
        if raft.log.nbytes_in_memory > parts.parameters.log_memory_bytes:
            raft.log.evict(raft.commit_index if raft.apply_paused else raft.applied_index)

    def _update_membership(self, passed: int) -> None:
        parts = self._parts
        now = parts.ticks.now
        interval = parts.parameters.member_update_ticks
        if now // interval == (now - passed) // interval:
            return
        parts.members.record_disks()
        parts.members.disconnect_removed_leader()
        if not parts.admin.has_scheduled_change:        # these would make the scheduled change fail
            parts.address_updater.propose_update(now)
            parts.versions.propose_update(now)
        parts.ingress.request_wake()        # also for the watches whose clients have read their backlog

    @property
    def can_start_checkpoint(self) -> bool:
        """Whether `start_checkpoint` has anything to do. The store must never be ahead of the durable log."""
        if not self._was_checkpoint_due:
            return False
        parts = self._parts
        is_durable = parts.raft.log.durable_index >= parts.raft.applied_index
        return is_durable and not parts.installer.busy and not parts.machine.is_applying

    def start_checkpoint(self) -> None:
        """Start the checkpoint that was due, unless a snapshot has replaced the state since."""
        self._was_checkpoint_due = False
        if self._parts.machine.checkpointer.is_due:
            self._parts.machine.checkpointer.start()
