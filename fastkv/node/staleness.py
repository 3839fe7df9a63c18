"""How old a node's state may be; the answer to a stale read says it.

The age is measured with the clock of leader leases, which goes on while the process is paused or the machine suspended.
A message that is read after such a pause may have waited in a socket for as long. So the age of all that is read within
a heartbeat counts from when the node last looked at the clock before. A pause is what outlasts an election timeout.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fastkv._core.frontend.ingress import Ingress
from fastkv.raft import Raft

UNKNOWN_AGE_MS: Final = 0xFFFF_FFFF
"""The age of a node's state if it has not heard from a leader since it started."""


class StalenessTracker:
    """The age of one node's state."""

    def __init__(self, raft: Raft, ingress: Ingress, clock: Callable[[], int], tick_ms: float) -> None:
        self._raft, self._ingress, self._clock = raft, ingress, clock
        raft.now_ns = clock()
        self._pause_ns = int(raft.parameters.election_ticks * tick_ms * 1e6)
        self._backlog_ns = int(raft.parameters.heartbeat_ticks * tick_ms * 1e6)
        self._contact_ns = -1
        self._paused_ns = self._backlog_until_ns = 0
        """When the last pause began, and until when messages may be from before it."""
        self.publish()

    def read_clock(self) -> None:
        """Give Raft the time, and notice a pause."""
        before_ns = self._raft.now_ns
        now_ns = self._raft.now_ns = self._clock()
        if now_ns - before_ns > self._pause_ns:
            if before_ns >= self._backlog_until_ns:
                self._paused_ns = before_ns
            self._backlog_until_ns = now_ns + self._backlog_ns

    def publish(self) -> None:
        """Tell the ingress, which answers stale reads by itself."""
        ingress, raft = self._ingress, self._raft
        ingress.applied_index, ingress.age_ms, ingress.age_measured_ns = raft.applied_index, self.age_ms(), raft.now_ns

    def on_leader_message(self) -> None:
        """A message from the leader has arrived."""
        now_ns = self._raft.now_ns
        self._contact_ns = self._paused_ns if now_ns < self._backlog_until_ns else now_ns

    def age_ms(self) -> int:
        """The age in ms: time since a leader was heard from; on a leader, since a majority was known to follow it."""
        raft, state = self._raft, self._raft.leader_state
        if state is not None and (not raft.peers or raft.has_leader_lease(raft.now_ns)):
            return 0
        since_ns = self._contact_ns if state is None else max(self._contact_ns, state.leader_lease.confirmed_ns)
        if since_ns < 0:
            return UNKNOWN_AGE_MS
        return min((raft.now_ns - since_ns) // 1_000_000, UNKNOWN_AGE_MS - 1)
