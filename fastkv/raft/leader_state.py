"""The state that only a leader has, as one object: made when a member is elected, dropped when it steps down.

So nothing of it can be left over in a later term: not what the leader knew of its followers, nor what it had promised
or begun. The rules that change it stand in `leader`, `transfer` and `reconfigure`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass

from fastkv.raft.leader_lease import LeaderLease
from fastkv.raft.progress import Progress
from fastkv.raft.read_index import ReadRounds
from fastkv.raft.thrifty import DeferredFollowers


class Uncommitted:
    """How many bytes this leader has appended and not committed. A limit on them bounds its memory under overload."""

    __slots__ = ("_batches", "nbytes")

    def __init__(self) -> None:
        self.nbytes = 0
        self._batches: deque[tuple[int, int]] = deque()

    def can_append(self, nbytes: int, limit_bytes: int) -> bool:
        """Whether a batch may be appended; with nothing outstanding, one of any size may."""
        return self.nbytes == 0 or self.nbytes + nbytes <= limit_bytes

    def appended(self, last_index: int, nbytes: int) -> None:
        self._batches.append((last_index, nbytes))
        self.nbytes += nbytes

    def committed(self, index: int) -> None:
        while self._batches and self._batches[0][0] <= index:
            self.nbytes -= self._batches.popleft()[1]


@dataclass(slots=True)
class Transfer:
    """A handover under way: the successor lacks a part of the log, or is not elected yet."""

    to: str
    reason: int = 0
    """Why, as the caller has numbered reasons: the successor is told."""
    elapsed: int = 0
    """For how many ticks it has been under way."""


class LeaderState:
    """The state that only a leader has, for one term. `Raft.leader_state` is None while the member does not lead."""

    __slots__ = (
        "catch_up_index",
        "deferred",
        "first_index",
        "leader_lease",
        "next_catch_up_index",
        "progress",
        "reads",
        "replicate_due",
        "since_heartbeat",
        "since_quorum_check",
        "transfer",
        "uncommitted",
    )

    def __init__(
        self, first_index: int, peers: Iterable[str], *, ticks: int, newest_round: int, leader_lease_ns: int
    ) -> None:
        self.first_index = first_index
        """The leader's first entry. All entries from there on are of its own term."""
        self.progress = {peer: Progress(first_index, ticks) for peer in peers}
        self.uncommitted = Uncommitted()
        self.replicate_due = False
        """Whether the next Ready has to look for entries that followers can be sent."""
        self.reads = ReadRounds(newest_round)
        self.deferred = DeferredFollowers()
        self.leader_lease = LeaderLease(leader_lease_ns)
        self.transfer: Transfer | None = None
        """None while leadership is not being handed over."""
        self.catch_up_index = self.next_catch_up_index = first_index
        """Where the log ended one to two election timeouts ago, and less than one: see `leader.caught_up`."""
        self.since_heartbeat = self.since_quorum_check = 0
        """Ticks since heartbeats went out by themselves, and since the leader looked whether a majority is there."""

    def knows_commit(self, commit_index: int) -> bool:
        """Whether an entry of the own term is committed, and with it everything before (thesis 3.6.2; 6.4, step 1)."""
        return commit_index >= self.first_index
