"""Executes Raft's `Ready` objects. The order of the steps is essential for safety; `raft.ready` explains why."""

from __future__ import annotations

from fastkv.node.components import Components
from fastkv.node.peers import Peers
from fastkv.raft import Leadership, Ready


class ReadyHandler:
    """Passes each part of a `Ready` to its component."""

    def __init__(self, parts: Components, peers: Peers) -> None:
        self._parts = parts
        self._peers = peers
        self._last_ticket = parts.log.durable_ticket
        """The latest write to the log. Messages that depend on the disk wait for it."""
        self.leadership = Leadership(parts.raft.role, parts.raft.leader, parts.raft.term)
        """As of the last `Ready`."""

    def handle(self, ready: Ready) -> None:
        """Send, persist, apply, and then confirm reads."""
        parts = self._parts
        if ready.membership is not None:
            parts.members.changed()
        if parts.long_work.appended(ready.segments):        # a slow follower applies it in this same iteration
            self._peers.broadcast_status()
            parts.sender.flush()
        parts.sender.send(ready.send_now)
        self._persist(ready)
        if ready.committed:
            parts.applier.enqueue(ready.committed)
        for state in ready.reads:
            parts.reads.confirmed(state.context, state.index)
        for context in ready.reads_failed:
            parts.reads.failed(context)
        if ready.leadership is not None:
            self.leadership = ready.leadership
            parts.writes.leadership_changed()
            parts.ingress.request_wake()
        if ready.snapshot_wanted and not parts.installer.busy:
            others = [peer for peer in parts.raft.peers if peer != parts.raft.leader]
            parts.fetch.start(ready.snapshot_wanted, parts.raft.leader, others)

    def _persist(self, ready: Ready) -> None:
        """Start the write to the log, and hold the messages that depend on it until it is durable."""
        parts = self._parts
        segments = ready.segments
        if ready.hard_state is not None or segments:
            if ready.send_now:
                parts.sender.flush()        # the followers' copies have further to go
            self._last_ticket = parts.log.append(ready.hard_state, segments)
        if ready.send_after_persist or segments:
            parts.persistence.hold(self._last_ticket, ready.send_after_persist, segments, parts.ticks.now)
            if not segments:
                parts.persistence.release()
