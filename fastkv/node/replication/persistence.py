"""Tracks log writes until they are durable, then notifies Raft and sends the messages that depend on them.

The log's thread can signal that a write is durable, but each signal costs an event-loop iteration. So a signal is
requested only if something depends on the write. On a follower, the acknowledgement does. On a leader, the local disk
matters only once enough followers have the entries; until then, the leader counts its own copy at the next reply or
tick.
"""

from fastkv.model.raft_log_types import HardState, Segment
from fastkv.node.replication.raft_io import RaftSender
from fastkv.raft import LEADER, Message, Raft
from fastkv.storage.interfaces import LogStore


class _HeldWrite:
    """A log write, and the messages that wait for it."""

    def __init__(self, ticket: int, messages: list[Message], index: int, term: int, since: int) -> None:
        self.ticket, self.messages, self.since = ticket, messages, since
        self.index, self.term = index, term


class Persistence:
    """The log writes in flight. `sender` receives the messages that are released."""

    def __init__(self, raft: Raft, log: LogStore, sender: RaftSender) -> None:
        self._raft = raft
        self._log = log
        self._sender = sender
        self._notify_at = log.notify_at
        self._held: list[_HeldWrite] = []
        self._last_ticket = log.durable_ticket

    @property
    def is_idle(self) -> bool:
        """Whether all writes are durable."""
        return self._log.durable_ticket >= self._last_ticket

    def write(self, hard_state: HardState | None, segments: list[Segment]) -> None:
        """Start a write to the log."""
        self._last_ticket = self._log.append(hard_state, segments)

    def hold(self, messages: list[Message], segments: list[Segment], now: int) -> None:
        """Hold `messages` until the last write, which contains `segments`, is durable."""
        index, term = (segments[-1].last_index, segments[-1].term) if segments else (0, 0)
        self._held.append(_HeldWrite(self._last_ticket, messages, index, term, now))

    def release(self) -> None:
        """Report each durable write to Raft, and send its held messages."""
        held = self._held
        if not held:
            return
        durable = self._log.durable_ticket
        self._held = [each for each in held if each.ticket > durable] if held[0].ticket <= durable else held
        for released in held:
            if released.ticket > durable:
                break
            if released.index:
                self._raft.persisted(released.index, released.term)
            self._sender.send(released.messages)

    def request_signal(self) -> bool:
        """Request a signal from the log if something depends on a write. Return False if that is durable already."""
        ticket = self._awaited()
        return not ticket or self._notify_at(ticket)

    def _awaited(self) -> int:
        """Return the ticket of the first write on which something depends, or 0."""
        held, raft = self._held, self._raft
        if held and (raft.role != LEADER or raft.waits_for_disk):
            return held[0].ticket
        for one in held:
            if one.messages:
                return one.ticket
        return 0

    def oldest_write_ticks(self, now: int) -> int:
        """Return how many ticks the oldest write has been in flight."""
        return now - self._held[0].since if self._held else 0
