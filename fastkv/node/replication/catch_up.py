"""The members that are catching up, for which every node keeps more of its log (docs/adr/0120).

The leader lists a member from the first reply that shows it to be behind, until it has caught up or has been silent for
`SILENT_TIMEOUTS`. Its status carries the list to the other nodes, because any of them may lead next.
"""

import logging
from typing import Final

from fastkv.node.interfaces import NodeParameters, PeerStatus
from fastkv.raft import LEADER, Raft, leader
from fastkv.raft.progress import NEEDS_SNAPSHOT, REPLICATE
from fastkv.storage.interfaces import LogStore

log = logging.getLogger(__name__)

SILENT_TIMEOUTS: Final = 60
"""How long the log and a snapshot are kept for a silent member, in multiples of `snapshot_timeout_ticks`."""


class CatchUpTracker:
    """One node's copy of the list."""

    def __init__(self, parameters: NodeParameters, raft: Raft, store: LogStore) -> None:
        self._raft, self._store = raft, store
        self._keep_bytes = parameters.snapshot_log_bytes
        self._tick_ms = parameters.tick_ms
        self._silent_ticks = SILENT_TIMEOUTS * parameters.snapshot_timeout_ticks
        self._until: dict[str, int] = {}
        """For each listed member, the tick at which it is given up if it stays silent."""
        self._is_known = False
        """Whether this process has led, or has received a leader's list."""
        self._fetching: set[str] = set()
        """The members that this leader has asked to fetch a snapshot."""

    @property
    def keeps_log(self) -> bool:
        """Whether a member may be catching up."""
        return bool(self._until) or not self._is_known

    def remaining_ms(self, now: int) -> dict[str, int]:
        """Return the list for a status: how much longer each member may be silent."""
        return {peer: round((until - now) * self._tick_ms) for peer, until in self._until.items()}

    def handle_status(self, status: PeerStatus, now: int) -> None:
        """Adopt the list of the current leader."""
        if status.role == LEADER and status.term >= self._raft.term:
            self._is_known = True
            self._until = {peer: now + round(ms / self._tick_ms) for peer, ms in status.catching_up.items()}

    def handle_busy(self, peer: str, now: int) -> None:
        """Keep waiting for a member whose event loop is blocked, as it is while it opens a large snapshot."""
        if peer in self._until:
            self._until[peer] = now + self._silent_ticks

    def update(self, now: int) -> bool:
        """Bring the list up to date. Return whether it has gained a member, which the other nodes must learn soon."""
        has_gained = False
        if self._raft.role == LEADER:
            self._is_known = True
            has_gained = self._follow_progress(now)
        else:
            self._fetching.clear()
        for peer in [peer for peer, until in self._until.items() if until < now]:
            del self._until[peer]
            self._fetching.discard(peer)
            log.warning("%s has stopped responding while it was catching up; the log is no longer kept for it", peer)
        return has_gained

    def _needs_old_entries(self, peer: str) -> bool:
        """Return whether a member in another site, which may lag by more, needs more log than is usually kept."""
        state = self._raft.leader_state
        if state is None or (progress := state.progress.get(peer)) is None or not progress.is_remote:
            return False
        is_active = leader.is_active(self._raft, state, peer)
        return is_active and progress.match < self._store.retention_index(self._keep_bytes)

    def _follow_progress(self, now: int) -> bool:
        raft, has_gained = self._raft, False
        for peer in [peer for peer in self._until if raft.needs_no_backlog(peer)]:
            if self._needs_old_entries(peer):
                self._until[peer] = now + self._silent_ticks
            else:
                del self._until[peer]
        for peer in raft.lagging_followers:
            progress = raft.progress[peer]
            if not progress.has_replied_behind:       # it may have died while it was up to date
                continue
            has_gained |= peer not in self._until
            self._until[peer] = now + self._silent_ticks
            if progress.state == NEEDS_SNAPSHOT and peer not in self._fetching:
                self._fetching.add(peer)
                log.info("%s needs a snapshot: this node's log begins after entry %d", peer, raft.log.base_index)
        for peer in sorted(self._fetching):
            if peer not in raft.progress:
                self._fetching.remove(peer)
            elif raft.progress[peer].state == REPLICATE:
                self._fetching.remove(peer)
                log.info("%s has installed a snapshot, and has the log up to entry %d", peer, raft.progress[peer].match)
        return has_gained
