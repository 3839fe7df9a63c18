"""ReadIndex: linearizable reads without a log entry (thesis 6.4).

The leader records its commit index, confirms its leadership by exchanging heartbeats with a majority, and returns that
index. All reads that arrive before the exchange starts share it; this is a *round*. Rounds are numbered, a heartbeat
carries the latest number, and a reply to round n acknowledges every round up to n.

A leader may confirm reads only after it has committed an entry of its own term. Until then it does not know the commit
index.

Requests and replies between nodes may be lost, and the requester retries with a new context. The queues are therefore
bounded. A node's later request subsumes its earlier ones, because an index confirmed after them is valid for them too.
"""

from fastkv.raft import quorum
from fastkv.raft.membership import Membership

MAX_PENDING_READS = 1024
"""The maximum length of a queue of read requests. Excess requests fail."""


class ReadRequest:
    """A read that belongs to a round."""

    def __init__(self, round_number: int, node_id: str, context: int, index: int) -> None:
        self.round, self.node_id, self.context = round_number, node_id, context
        self.index = index
        """The commit index when the round began. The read must see at least this entry."""


class ReadRounds:
    """The reads from all nodes that are waiting for this leader to confirm its leadership.

    `newest_round` is the last round of this member's earlier terms. Replies to those rounds confirm nothing.
    """

    __slots__ = ("_confirmed", "_early", "_unsent", "_waiting", "acked_rounds")

    def __init__(self, newest_round: int) -> None:
        self._confirmed = newest_round
        self.acked_rounds: dict[str, int] = {}
        """The latest round that each member has acknowledged."""
        self._early: list[tuple[str, int]] = []
        self._unsent: list[tuple[str, int]] = []
        self._waiting: list[ReadRequest] = []

    @property
    def round_due(self) -> bool:
        """Whether reads are waiting for a round to start."""
        return bool(self._unsent)

    @property
    def in_flight(self) -> bool:
        """Whether reads are waiting for a round to be confirmed."""
        return len(self._waiting) > 0

    def add(self, node_id: str, context: int, *, knows_commit: bool) -> bool:
        """Queue a read index request. Return False if too many are waiting."""
        if knows_commit:
            self._unsent.append((node_id, context))
        elif len(self._early) < MAX_PENDING_READS:
            self._early.append((node_id, context))
        else:
            return False
        return True

    def committed(self) -> None:
        """Move the reads that arrived before the leader knew the commit index to the next round."""
        if self._early:
            self._unsent += self._early
            self._early = []

    def begin(self, round_number: int, commit_index: int) -> None:
        """Assign the queued reads to a heartbeat round that is about to be sent."""
        for node_id, context in self._unsent:
            self._waiting.append(ReadRequest(round_number, node_id, context, commit_index))
        self._unsent.clear()

    def acknowledged(self, node_id: str, round_number: int, membership: Membership, *, is_majority: bool) -> int:
        """Record a member's acknowledgement of a round. Return the newly confirmed round, or 0.

        `is_majority` means that this member and the leader are a majority, which saves counting.
        """
        if round_number <= self.acked_rounds.get(node_id, 0):
            return 0
        self.acked_rounds[node_id] = round_number
        if round_number <= self._confirmed:
            return 0
        voters, outgoing = membership.voters, membership.outgoing
        confirmed = round_number if is_majority else quorum.reached(voters, self.acked_rounds, outgoing)
        if confirmed <= self._confirmed:
            return 0
        self._confirmed = confirmed
        return confirmed

    def pop_confirmed(self, round_number: int) -> list[ReadRequest]:
        """Remove and return the reads of all rounds up to the confirmed `round_number`."""
        waiting = self._waiting
        self._waiting = [each for each in waiting if each.round > round_number]
        return [each for each in waiting if each.round <= round_number] if self._waiting else waiting

    def contexts_of(self, node_id: str) -> list[int]:
        """Return the contexts of a node's pending requests, oldest first."""
        asked = [(asked.node_id, asked.context) for asked in self._waiting]
        return [context for asker, context in asked + self._unsent + self._early if asker == node_id]
