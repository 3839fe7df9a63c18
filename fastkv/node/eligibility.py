"""Whether this node may lead: not while its disk is slow, its state is in doubt, or it is about to stop.

Each of these keeps a follower from campaigning, and makes a leader hand leadership over. A handover takes a few
milliseconds, where an election would take a whole timeout.

**A slow disk gets time to answer.** A leader does not need its own disk to commit: the others' can make a majority. So
a slow disk costs nothing for a while, and an election always does. `DiskLag` measures for how long a majority has had
entries that the leader's disk lacks. If all disks are slow, as those of one machine under one load, no other member
would lead better, and leadership stays. If leadership has just moved because of a slow disk, the next leader waits
longer before it hands over. Otherwise a load that slows one disk after another would move leadership again and again.

A leader whose disk is full refuses all writes, so it hands over to a member whose disk has room. If there is none, it
may still lead, and serves reads.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable, Iterable
from enum import IntEnum

from fastkv.raft import LEADER, ChangeRefused, Raft

TRANSFER_RETRY_TIMEOUTS = 5
"""Election timeouts between two tries to hand leadership over because of a disk."""
COOLDOWN_FACTOR = 80
"""After a slow disk has moved leadership, leaders are more patient for this many times their patience."""
COOLDOWN_LAG_FACTOR = 4
"""How many times more patient they are then."""
SILENCE = "silence"
"""Nobody handed over: the new leader had heard from no leader for an election timeout, or there was none yet."""


class TransferReason(IntEnum):
    """Why a leader transfers leadership. Metrics, the log and the console show the names in lower case.

    The leader sends the number to its successor (the `context` of TIMEOUT_NOW), so each change is counted once, by the
    new leader. Older releases send 0.
    """

    UNSAID = 0
    """No reason was sent. A leader that has lost its vote sends none."""
    REQUEST = 1
    """Somebody asked for another leader."""
    STOP = 2
    """The node is being stopped."""
    SLOW_DISK = 3
    """For a while, a majority has had entries that the leader's disk lacks."""
    FULL_DISK = 4
    """The leader's disk is full, and another member's has room."""
    STATE = 5
    """The leader's state differs from the others', or is damaged."""


def reason_name(number: int | None) -> str:
    """The reason that a successor was told, as a word; `SILENCE` where nobody handed over."""
    if number is None:
        return SILENCE
    known = number if number in TransferReason._value2member_map_ else TransferReason.UNSAID
    return TransferReason(known).name.lower()


class DiskLag:
    """For how long a majority has had entries that this leader's own disk lacks. Times are ticks.

    Time does not count once the others have kept entries waiting for `stall_ticks`: they stall as well, and were only
    a write ahead when it began.
    """

    def __init__(self, stall_ticks: int) -> None:
        self._stall_ticks = stall_ticks
        self._commits: deque[tuple[int, int]] = deque()
        """(counted time, commit index): when each commit index that this disk has not reached was first seen."""
        self._counted = self._measured_at = self._kept_up_at = 0

    def measure(self, now: int, commit_index: int, durable_index: int, last_index: int) -> int:
        """The lag. To be called each tick while this node leads."""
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
        """Start anew, because the node does not lead."""
        self._commits.clear()


class LeaderEligibility:
    """Whether one node may lead. Times are ticks; `max_lag_ticks` is how long a leader's disk may lag behind the others."""

    def __init__(self, raft: Raft, *, max_lag_ticks: int) -> None:
        self._raft = raft
        self._max_lag_ticks = max_lag_ticks
        self._lag = DiskLag(raft.parameters.election_ticks)
        self._is_leader = False
        self._last_transfer: int | None = None
        """When leadership moved last because of a slow disk, from this node or to it."""
        self._drained: Callable[[], None] | None = None
        self._deadline = 0
        self._next_attempt = 0

    @property
    def draining(self) -> bool:
        """Whether this node hands over before a stop."""
        return self._drained is not None

    def drain(self, done: Callable[[], None], now: int) -> None:
        """Hand leadership over before a stop. `done` is called once another member leads, or none can."""
        self._drained = done
        self._deadline = now + 2 * self._raft.parameters.election_ticks

    def evaluate(self, now: int, oldest_write_ticks: int, *, alarm: bool) -> None:
        """Decide whether this node may lead, and hand over if not. Called each tick.

        `oldest_write_ticks` is how long the oldest write has been under way.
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
        """This node's disk is full: hand over to one of the members `with_space`. Called each tick while it is."""
        if self._raft.role == LEADER and not self._raft.transferee:
            self._try_transfer(now, with_space, TransferReason.FULL_DISK)

    # -- the disk ------------------------------------------------------------------------------------------------------

    def _follower_disk_stalls(self, write_ticks: int) -> bool:
        """Whether a follower's disk would keep an election waiting."""
        self._lag.reset()
        self._is_leader = False
        return write_ticks >= self._raft.parameters.election_ticks

    def _leader_disk_lags(self, now: int) -> bool:
        """Whether this leader's disk is so much slower than the others' that one of them had better lead."""
        raft = self._raft
        if not self._is_leader:
            self._is_leader = True
            if raft.transfer_reason == TransferReason.SLOW_DISK:
                self._last_transfer = now
        settled = self._last_transfer is None or now - self._last_transfer >= COOLDOWN_FACTOR * self._max_lag_ticks
        max_lag_ticks = self._max_lag_ticks if settled else COOLDOWN_LAG_FACTOR * self._max_lag_ticks
        return self._lag.measure(now, raft.commit_index, raft.log.durable_index, raft.log.last_index) >= max_lag_ticks

    # -- handing over --------------------------------------------------------------------------------------------------

    def _try_transfer(self, now: int, candidates: Iterable[str], reason: TransferReason) -> None:
        """Hand over to the first candidate that can lead ("" is the best one), or go on leading if none can."""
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
        """Hand over, or step down if nobody can take over."""
        try:
            self._raft.transfer(reason=reason)
        except ChangeRefused:
            self._raft.step_down(reason)

    def _transfer_before_stop(self, now: int) -> None:
        """Hand over before a stop.

        If nobody can take over yet, try for one more heartbeat: a follower may lack just one message.
        """
        try:
            self._raft.transfer(reason=TransferReason.STOP)
        except ChangeRefused:
            self._deadline = min(self._deadline, now + self._raft.parameters.heartbeat_ticks)
