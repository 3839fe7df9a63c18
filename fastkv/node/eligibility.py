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

OFFER_TIMEOUTS = 5
"""Election timeouts between two tries to hand leadership over because of a disk."""
REST = 80
"""After a slow disk has moved leadership, leaders are more patient for this many times their patience."""
FORBEARANCE = 4
"""How many times more patient they are then."""
SILENCE = "silence"
"""Nobody handed over: the new leader had heard from no leader for an election timeout, or there was none yet."""


class Reason(IntEnum):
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
    known = number if number in Reason._value2member_map_ else Reason.UNSAID
    return Reason(known).name.lower()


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

    def forget(self) -> None:
        """Start anew, because the node does not lead."""
        self._commits.clear()


class LeaderEligibility:
    """Whether one node may lead. Times are ticks; `patience` is how long a leader's disk may lag behind the others."""

    def __init__(self, raft: Raft, *, patience: int) -> None:
        self._raft = raft
        self._patience = patience
        self._lag = DiskLag(raft.parameters.election_ticks)
        self._leads = False
        self._moved: int | None = None
        """When leadership moved last because of a slow disk, from this node or to it."""
        self._drained: Callable[[], None] | None = None
        self._deadline = 0
        self._next_offer = 0

    @property
    def draining(self) -> bool:
        """Whether this node hands over before a stop."""
        return self._drained is not None

    def drain(self, done: Callable[[], None], now: int) -> None:
        """Hand leadership over before a stop. `done` is called once another member leads, or none can."""
        self._drained = done
        self._deadline = now + 2 * self._raft.parameters.election_ticks

    def judge(self, now: int, disk_silent_ticks: int, *, alarm: bool) -> None:
        """Decide whether this node may lead, and hand over if not. Called each tick.

        `disk_silent_ticks` is how long the oldest write has been under way.
        """
        raft = self._raft
        slow = self._lags(now) if raft.role == LEADER else self._is_silent(disk_silent_ticks)
        draining = self.draining
        raft.may_lead = not (slow or alarm or draining)
        if raft.role == LEADER and not raft.transferee:
            if alarm:
                self._leave(Reason.STATE)
            elif draining:
                self._leave_in_order(now)
            elif slow:
                self._offer(now, [""], Reason.SLOW_DISK)
        if draining and (now >= self._deadline or raft.leader not in ("", raft.node_id)):
            done, self._drained = self._drained, None
            assert done is not None
            done()

    def crowded(self, now: int, with_room: Iterable[str]) -> None:
        """This node's disk is full: hand over to one of the members `with_room`. Called each tick while it is."""
        if self._raft.role == LEADER and not self._raft.transferee:
            self._offer(now, with_room, Reason.FULL_DISK)

    # -- the disk ------------------------------------------------------------------------------------------------------

    def _is_silent(self, silent_ticks: int) -> bool:
        """Whether a follower's disk would keep an election waiting."""
        self._lag.forget()
        self._leads = False
        return silent_ticks >= self._raft.parameters.election_ticks

    def _lags(self, now: int) -> bool:
        """Whether this leader's disk is so much slower than the others' that one of them had better lead."""
        raft = self._raft
        if not self._leads:
            self._leads = True
            if raft.handover_reason == Reason.SLOW_DISK:
                self._moved = now
        settled = self._moved is None or now - self._moved >= REST * self._patience
        patience = self._patience if settled else FORBEARANCE * self._patience
        return self._lag.measure(now, raft.commit_index, raft.log.durable_index, raft.log.last_index) >= patience

    # -- handing over --------------------------------------------------------------------------------------------------

    def _offer(self, now: int, candidates: Iterable[str], reason: Reason) -> None:
        """Hand over to the first candidate that can lead ("" is the best one), or go on leading if none can."""
        if now < self._next_offer:
            return
        self._next_offer = now + OFFER_TIMEOUTS * self._raft.parameters.election_ticks
        for candidate in candidates:
            with contextlib.suppress(ChangeRefused):
                self._raft.transfer(candidate, reason)
                if reason == Reason.SLOW_DISK:
                    self._moved = now
                return

    def _leave(self, reason: Reason) -> None:
        """Hand over, or step down if nobody can take over."""
        try:
            self._raft.transfer(reason=reason)
        except ChangeRefused:
            self._raft.step_down(reason)

    def _leave_in_order(self, now: int) -> None:
        """Hand over before a stop.

        If nobody can take over yet, try for one more heartbeat: a follower may lack just one message.
        """
        try:
            self._raft.transfer(reason=Reason.STOP)
        except ChangeRefused:
            self._deadline = min(self._deadline, now + self._raft.parameters.heartbeat_ticks)
