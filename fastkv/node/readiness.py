"""Readiness: whether a node serves current reads and counts towards a quorum (docs/adr/0087).

A node measures its lag in rounds, as in thesis 4.2.1. A round starts with the leader's commit index. It ends once the
node has applied that entry, and the leader has counted the node's acknowledgement of it. Becoming ready takes a short
round, whereas only a long one ends readiness, so that load, elections and long requests do not make it flap.
"""

from typing import Final, NamedTuple

from fastkv.kv.state_machine import StateMachine
from fastkv.node.interfaces import Transport
from fastkv.node.replication.snapshots import SnapshotFetcher
from fastkv.node.requests.long_work import LongWork
from fastkv.node.requests.staleness import StalenessTracker
from fastkv.raft import LEADER, Raft

SHORT_ROUND_MS: Final = 1000
"""A node has caught up if a round takes at most this long, or one election timeout if that is longer."""
ELECTION_ROUNDS: Final = 3
"""For as long as this many short rounds, a node stays ready without a leader."""
LAG_ROUNDS: Final = 5
"""For as long as this many, it stays ready although it or its store lags."""
LONG_WORK_ROUNDS: Final = 60
"""The same, if there has been a long request meanwhile."""
_NEVER: Final = -(1 << 60)


class Readiness(NamedTuple):
    """The health checks that depend on a node's recent past or on its role."""

    has_leader: bool = True
    is_caught_up: bool = True
    store_keeps_up: bool = True
    has_joined: bool = True
    """Whether the node is a voter, or a learner that is meant to remain one, at least until its site is active."""
    problem: str = ""


class ReadinessTracker:
    """Samples a node's progress. It uses the clock instead of ticks, because a paused process falls behind too."""

    def __init__(
        self,
        raft: Raft,
        machine: StateMachine,
        transport: Transport,
        *,
        staleness: StalenessTracker,
        long_work: LongWork,
        fetch: SnapshotFetcher,
        tick_ms: float,
    ) -> None:
        self._raft, self._machine, self._transport = raft, machine, transport
        self._staleness, self._long_work, self._fetch = staleness, long_work, fetch
        self._short_ms = max(SHORT_ROUND_MS, int(raft.parameters.election_ticks * tick_ms))
        self._now_ms = self._round_ms = self._stored_ms = raft.now_ns // 1_000_000
        self._round_index = self._stored_index = 0
        self._current_ms = _NEVER
        """When the latest round that counted began. The node has everything that was committed by then."""
        self._led_ms = self._long_work_ms = _NEVER
        self._has_leader = False

    def update(self) -> None:
        """Take a sample."""
        raft, machine = self._raft, self._machine
        self._now_ms = now_ms = raft.now_ns // 1_000_000
        had_leader, self._has_leader = self._has_leader, bool(raft.leader)
        if had_leader or self._has_leader:
            self._led_ms = now_ms
        if not self._is_recent(self._current_ms):
            self._current_ms = _NEVER       # a later long request must not make the node ready again
        if self._long_work.delays_requests:
            self._long_work_ms = now_ms
        if not machine.checkpointer.over_limit or machine.checkpointer.stored_index != self._stored_index:
            self._stored_ms, self._stored_index = now_ms, machine.checkpointer.stored_index
        if self._fetch.active or raft.restoring or raft.is_superseded:
            self._current_ms, self._round_index = _NEVER, 0     # the round may have begun without a commit index
        elif self._has_leader:
            self._advance_round()
        else:
            self._round_index = 0

    def discard_round(self) -> None:
        """Stop waiting for a commit index of an earlier timeline."""
        self._round_index = 0

    def _advance_round(self) -> None:
        raft = self._raft
        committed, reached = max(raft.leader_commit, raft.commit_index, 1), self._reached_index()
        if not self._round_index:
            self._round_index, self._round_ms = committed, self._now_ms
        if reached < self._round_index:
            return
        began_ms = self._now_ms if reached >= committed else self._round_ms
        lag_ms = max(self._now_ms - began_ms, self._staleness.age_ms())     # the leader's latest message may be old
        if self._is_recent(self._current_ms) or lag_ms <= self._short_ms:
            self._current_ms = began_ms
        self._round_index, self._round_ms = committed, self._now_ms

    def _reached_index(self) -> int:
        """Return the last entry that this node has applied and that the leader counts it for, or 0."""
        raft = self._raft
        if self._machine.applied_term != raft.term:
            return 0        # until then, even the leader may not know what is committed
        if raft.role == LEADER:
            return min(raft.applied_index, raft.log.durable_index)
        return min(raft.applied_index, raft.match_index) if self._transport.is_responsive(raft.leader) else 0

    def _is_recent(self, then_ms: int) -> bool:
        rounds = LONG_WORK_ROUNDS if then_ms <= self._long_work_ms else LAG_ROUNDS
        return self._now_ms - then_ms <= rounds * self._short_ms

    def check(self) -> Readiness:
        """Take a sample now, and return the checks."""
        self._staleness.read_clock()
        self.update()
        raft, is_caught_up = self._raft, self._is_recent(self._current_ms)
        member = raft.membership.get(raft.node_id)
        awaits_vote = member is not None and member.promote and member.site == raft.membership.active_site
        return Readiness(
            has_leader=self._now_ms - self._led_ms <= ELECTION_ROUNDS * self._short_ms and not raft.is_superseded,
            is_caught_up=is_caught_up,
            store_keeps_up=self._is_recent(self._stored_ms) and not self._machine.checkpointer.is_stalled,
            has_joined=member is not None and (raft.membership.votes(raft.node_id) or not awaits_vote),
            problem="" if is_caught_up else self._describe_lag(),
        )

    def _describe_lag(self) -> str:
        raft = self._raft
        if not self._has_leader or raft.is_superseded or self._now_ms - self._round_ms <= self._short_ms:
            return ""
        if raft.role == LEADER:
            applied = f"{raft.applied_index:,} of {raft.log.last_index:,}"
            return f"this node leads, but has not caught up: it has applied {applied} entries. Stop no other node"
        return (
            f"this node has not caught up: of {raft.leader_commit:,} committed entries, it has applied "
            f"{raft.applied_index:,}, and the leader has confirmed {raft.match_index:,}. Stop no other node; if these "
            f"numbers do not grow, read the problems of {raft.leader}"
        )
