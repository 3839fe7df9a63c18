"""What waits for this node's disk: messages that depend on a write, and the report to Raft that entries are durable.

The log's thread can signal that a write is durable, and each signal costs a turn of the loop. So it is asked for only
if something depends on the write. On a follower that is its acknowledgement. On a leader, its own disk decides nothing
until enough others have the entries. Until then, the leader counts its own copy when the next answer or the next tick
comes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from fastkv.raft import LEADER, Message, Raft
from fastkv.raft_log_types import Segment
from fastkv.storage.interfaces import LogStore


class _HeldWrite:
    """One write of the log, and the messages that wait for it."""

    def __init__(self, ticket: int, messages: list[Message], index: int, term: int, since: int) -> None:
        self.ticket, self.messages, self.since = ticket, messages, since
        self.index, self.term = index, term


class Persistence:
    """The writes of one node that are under way. `send` is given the messages that may leave."""

    def __init__(self, raft: Raft, log: LogStore, send: Callable[[list[Message]], None]) -> None:
        self._raft = raft
        self._log = log
        self._send = send
        self._held: deque[_HeldWrite] = deque()

    def hold(self, ticket: int, messages: list[Message], segments: list[Segment], now: int) -> None:
        """Keep messages until `ticket`, under which the entries of `segments` were written, is durable."""
        index, term = (segments[-1].last_index, segments[-1].term) if segments else (0, 0)
        self._held.append(_HeldWrite(ticket, messages, index, term, now))

    def release(self) -> None:
        """For each write that is durable: tell Raft, and send the messages that waited."""
        held = self._held
        if not held:
            return
        durable = self._log.durable_ticket
        while held and held[0].ticket <= durable:
            released = held.popleft()
            if released.index:
                self._raft.persisted(released.index, released.term)
            self._send(released.messages)

    def request_notification(self) -> bool:
        """Ask the log's thread for a signal if something depends on a write. True if that write is durable already."""
        ticket = self._awaited()
        return bool(ticket) and not self._log.notify_at(ticket)

    def _awaited(self) -> int:
        """The first write on which something depends; 0 if there is none."""
        held, raft = self._held, self._raft
        if held and (raft.role != LEADER or raft.waits_for_disk):
            return held[0].ticket
        for one in held:
            if one.messages:
                return one.ticket
        return 0

    def oldest_write_ticks(self, now: int) -> int:
        """For how many ticks the oldest write has been under way."""
        return now - self._held[0].since if self._held else 0
