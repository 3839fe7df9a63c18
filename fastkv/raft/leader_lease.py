"""Leader leases: reads without a message round, at the cost of an assumption about clocks (thesis 6.4.1).

A member that acknowledges a heartbeat votes for no other candidate within an election timeout (stickiness, 4.2.3). A
member that has just started cannot know what it acknowledged before, so it waits equally long. Once a majority has
acknowledged a heartbeat, its sender is therefore the only leader for that period, counted from when the heartbeat was
*sent*. The lease is slightly shorter to allow for clock drift; the caller sets `RaftParameters.leader_lease_ns`.

The caller supplies the clock (`Raft.now_ns`). It must be monotonic, and keep running while the process is paused or the
machine is suspended. The lease is checked after the state for a read is fixed, so a pause between the check and the
read is harmless.
"""

from __future__ import annotations

from collections import deque


class LeaderLease:
    """The period during which a leader is known to be the only one, within one term."""

    __slots__ = ("_length_ns", "_revoked", "_sent", "_until_ns", "confirmed_ns")

    def __init__(self, length_ns: int) -> None:
        self._length_ns = length_ns
        self._sent: deque[tuple[int, int]] = deque()
        self._until_ns = 0
        self.confirmed_ns = -1
        """When the latest confirmed round was sent; -1 if none was recorded."""
        self._revoked = length_ns <= 0

    def revoke(self) -> None:
        """Revoke the lease for the rest of the term, because another member is about to be asked to campaign."""
        self._revoked = True

    def round_sent(self, round_number: int, now_ns: int) -> None:
        """Record that a heartbeat round is sent at or shortly after `now_ns`."""
        if not self._revoked:
            self._sent.append((round_number, now_ns))

    def round_confirmed(self, round_number: int) -> None:
        """Extend the lease after a majority has acknowledged a round."""
        sent = self._sent
        while sent and sent[0][0] <= round_number:
            self.confirmed_ns = sent.popleft()[1]
            self._until_ns = self.confirmed_ns + self._length_ns

    def is_valid(self, now_ns: int) -> bool:
        """Return whether no other node can be the leader at `now_ns`."""
        return not self._revoked and now_ns < self._until_ns
