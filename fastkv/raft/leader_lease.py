"""Leader leases: reads without a round of messages, at the price of an assumption about clocks (thesis 6.4.1).

A member that answers a leader's heartbeat votes for nobody else within an election timeout (stickiness, 4.2.3). A
member that has just started cannot know what it answered before, and waits as long. So once a majority has answered a
heartbeat, its sender is the only leader for that long, counted from when the heartbeat was *sent*. Clocks run at
slightly different rates, so the lease is a little shorter: the caller, who knows the clock, chooses
`RaftParameters.leader_lease_ns`.

The clock is the caller's (`Raft.now_ns`), monotonic, and goes on while the process is paused or the machine suspended.
A lease is checked after the state that a read sees has been fixed, so that a pause between check and read is harmless.
"""

from __future__ import annotations

from collections import deque


class LeaderLease:
    """How long a leader is known to be the only one, in one term."""

    __slots__ = ("_length_ns", "_revoked", "_sent", "_until_ns", "confirmed_ns")

    def __init__(self, length_ns: int) -> None:
        self._length_ns = length_ns
        self._sent: deque[tuple[int, int]] = deque()
        self._until_ns = 0
        self.confirmed_ns = -1
        """When the newest round that a majority has answered was sent; -1 if no such round was counted."""
        self._revoked = length_ns <= 0

    def revoke(self) -> None:
        """End the lease for the rest of this term, because another member is about to be asked to campaign."""
        self._revoked = True

    def round_sent(self, round_number: int, now_ns: int) -> None:
        """A round of heartbeats leaves, at `now_ns` or a little later."""
        if not self._revoked:
            self._sent.append((round_number, now_ns))

    def round_confirmed(self, round_number: int) -> None:
        """A majority has answered that round."""
        sent = self._sent
        while sent and sent[0][0] <= round_number:
            self.confirmed_ns = sent.popleft()[1]
            self._until_ns = self.confirmed_ns + self._length_ns

    def is_valid(self, now_ns: int) -> bool:
        """Whether nobody else can lead at `now_ns`."""
        return not self._revoked and now_ns < self._until_ns
