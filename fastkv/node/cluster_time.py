"""The cluster's time: what deadlines are counted by, on every node.

It is in milliseconds since 1970, and the log carries it: the leader writes it down before commands that count from it,
and whenever something is due. In between, the leader goes on by a clock that is steady, so a wall clock that jumps ends
nothing early. Every status says the time, so a new leader goes on where the old one was: no deadline begins anew, and
none is forgiven.

Nobody may run ahead of the leader, or keys would end early once that node leads. So each node knows whose time it has,
by that leader's term. It takes the time of a later leader, from a status or from the log, also if that is less than its
own; and until it leads itself it counts a little slower than any clock.

A node that has just started takes the time from any other. If nobody knows it, because all were down, then the time
that has passed counts by the wall clocks, and no single one of them can end something early: see `_ask_walls`.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from fastkv._core.codes import Kind
from fastkv._core.log.entry import BatchBuilder
from fastkv.kv.state import StateMachine
from fastkv.node.gossip import Gossip
from fastkv.raft import LEADER, NotLeader, Overloaded, Raft, Transferring

_MS = 1_000_000
UNDER_WAY_NS = 20 * _MS
"""How old a status may be when it arrives: a node that is ahead of what it says by less goes on by its own count."""
PORTION = 250
"""Keys that end in one entry, if more were due than the last one could end. Writes wait behind each such entry."""
PORTIONS_SINCE = 4
"""The version of the protocol in which an entry can say so."""


class ClusterTime:
    """The time as one node knows it.

    `clock` counts nanoseconds, also while the process is paused or the machine suspended; `wall_ms` is the wall clock.
    The speeds of two nodes' clocks differ by a part of `drift` at most.
    """

    def __init__(
        self,
        raft: Raft,
        machine: StateMachine,
        gossip: Gossip,
        clock: Callable[[], int],
        wall_ms: Callable[[], int],
        *,
        drift: float,
    ) -> None:
        self._raft = raft
        self._machine = machine
        self._gossip = gossip
        self._clock = clock
        self._wall_ms = wall_ms
        self._drift = drift
        self._from_ns = self._at_ns = 0
        self._term = 0
        """Whose time this is: that of the leader in this term. 0: nobody's, it is not known here."""
        self.version = 0
        """The version of the protocol that the cluster speaks."""
        self._written_ms = 0
        self._last_index = self._last_ms = 0
        """The entry that this node has written last, and the time in it."""

    @property
    def now_ms(self) -> int:
        """The time, or a guess by the wall clock while it is not known. Never below what the log says."""
        guess = self._count_ns() // _MS if self._term else self._wall_ms()
        return max(guess, self._machine.table.leases.time_ms)

    @property
    def known(self) -> bool:
        """Whether this node knows the time, and does not guess."""
        return self._term > 0

    @property
    def may_write(self) -> bool:
        """Whether this node leads, knows the time, and has applied what the leaders before it wrote down."""
        return self._raft.role == LEADER and self._term == self._raft.term

    def _count_ns(self) -> int:
        passed = self._clock() - self._at_ns
        return self._from_ns + (passed if self.may_write else int(passed * (1 - self._drift)))

    def _go_on_from(self, time_ns: int, term: int) -> None:
        self._from_ns = max(time_ns, self._machine.table.leases.time_ms * _MS)
        self._at_ns, self._term = self._clock(), term

    # -- finding it out ----------------------------------------------------------------------------------------------

    def told(self) -> tuple[int, int]:
        """What the others are told: the time, and the term of the leader whose time it is; 0 if it is a guess."""
        return self.now_ms, self._term

    def heard(self, node_id: str, told: tuple[int, int]) -> None:
        """Take what a node has just told, if it is a later leader's time, or comes from the leader itself."""
        time_ms, term = told
        if term > self._term:
            self._go_on_from(time_ms * _MS, term)
        elif term == self._term > 0 and node_id == self._raft.leader:
            told_ns, own_ns = time_ms * _MS, self._count_ns()
            self._go_on_from(own_ns if told_ns < own_ns <= told_ns + UNDER_WAY_NS else told_ns, term)

    def applied(self, term: int) -> None:
        """Entries of a term have been applied."""
        written_ms = self._machine.table.leases.time_ms
        if written_ms != self._written_ms:
            self._written_ms = written_ms
            if 0 < self._term < term:
                self._go_on_from(written_ms * _MS, term)
        if self._term and self._leads_anew:
            self._take_over(self._count_ns())

    @property
    def _leads_anew(self) -> bool:
        """Whether it leads, has applied all that earlier leaders wrote, and does not count as the leader yet."""
        return self._raft.role == LEADER and self._machine.applied_term == self._raft.term != self._term

    def _take_over(self, time_ns: int) -> None:
        """From now on this node's time is the cluster's.

        What it writes down first is later than all before, because the others only notice what is. They are told at
        once: else they would go on from that entry, which may have waited for long when they apply it.
        """
        self._go_on_from(max(time_ns, (self._machine.table.leases.time_ms + 1) * _MS), self._raft.term)
        self._gossip.tell_soon()

    def tick(self, now: int) -> None:
        """One tick of time."""
        if self.may_write:
            self._go_on_from(self._count_ns(), self._term)      # so that little is counted anew when it leads no more
        elif self._leads_anew:
            if self._term:
                self._take_over(self._count_ns())
            else:
                self._ask_walls(now)

    def _ask_walls(self, now: int) -> None:
        """As a leader in a cluster where nobody knows the time: take the middle one of the voters' wall clocks.

        Those that were not heard from count as the slowest. So fewer than half of the clocks can be ahead by any
        amount, and nothing ends early. It waits until a majority was heard from.
        """
        voters = self._raft.membership.voters
        heard = [self._gossip.status_of(voter, now) for voter in voters if voter != self._raft.node_id]
        guesses = sorted([self.now_ms, *(status.time[0] for status in heard if status is not None and status.time)])
        middle = len(guesses) - 1 - len(voters) // 2
        if middle >= 0:
            self._take_over(guesses[middle] * _MS)

    # -- writing it down ---------------------------------------------------------------------------------------------

    def write_down(self, most: int = 0) -> None:
        """Have the log say how late it is, before a command that counts from now. Only if this node `may_write`.

        The entry ends at `most` so many keys, if that is given. Raises what `Raft.propose` does.
        """
        builder = BatchBuilder()
        now_ms = self.now_ms
        builder.append(Kind.ENTRY_TIME, now_ms.to_bytes(8, "little") + most.to_bytes(4 if most else 0, "little"))
        self._last_index, _ = self._raft.propose(builder.take())
        self._last_ms = now_ms

    @property
    def ends_something(self) -> bool:
        """Whether something is due that the log does not end yet: commands from now on must not find it."""
        earliest = self._machine.table.leases.earliest_ms
        return earliest is not None and self.may_write and self._last_ms < earliest <= self.now_ms

    def ms_until_an_end(self) -> float:
        """When this node next has to say that a key or a lease has ended: infinity if it need not."""
        earliest = self._machine.table.leases.earliest_ms
        return math.inf if earliest is None or not self.may_write else earliest - self.now_ms

    def end_what_is_due(self) -> bool:
        """As the leader: write the time down if something is due. Answers whether there is an entry to carry out.

        What was written down before has to be applied first, or cut off by another leader.
        """
        earliest = self._machine.table.leases.earliest_ms
        if earliest is None or not self.may_write or earliest > self.now_ms or self._machine.over_limit:
            return False
        if min(self._last_index, self._raft.log.last_index) > self._raft.applied_index:
            return False
        left_over = earliest <= self._machine.table.leases.time_ms and self.version >= PORTIONS_SINCE
        try:
            self.write_down(PORTION if left_over else 0)
        except (NotLeader, Overloaded, Transferring):
            return False        # the next tick, or the next leader, tries again
        return True
