"""Linearizable reads without a log entry: ReadIndex (thesis 6.4).

The leader notes its commit index, makes sure that it still leads by one exchange of heartbeats with a majority, and
answers with that index. All reads that arrive before the exchange begins share it: a *round*. Rounds are numbered, a
heartbeat carries the newest number, and an answer to round n confirms every round up to n.

A leader may answer only once it has committed an entry of its own term: before that it does not know what is committed.

Questions and answers between nodes may be lost, and whoever asked will ask again under a fresh context. So what waits
here is bounded: a later question of a node stands for its earlier ones, because an index that is confirmed after them
covers them too.
"""

from __future__ import annotations

from collections import deque

from fastkv.raft import quorum
from fastkv.raft.membership import Membership

MAX_PENDING_READS = 1024
"""How many questions of one kind may wait; further ones fail."""


class ReadRequest:
    """A read that takes part in a round."""

    def __init__(self, round_number: int, node_id: str, context: int, index: int) -> None:
        self.round, self.node_id, self.context = round_number, node_id, context
        self.index = index
        """What was committed when the round began: the read sees at least that."""


class ReadRounds:
    """The reads of all nodes that wait until this leader is confirmed.

    `newest_round` is the last round of this member's earlier terms: answers to those confirm nothing.
    """

    __slots__ = ("_confirmed", "_early", "_unsent", "_waiting", "acked_rounds")

    def __init__(self, newest_round: int) -> None:
        self._confirmed = newest_round
        self.acked_rounds: dict[str, int] = {}
        """The newest round that each member has answered."""
        self._early: list[tuple[str, int]] = []
        self._unsent: list[tuple[str, int]] = []
        self._waiting: deque[ReadRequest] = deque()

    @property
    def round_due(self) -> bool:
        """Whether reads wait for a round to begin."""
        return bool(self._unsent)

    @property
    def in_flight(self) -> bool:
        """Whether reads wait for a round to be confirmed."""
        return bool(self._waiting)

    def add(self, node_id: str, context: int, *, knows_commit: bool) -> bool:
        """Somebody asks for a read index. False where too many wait already."""
        if knows_commit:
            self._unsent.append((node_id, context))
        elif len(self._early) < MAX_PENDING_READS:
            self._early.append((node_id, context))
        else:
            return False
        return True

    def committed(self) -> None:
        """The leader knows what is committed: reads that came too early take part in the next round."""
        if self._early:
            self._unsent += self._early
            self._early = []

    def begin(self, round_number: int, commit_index: int) -> None:
        """A round of heartbeats is about to leave, and the reads before it take part in it."""
        for node_id, context in self._unsent:
            self._waiting.append(ReadRequest(round_number, node_id, context, commit_index))
        self._unsent = []

    def acknowledged(self, node_id: str, round_number: int, membership: Membership) -> int:
        """A member accepted this leader after that round began. Returns the round that this confirms, or 0."""
        if round_number <= self.acked_rounds.get(node_id, 0):
            return 0
        self.acked_rounds[node_id] = round_number
        if round_number <= self._confirmed:
            return 0
        confirmed = quorum.reached(membership.voters, self.acked_rounds, membership.outgoing)
        if confirmed <= self._confirmed:
            return 0
        self._confirmed = confirmed
        return confirmed

    def pop_confirmed(self, round_number: int) -> list[ReadRequest]:
        """The reads of the rounds up to that one, which is confirmed."""
        waiting, taken = self._waiting, []
        while waiting and waiting[0].round <= round_number:
            taken.append(waiting.popleft())
        return taken

    def contexts_of(self, node_id: str) -> list[int]:
        """The contexts of a node's unanswered questions, in the order in which it asked them."""
        asked = [(asked.node_id, asked.context) for asked in self._waiting]
        return [context for asker, context in asked + self._unsent + self._early if asker == node_id]
