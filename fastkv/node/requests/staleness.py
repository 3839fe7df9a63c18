"""Tracks an upper bound on the age of a node's state, which is reported with each stale read.

The age uses the leader-lease clock, which keeps running while the process is paused or the machine is suspended. A
message received after a pause may have waited in a socket for the whole pause. So messages received within one
heartbeat interval after a pause are dated to the last clock reading before it. A gap longer than an election timeout
counts as a pause.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fastkv._core.frontend.ingress import Ingress
from fastkv.raft import Raft

UNKNOWN_AGE_MS: Final = 0xFFFF_FFFF
"""The age reported by a node that has had no contact with a leader since it started."""


class StalenessTracker:
    """Computes the age of this node's state."""

    def __init__(self, raft: Raft, ingress: Ingress, clock: Callable[[], int], tick_ms: float) -> None:
        self._raft, self._ingress, self._clock = raft, ingress, clock
        raft.now_ns = clock()
        self._pause_ns = int(raft.parameters.election_ticks * tick_ms * 1e6)
        self._backlog_ns = int(raft.parameters.heartbeat_ticks * tick_ms * 1e6)
        self._contact_ns = self._published_ms = self._published_ns = -1
        self._paused_ns = self._backlog_until_ns = 0
        """When the last pause began, and until when received messages may predate it."""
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
        return self._raft.now_ns - self._published_ns < 1_000_000 and self.age_ms() == self._published_ms

    def publish(self) -> None:
        """Publish the age to the ingress, which serves stale reads itself."""
        if not self.is_published:
            self._ingress.age_ms = self._published_ms = self.age_ms()
            self._ingress.age_measured_ns = self._published_ns = self._raft.now_ns

    def on_leader_message(self) -> None:
        """Record contact with the leader."""
        now_ns = self._raft.now_ns
        self._contact_ns = self._paused_ns if now_ns < self._backlog_until_ns else now_ns

    def age_ms(self) -> int:
        """Return the time since the last contact with a leader; on a leader, since a majority confirmed it."""
        raft, state = self._raft, self._raft.leader_state
        if state is not None and (not raft.peers or raft.has_leader_lease(raft.now_ns)):
            return 0
        since_ns = self._contact_ns if state is None else max(self._contact_ns, state.leader_lease.confirmed_ns)
        if since_ns < 0:
            return UNKNOWN_AGE_MS
        return min((raft.now_ns - since_ns) // 1_000_000, UNKNOWN_AGE_MS - 1)
