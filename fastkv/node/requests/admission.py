"""Admission control: which requests a node rejects because a disk is full, or because its state may be corrupt.

On a full disk (`disk_budget`), a node rejects the writes that add data. So does every node while the leader's disk is
full, while no majority has room, or while the data has outgrown a voter's disk: that voter would soon be unable to take
even the deletions. All writes are rejected only if the log or the memory can take nothing more.
"""

import logging
import sys
from typing import Final

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv._core.redis.leader.growth import DiskState, GrowthLimiter
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import DiskFull, StoreFull, StoreUnavailable
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.cluster.hash_check import HashChecker
from fastkv.node.replication.disk_budget import DiskBudget
from fastkv.node.requests.backpressure import Backpressure
from fastkv.node.requests.native_path import NativePath
from fastkv.raft import Raft, quorum
from fastkv.storage.interfaces import LogStore

log = logging.getLogger(__name__)

MIN_LOG_BYTES: Final = 256 << 10
"""With less room in the log, even deletions are rejected."""
FULL: Final = int(DiskState.DISK_FULL)
EXHAUSTED: Final = int(DiskState.DISK_EXHAUSTED)


class AdmissionControl:
    """Sets the statuses with which requests are rejected, and clears them when the cause is gone."""

    def __init__(
        self,
        raft: Raft,
        ingress: Ingress,
        limiter: GrowthLimiter,
        machine: StateMachine,
        log: LogStore,
        *,
        budget: DiskBudget,
        writes: NativePath,
        backpressure: Backpressure,
        hash_checker: HashChecker,
        gossip: Gossip,
    ) -> None:
        self._raft, self._ingress, self._limiter, self._machine, self._log = raft, ingress, limiter, machine, log
        self._budget, self._writes, self._hash_checker, self._gossip = budget, writes, hash_checker, gossip
        self._backpressure = backpressure
        self._last_alarm = self._logged = ""
        self.disk_state = 0
        """The `DiskState` of this node."""
        self.needs_pause = False
        """Whether writes should wait until this node has shortened its log, so that its disk does not fill."""
        self.others_have_room = True
        """Whether the cluster could take more data under a leader with room."""
        self._full_peers: list[str] = []

    @property
    def disk_full(self) -> bool:
        """Whether this node's own disk is full."""
        return self.disk_state >= FULL

    @property
    def problem(self) -> str:
        """Why writes are rejected for lack of disk space, and what to do; empty if they are not."""
        if self._ingress.refuse_writes == Status.NO_SPACE:
            return "the disk is full, and its reserve is used up: all writes are refused until space is freed on it"
        if self.disk_full:
            return (
                f"the disk is full except for its reserve of {self._budget.reserve_bytes >> 20} MiB: writes that add "
                "data are refused; delete data, or free space on the disk"
            )
        if self._backpressure.refuses_growth:
            return (
                f"the disk is full on {' and '.join(self._full_peers)}: writes that add data are refused; delete data, "
                "or free space there"
            )
        return ""

    def check_alarm(self, now: int) -> None:
        """Update the admission state if the alarm was raised or cleared. Called on each iteration."""
        self._budget.measure(now)
        if self._hash_checker.alarm != self._last_alarm:
            self.update(now)

    def update(self, now: int) -> None:
        """Recompute which requests are rejected, and with which status. Called each tick."""
        ingress, machine, budget, checkpointer = self._ingress, self._machine, self._budget, self._machine.checkpointer
        if ingress.refuse_writes == Status.SHUTTING_DOWN:
            return
        budget.update(now)
        error = checkpointer.error
        if store_full := isinstance(error, StoreFull) and not isinstance(error, StoreUnavailable):
            self._log.shrink()
        # Deletions take little memory, so they could pile up into a checkpoint that never fits the disk.
        outgrows_disk = isinstance(error, DiskFull) and checkpointer.unstored_bytes > machine.table.disk_room_bytes
        is_stuck = (checkpointer.over_limit and store_full) or outgrows_disk or not self._log.has_space(MIN_LOG_BYTES)
        self._last_alarm = self._hash_checker.alarm
        unless_corrupt = Status.NO_LEADER if self._raft.is_superseded else Status.OK
        ingress.refuse_reads = Status.CORRUPT_STATE if self._last_alarm else unless_corrupt
        if refuse := ingress.refuse_reads or (Status.NO_SPACE if is_stuck else Status.OK):
            self._writes.refuse_waiting(refuse)
        ingress.refuse_writes = refuse
        own_state = EXHAUSTED if is_stuck else budget.state
        if own_state != self.disk_state and max(own_state, self.disk_state) >= FULL:
            self._gossip.broadcast_soon()
        self.disk_state = own_state
        needs_pause = budget.is_log_long and own_state != EXHAUSTED and self._has_backlog(now)
        if self.needs_pause != needs_pause:
            self.needs_pause = needs_pause
            self._gossip.broadcast_soon()
        self._limit_growth(max(own_state, self._cluster_state(now)))

    def awaits_follower(self, now: int) -> bool:
        """Return whether this leader keeps its log for an active member that is catching up, even on a short disk.

        It does not for a member with a full disk, which may be unable to catch up until more data is deleted, nor for
        one in another site.
        """
        lagging = [peer for peer in self._raft.lagging_followers if not self._raft.progress[peer].is_remote]
        statuses = [self._gossip.status_of(peer, now) for peer in lagging]
        return not self.disk_full and any(status is None or status.disk_state < FULL for status in statuses)

    def catch_up_limit_bytes(self, now: int, *, keeps_log: bool) -> int:
        """Return how much log the disk may keep for members that are catching up, if `keeps_log` says that any is."""
        if self.awaits_follower(now):
            return sys.maxsize      # on a short disk, the writers wait instead
        if not keeps_log or self.disk_full:
            return 0
        # The member may be dead, or this node may never lead. Neither is worth delaying the writers.
        return self._budget.limit_bytes if self.disk_state else sys.maxsize

    def _has_backlog(self, now: int) -> bool:
        """Return whether work is in progress that will shorten the log."""
        has_unapplied = self._machine.applied_index < self._raft.commit_index
        return self._machine.checkpointer.is_pending or has_unapplied or self.awaits_follower(now)

    def _cluster_state(self, now: int) -> int:
        """Return the worst state among the leader, the best majority, and the voters that the data has outgrown."""
        raft, membership = self._raft, self._raft.membership
        statuses = self._gossip.recent_statuses(now)
        states = {peer: status.disk_state for peer, status in statuses.items() if membership.votes(peer)}
        self._full_peers = [peer for peer, state in states.items() if state >= FULL]
        outgrown = [FULL for peer in self._full_peers if statuses[peer].is_mostly_store]
        if self.disk_full and self._budget.is_mostly_store and membership.votes(raft.node_id):
            outgrown.append(FULL)
        self._backpressure.is_paused = self.needs_pause or any(statuses[peer].needs_pause for peer in states)
        states[raft.node_id] = self.disk_state
        worst = max(states.values())
        if worst and membership.voters:
            room = {voter: EXHAUSTED - states.get(voter, worst) for voter in (*membership.voters, *membership.outgoing)}
            worst = max([EXHAUSTED - quorum.reached(membership.voters, room, membership.outgoing), *outgrown])
        self.others_have_room = worst < FULL
        return max(worst, states.get(raft.leader, 0))

    def _limit_growth(self, state: int) -> None:
        budget = self._budget
        self._limiter.disk, self._limiter.disk_room_bytes = state, min(budget.usage.available_bytes // 3, sys.maxsize)
        self._backpressure.refuses_growth = state >= FULL
        in_flight_bytes = self._machine.checkpointer.unstored_limit_bytes // 2
        self._backpressure.in_flight_limit_bytes = in_flight_bytes
        self._ingress.growth_limit_bytes = 0 if state >= FULL else in_flight_bytes
        if (state >= FULL or self._logged) and (problem := self.problem) != self._logged:
            self._logged = problem
            log.warning("%s", problem or "the disk has room again: writes have resumed")
