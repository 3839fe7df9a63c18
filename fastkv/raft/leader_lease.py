"""Leader leases: reads without a message round, at the cost of an assumption about clocks (thesis 6.4.1).

A member that acknowledges a heartbeat votes for no other candidate within its election timeout (stickiness, 4.2.3).
Members may have different timeouts, so each reply *grants* the lease that its sender can guarantee. Once a majority has
acknowledged a heartbeat, its sender is the only leader for the shortest of their grants, counted from when the
heartbeat was *sent*. A member that has just restarted cannot know what it granted before, so it takes no part in an
election until the longest possible grant has expired (`RaftParameters.restart_ticks`).

The caller supplies the clock (`Raft.now_ns`). It must be monotonic, and keep running while the process is paused or the
machine is suspended. The lease is checked after the state for a read is fixed, so a pause between the check and the
read is harmless.
"""


class LeaderLease:
    """The period during which a leader is known to be the only one, within one term."""

    __slots__ = ("_grants_ns", "_max_ns", "_revoked", "_sent", "_until_ns", "confirmed_ns")

    def __init__(self, max_ns: int) -> None:
        self._max_ns = max_ns
        self._grants_ns: dict[str, int] = {}
        """The members' latest grants, if they are shorter than `max_ns`."""
        self._sent: list[tuple[int, int]] = []
        self._until_ns = 0
        self.confirmed_ns = -1
        """When the latest confirmed round was sent; -1 if none was recorded."""
        self._revoked = max_ns <= 0

    def revoke(self) -> None:
        """Revoke the lease for the rest of the term, because another member is about to be asked to campaign."""
        self._revoked = True

    def expire(self) -> None:
        """End the lease until the next round is confirmed."""
        self._until_ns = 0

    def round_sent(self, round_number: int, now_ns: int) -> None:
        """Record that a heartbeat round is sent at or shortly after `now_ns`."""
        if self._max_ns > 0:
            self._sent.append((round_number, now_ns))

    def granted(self, node_id: str, length_ns: int) -> None:
        """Record the grant in a member's reply to its latest round."""
        if length_ns < self._max_ns:
            self._grants_ns[node_id] = length_ns
        elif len(self._grants_ns) > 0:
            self._grants_ns.pop(node_id, None)

    def round_confirmed(self, round_number: int, acked_rounds: dict[str, int]) -> None:
        """Extend the lease after a majority has acknowledged a round. `acked_rounds` has each member's latest."""
        sent, length_ns = self._sent, self._max_ns
        if len(self._grants_ns) > 0:
            grants_ns = [ns for node_id, ns in self._grants_ns.items() if acked_rounds[node_id] >= round_number]
            length_ns = min(grants_ns, default=length_ns)
        self._sent = []
        for each in sent:
            if each[0] > round_number:
                self._sent.append(each)
            else:
                self.confirmed_ns = each[1]
                self._until_ns = max(self._until_ns, self.confirmed_ns + length_ns)

    def is_valid(self, now_ns: int) -> bool:
        """Return whether no other node can be the leader at `now_ns`."""
        return not self._revoked and now_ns < self._until_ns
