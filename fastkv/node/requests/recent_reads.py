"""Tells the leader which keys this node has served, so that LRU eviction keeps them (`recency.pyx`)."""

from __future__ import annotations

from fastkv._core.codes import Opcode
from fastkv._core.frontend.frames import encode_frame
from fastkv.kv.state_machine import StateMachine
from fastkv.node.interfaces import Transport
from fastkv.raft import LEADER, Raft


class RecentReads:
    """Sends and receives RECENT_READS frames. The read times may use `limit_bytes`."""

    def __init__(self, raft: Raft, machine: StateMachine, transport: Transport, limit_bytes: int) -> None:
        self._raft, self._table, self._transport, self._limit_bytes = raft, machine.table, transport, limit_bytes
        self._recency = machine.table.recency
        self._sent_at = -1

    def send(self, now: int) -> None:
        """Send the latest reads, at most once per tick. A lost frame only makes eviction less accurate."""
        recency, raft = self._recency, self._raft
        if now == self._sent_at or not recency.is_used:
            return
        self._sent_at = now
        recency.fit(self._table.user_key_count, self._limit_bytes)
        recency.reports = raft.role != LEADER
        if (report := recency.take_report()) and recency.reports and raft.leader:
            self._transport.send(raft.leader, encode_frame(Opcode.RECENT_READS, 0, 0, 0, report))

    def receive(self, body: bytes) -> None:
        """Record the reads of a follower."""
        self._recency.add_report(body, self._table.revision)
