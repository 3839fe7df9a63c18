"""Leader eligibility: a node must not lead while its disk is slow, its state may be corrupt, or it is shutting down.

Each condition stops a follower from campaigning, and makes a leader transfer leadership. A transfer takes a few
milliseconds, whereas an election takes a whole timeout.

**A slow disk gets a grace period.** The leader can commit without its own disk if the other members form a majority, so
a slow disk is harmless for a while, whereas a leader change always has a cost. `DiskLag` measures how long a majority
has had entries that the leader's disk lacks. If all disks are slow, as on one loaded machine, no other member would do
better, and leadership stays. After a transfer caused by a slow disk, the next leader tolerates more lag. Otherwise a
load that slows one disk after another would move leadership repeatedly.

A leader with a full disk rejects the writes that add data, so it transfers leadership if that would help. Otherwise it
remains the leader, and serves reads and deletions.
"""

import contextlib
from collections import deque
from collections.abc import Callable, Iterable
from enum import IntEnum

from fastkv.raft import LEADER, ChangeRefused, Raft

TRANSFER_RETRY_TIMEOUTS = 5
"""Election timeouts between two attempts to transfer leadership because of a disk."""
COOLDOWN_FACTOR = 80
"""After a transfer caused by a slow disk, the cooldown lasts this many times `max_lag_ticks`."""
COOLDOWN_LAG_FACTOR = 4
"""During the cooldown, a leader tolerates this many times `max_lag_ticks`."""
SILENCE = "silence"
"""The reason for an election without a transfer: the leader was silent for an election timeout, or there was none."""


class TransferReason(IntEnum):
    """Why a leader transfers leadership. Metrics, the log and the console show the names in lower case.

    The leader sends the number to its successor (the `context` of TIMEOUT_NOW), so each change is counted once, by the
    new leader.
    """

    UNSAID = 0
    """No reason was sent, as by a leader that has lost its vote."""
    REQUEST = 1
    """An operator requested the transfer."""
    STOP = 2
    """The node is shutting down."""
    SLOW_DISK = 3
    """The leader's disk has lagged behind a majority for too long."""
    FULL_DISK = 4
    """The leader's disk is full, and another member has free space."""
    STATE = 5
    """The leader's state is corrupt or differs from the other members'."""


def reason_name(number: int | None) -> str:
    """Return the name of a transfer reason, or `SILENCE` if there was no transfer."""
    if number is None:
        return SILENCE
    known = number if number in TransferReason._value2member_map_ else TransferReason.UNSAID
    return TransferReason(known).name.lower()


class DiskLag:
    """Measures how many ticks a majority has had entries that the leader's disk lacks.

    The measurement pauses once the other members have kept entries waiting for `stall_ticks`: they are stalled too, and
    were merely one write ahead when the stall began.
    """

    def __init__(self, stall_ticks: int) -> None:
        self._stall_ticks = stall_ticks
        self._commits: deque[tuple[int, int]] = deque()
        """(counted ticks, commit index): when each commit index that is not yet durable here was first seen."""
        self._counted = self._measured_at = self._kept_up_at = 0

    def measure(self, now: int, commit_index: int, durable_index: int, last_index: int) -> int:
        """Update and return the lag. Call this each tick while this node is the leader."""
        commits = self._commits
        advanced = not commits or commits[-1][1] < commit_index
        if advanced or commit_index == last_index:
            self._kept_up_at = now
        if now - self._kept_up_at < self._stall_ticks:
            self._counted += now - self._measured_at
        self._measured_at = now
        if advanced:
            commits.append((self._counted, commit_index))
        while commits and commits[0][1] <= durable_index:
            commits.popleft()
        return self._counted - commits[0][0] if commits else 0

    def reset(self) -> None:
        """Reset the measurement, because the node is not the leader."""
        self._commits.clear()


class LeaderEligibility:
    """Decides whether this node may lead. `max_lag_ticks` is how long a leader's disk may lag behind the others."""

    def __init__(self, raft: Raft, *, max_lag_ticks: int) -> None:
        self._raft = raft
        self._max_lag_ticks = max_lag_ticks
        self._lag = DiskLag(raft.parameters.election_ticks)
        self._is_leader = False
        self._last_transfer: int | None = None
        """The tick of the last transfer from or to this node that was caused by a slow disk."""
        self._drained: Callable[[], None] | None = None
        self._deadline = 0
        self._next_attempt = 0

    @property
    def draining(self) -> bool:
        """Whether this node is giving up leadership before a shutdown."""
        return self._drained is not None

    def drain(self, done: Callable[[], None], now: int) -> None:
        """Transfer leadership before a shutdown. Call `done` once another member leads, or none can."""
        self._drained = done
        self._deadline = now + 2 * self._raft.parameters.election_ticks

    def evaluate(self, now: int, oldest_write_ticks: int, *, alarm: bool) -> None:
        """Decide whether this node may lead, and transfer leadership if not. Called each tick.

        `oldest_write_ticks` is how long the oldest log write has been in flight.
        """
        raft = self._raft
        slow = self._leader_disk_lags(now) if raft.role == LEADER else self._follower_disk_stalls(oldest_write_ticks)
        draining = self.draining
        raft.may_lead = not (slow or alarm or draining)
        if raft.role == LEADER and not raft.transferee:
            if alarm:
                self._transfer_or_step_down(TransferReason.STATE)
            elif draining:
                self._transfer_before_stop(now)
            elif slow:
                self._try_transfer(now, [""], TransferReason.SLOW_DISK)
        if draining and (now >= self._deadline or raft.leader not in ("", raft.node_id)):
            done, self._drained = self._drained, None
            assert done is not None
            done()

    def on_disk_full(self, now: int, with_space: Iterable[str]) -> None:
        """Transfer leadership to one of the members `with_space`. Called each tick while the disk is full."""
        if self._raft.role == LEADER and not self._raft.transferee:
            self._try_transfer(now, with_space, TransferReason.FULL_DISK)

    # -- disk health ---------------------------------------------------------------------------------------------------

    def _follower_disk_stalls(self, write_ticks: int) -> bool:
        """Return whether a follower's disk is slow enough to delay an election."""
        self._lag.reset()
        self._is_leader = False
        return write_ticks >= self._raft.parameters.election_ticks

    def _leader_disk_lags(self, now: int) -> bool:
        """Return whether the leader's disk is so much slower than the others that another member should lead."""
        raft = self._raft
        if not self._is_leader:
            self._is_leader = True
            if raft.transfer_reason == TransferReason.SLOW_DISK:
                self._last_transfer = now
        settled = self._last_transfer is None or now - self._last_transfer >= COOLDOWN_FACTOR * self._max_lag_ticks
        max_lag_ticks = self._max_lag_ticks if settled else COOLDOWN_LAG_FACTOR * self._max_lag_ticks
        return self._lag.measure(now, raft.commit_index, raft.log.durable_index, raft.log.last_index) >= max_lag_ticks

    # -- leadership transfer -------------------------------------------------------------------------------------------

    def _try_transfer(self, now: int, candidates: Iterable[str], reason: TransferReason) -> None:
        """Transfer to the first eligible candidate ("" picks the best voter). Remain the leader if there is none."""
        if now < self._next_attempt:
            return
        self._next_attempt = now + TRANSFER_RETRY_TIMEOUTS * self._raft.parameters.election_ticks
        for candidate in candidates:
            with contextlib.suppress(ChangeRefused):
                self._raft.transfer(candidate, reason)
                if reason == TransferReason.SLOW_DISK:
                    self._last_transfer = now
                return

    def _transfer_or_step_down(self, reason: TransferReason) -> None:
        """Transfer leadership, or step down if no member can take over."""
        try:
            self._raft.transfer(reason=reason)
        except ChangeRefused:
            self._raft.step_down(reason)

    def _transfer_before_stop(self, now: int) -> None:
        """Transfer leadership before a shutdown.

        If no member can take over yet, retry for one more heartbeat interval: a follower may lack just one message.
        """
        try:
            self._raft.transfer(reason=TransferReason.STOP)
        except ChangeRefused:
            self._deadline = min(self._deadline, now + self._raft.parameters.heartbeat_ticks)
