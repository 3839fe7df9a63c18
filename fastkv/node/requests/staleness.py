"""Tracks an upper bound on the age of a node's state, which is reported with each stale read.

The age counts from the last moment at which the applied state is known to have included every acknowledged write. A
leader knows such moments for its commit index: the present while it has a lease, and otherwise its last confirmed
round. Each heartbeat carries the latest of them, converted to the follower's clock, so delays in transit count too. A
moment takes effect once its commit index is applied.

The age uses the leader-lease clock, which keeps running while the process is paused or the machine is suspended.

For the last contact with the leader, only the arrival of a message is known. One that is received after a pause may
have waited in a socket for the whole pause. So messages received within one heartbeat interval after a pause are dated
to the last clock reading before it. A gap longer than an election timeout counts as a pause.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from fastkv._core.frontend.ingress import Ingress
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.raft import Message, Raft

UNKNOWN_AGE_MS: Final = 0xFFFF_FFFF
"""The age reported by a standby, and by a node that has not been current since it started."""
NO_TIME: Final = 1
"""The time in a heartbeat whose sender knows none."""
MAX_MARKS: Final = 64
_NEVER: Final = -1


class StalenessTracker:
    """Computes the age of this node's state."""

    def __init__(
        self, raft: Raft, ingress: Ingress, time: ClusterTime, clock: Callable[[], int], tick_ms: float
    ) -> None:
        self._raft = raft
        self._ingress = ingress
        self._time = time
        self._clock = clock
        raft.now_ns = clock()
        self._pause_ns = int(raft.parameters.election_ticks * tick_ms * 1e6)
        self._backlog_ns = int(raft.parameters.heartbeat_ticks * tick_ms * 1e6)
        self._contact_ns = self._published_ms = self._published_ns = _NEVER
        self._paused_ns = self._backlog_until_ns = 0
        """When the last pause began, and until when received messages may predate it."""
        self._current_ns = _NEVER
        """The applied state has every write that was acknowledged before this time."""
        self._published_current_ns = _NEVER
        self._marks: deque[tuple[int, int]] = deque()
        """Commit indexes that are not applied yet, each with the time at which it was current."""
        self.publish()

    def read_clock(self) -> None:
        """Update Raft's clock, and detect a pause."""
        before_ns = self._raft.now_ns
        now_ns = self._raft.now_ns = self._clock()
        if now_ns - before_ns > self._pause_ns:
            if before_ns >= self._backlog_until_ns:
                self._paused_ns = before_ns
            self._backlog_until_ns = now_ns + self._backlog_ns

    @property
    def is_published(self) -> bool:
        """Whether `publish` would change nothing that matters."""
        return self._raft.now_ns - self._published_ns < 1_000_000 and self._reported_ms() == self._published_ms

    @property
    def has_news(self) -> bool:
        """Whether to publish between iterations. The ingress counts on, so waiting only overstates the age."""
        if self._raft.leader_state is None:     # each read round has a heartbeat
            return self._current_ns - self._published_current_ns >= self._backlog_ns // 4
        return not self.is_published

    def publish(self) -> None:
        """Publish the age to the ingress, which serves stale reads itself."""
        if not self.is_published:
            self._ingress.age_ms = self._published_ms = self._reported_ms()
            self._ingress.age_measured_ns = self._published_ns = self._raft.now_ns
            self._published_current_ns = self._current_ns

    def _reported_ms(self) -> int:
        return UNKNOWN_AGE_MS if self._time.is_standby else self.age_ms()       # a standby's source has the writes

    def stamp(self, heartbeat: Message) -> None:
        """Tell a follower when, on its own clock, the commit index in a heartbeat was current."""
        current_ns = self._commit_current_ns(heartbeat.commit) if heartbeat.term == self._raft.term else _NEVER
        if current_ns != _NEVER:
            current_ns = self._time.peer_clocks.convert(heartbeat.to, current_ns)
        heartbeat.hint_index = max(current_ns, NO_TIME)

    def on_leader_message(self) -> None:
        """Record contact with the leader."""
        now_ns = self._raft.now_ns
        self._contact_ns = self._paused_ns if now_ns < self._backlog_until_ns else now_ns

    def on_heartbeat(self, heartbeat: Message) -> None:
        """Record contact with the leader, and when its commit index was current."""
        if heartbeat.hint_index > self._raft.now_ns:
            self.read_clock()
        self.on_leader_message()
        if NO_TIME < heartbeat.hint_index <= self._raft.now_ns:       # a later time predates this machine's reboot
            self._mark(heartbeat.commit, heartbeat.hint_index)

    def _mark(self, index: int, current_ns: int) -> None:
        marks = self._marks
        if index <= self._raft.applied_index:
            self._current_ns = max(self._current_ns, current_ns)
            return
        if marks and (marks[-1][0] == index or len(marks) == MAX_MARKS):
            marks.pop()     # without a mark, the age is only overstated
        marks.append((index, current_ns))

    def discard_marks(self) -> None:
        """Stop waiting for the commit indexes of an earlier timeline."""
        self._marks.clear()

    def _commit_current_ns(self, commit_index: int) -> int:
        """Return the latest time at which this node is known to have been the leader, if it knows the commit index."""
        raft = self._raft
        state = raft.leader_state
        if state is None or not state.knows_commit(commit_index):
            return _NEVER
        if not raft.peers or state.leader_lease.is_valid(raft.now_ns):
            return raft.now_ns
        return state.leader_lease.confirmed_ns

    def age_ms(self) -> int:
        """Return the time since the applied state last had all of the cluster's acknowledged writes."""
        marks = self._marks
        while len(marks) > 0 and marks[0][0] <= self._raft.applied_index:
            self._current_ns = max(self._current_ns, marks.popleft()[1])
        if (current_ns := self._commit_current_ns(self._raft.commit_index)) != _NEVER:
            self._mark(self._raft.commit_index, current_ns)
        return self._ms_since(self._current_ns)

    def silence_ms(self) -> int:
        """Return the time since the last contact with a leader; on a leader, since a majority confirmed it."""
        raft = self._raft
        state = raft.leader_state
        if state is None:
            return self._ms_since(self._contact_ns)
        if not raft.peers or raft.has_leader_lease(raft.now_ns):
            return 0
        return self._ms_since(max(self._contact_ns, state.leader_lease.confirmed_ns))

    def _ms_since(self, then_ns: int) -> int:
        if then_ns == _NEVER:
            return UNKNOWN_AGE_MS
        return min((self._raft.now_ns - then_ns) // 1_000_000, UNKNOWN_AGE_MS - 1)
