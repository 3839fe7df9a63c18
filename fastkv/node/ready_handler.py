"""Executes Raft's `Ready` objects. The order of the steps is essential for safety; `raft.ready` explains why."""

from fastkv.node.components import Components
from fastkv.node.peers import Peers
from fastkv.raft import Leadership, Ready


class ReadyHandler:
    """Passes each part of a `Ready` to its component."""

    def __init__(self, parts: Components, peers: Peers) -> None:
        self._parts = parts
        self._peers = peers
        self.leadership = Leadership(parts.raft.role, parts.raft.leader, parts.raft.term)
        """As of the last `Ready`."""

    def handle(self, ready: Ready) -> None:
        """Send, persist, apply, and then confirm reads."""
        parts = self._parts
        if ready.membership is not None:
            parts.members.changed()
        if ready.membership is not None or ready.leadership is not None:
            parts.follow_timeline()
            parts.feeders.update()
        if parts.long_work.appended(ready.segments):        # a slow follower applies it in this same iteration
            self._peers.broadcast_status()
            parts.sender.flush()
        parts.sender.send(ready.send_now)
        self._persist(ready)
        if ready.committed:
            parts.applier.enqueue(ready.committed)
        elif ready.segments:
            parts.applier.read_ahead()
        for state in ready.reads:
            parts.reads.confirmed(state.context, state.index)
        for context in ready.reads_failed:
            parts.reads.failed(context)
        if ready.leadership is not None:
            self.leadership = ready.leadership
            parts.proposer.leadership_changed()
            parts.ingress.request_wake()
        if ready.snapshot_wanted and not parts.installer.busy:
            self._fetch_snapshot(ready.snapshot_wanted)

    def _fetch_snapshot(self, min_index: int) -> None:
        """Start or update a fetch. Without a feeder, it prefers this node's own site, and then the followers."""
        raft, remote = self._parts.raft, self._parts.sites.remote_peers
        sources = [*(peer for peer in raft.peers if peer != raft.leader), raft.leader]
        sources.sort(key=remote.__contains__)
        if self._parts.receiver.feeder and not raft.restoring:      # no notice tells a restoring node of a new feeder
            sources = [self._parts.receiver.feeder]
        self._parts.fetch.elected = raft.leader if raft.vote == raft.leader else ""
        self._parts.fetch.start(min_index, sources[-1], sources[:-1])

    def _persist(self, ready: Ready) -> None:
        """Start the write to the log, and hold the messages that depend on it until it is durable."""
        parts = self._parts
        segments = ready.segments
        if ready.hard_state is not None or segments:
            if ready.send_now:
                parts.sender.flush()        # the followers' copies have further to go
            parts.persistence.write(ready.hard_state, segments)
        if ready.send_after_persist or segments:
            parts.persistence.hold(ready.send_after_persist, segments, parts.ticks.now)
            if not segments:
                parts.persistence.release()
