"""Tells the leader which keys this node has served, so that LRU eviction keeps them (`recency.pyx`)."""

from bisect import bisect_left

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import encode_frame
from fastkv.kv.state_machine import StateMachine
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.raft import LEADER, Raft

MAX_SAMPLES = 1024
AGE_BITS = 5
"""The precision with which the age of a revision is kept."""


class RecentReads:
    """Sends and receives RECENT_READS frames. On the leader, it also converts revisions into idle times."""

    def __init__(self, raft: Raft, machine: StateMachine, transport: Transport, parameters: NodeParameters) -> None:
        self._raft, self._table, self._transport, self._parameters = raft, machine.table, transport, parameters
        self._recency = machine.table.recency
        self._sent_at = -1
        self._samples: list[tuple[int, int]] = []
        """Revisions, each with a tick by which it had been applied."""
        self._sampled_with: object = None

    def send(self, now: int) -> None:
        """Send the latest reads, at most once per tick. A lost frame only makes eviction less accurate."""
        recency, raft = self._recency, self._raft
        if now == self._sent_at:
            return
        self._sent_at = now
        if not recency.is_used:
            self._sampled_with = None
            return
        self._sample()
        recency.fit(self._table.user_key_count, self._parameters.recency_bytes)
        recency.reports = raft.role != LEADER
        if (report := recency.take_report()) and recency.reports and raft.leader:
            self._transport.send(raft.leader, encode_frame(Opcode.RECENT_READS, 0, 0, 0, report))

    def receive(self, body: bytes) -> None:
        """Record the reads of a follower."""
        self._recency.add_report(body, self._table.revision)

    def seconds_since(self, revision: int) -> int:
        """Return a lower bound of a revision's age, within the time for which this node has received all reads."""
        at = bisect_left(self._samples, (revision, 0))
        if at == len(self._samples) or self._raft.role != LEADER or self._sampled_with != self._conditions():
            return 0
        return int((self._sent_at - self._samples[at][1]) * self._parameters.tick_ms / 1000)

    def _conditions(self) -> object:
        """Return what decides which reads this node records."""
        return self._raft.term, self._raft.role, self._table.quotas.settings

    def _sample(self) -> None:
        now, conditions = self._sent_at, self._conditions()
        if conditions != self._sampled_with:
            self._samples, self._sampled_with = [], conditions
        if not self._samples or self._samples[-1][0] < self._table.revision:
            self._samples.append((self._table.revision, now))
        if len(self._samples) > MAX_SAMPLES:        # keep the last of each interval; older intervals are longer
            last: dict[tuple[int, int], tuple[int, int]] = {}
            for revision, tick in self._samples:
                shift = max(0, (now - tick).bit_length() - AGE_BITS)
                last[shift, tick >> shift] = revision, tick
            self._samples = list(last.values())
