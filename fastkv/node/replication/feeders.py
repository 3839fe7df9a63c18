"""The choice of each site's feeder: the one learner to which the leader sends entries across the line (docs/adr/0177).

Each learner describes itself in its heartbeat replies, because a new one has no peers to send a status to. Another
feeder needs again what only the previous one had or was being sent, so the leader does not change it lightly. A wrong
choice costs bytes and time, but never safety; see `relay`.
"""

import logging
from dataclasses import dataclass, field
from typing import Final

from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import NodeParameters, Transport
from fastkv.node.replication.catch_up import SILENT_TIMEOUTS
from fastkv.node.replication.snapshot_install import SnapshotInstaller
from fastkv.node.replication.snapshots import SnapshotFetcher, SnapshotServer
from fastkv.raft import Message, Raft, leader
from fastkv.raft.leader_state import LeaderState
from fastkv.raft.progress import FETCHING, FIT, NOT_REPORTED, UNFIT, Progress
from fastkv.storage.interfaces import LogStore

log = logging.getLogger(__name__)

PATIENCE_STATUSES: Final = 2
"""How long the leader waits for a feeder that is silent or unfit, in status intervals."""
LINK_STATUSES: Final = 6
"""How long it waits for a feeder to connect to a neighbour, in the same unit."""


class FitnessReporter:
    """A learner's side: tells the leader whether it could feed its site."""

    def __init__(
        self, raft: Raft, store: LogStore, fetch: SnapshotFetcher, installer: SnapshotInstaller, server: SnapshotServer
    ) -> None:
        self._raft, self._store, self._fetch, self._installer, self._server = raft, store, fetch, installer, server

    def stamp(self, reply: Message) -> None:
        """Add this node's fitness and the extent of its log to a heartbeat reply."""
        raft = self._raft
        reply.commit, reply.low_water = raft.commit_index, raft.log.base_index
        has_space = self._store.has_space(raft.parameters.max_append_bytes) and not self._fetch.is_full
        has_diverged = raft.is_superseded and raft.has_diverged
        if not raft.may_lead or not has_space or has_diverged or self._server.has_failed:
            reply.hint_term = UNFIT
        else:
            reply.hint_term = FETCHING if self._fetch.is_receiving or self._installer.busy else FIT


@dataclass(slots=True)
class _Site:
    feeder: str | None = None
    """Empty if no learner can feed, so that each gets its own copy. None until the leader has decided."""
    doubted_at: int | None = None
    """The tick since which another choice has been better."""
    unlinked_at: dict[str, int] = field(default_factory=dict)
    """The tick since which the feeder has had no link to a neighbour."""


class Feeders:
    """The leader's side."""

    def __init__(self, parameters: NodeParameters, raft: Raft, transport: Transport, gossip: Gossip) -> None:
        self._raft, self._transport, self._gossip = raft, transport, gossip
        self._status_ticks = parameters.status_ticks
        self._fetch_ticks = SILENT_TIMEOUTS * parameters.snapshot_timeout_ticks
        self._term = 0
        self._sites: dict[str, _Site] = {}

    def update(self) -> None:
        """Review the choices. Call it at each maintenance, and once the leader or the membership has changed."""
        raft = self._raft
        state = raft.leader_state
        if state is None or not state.remote_learners:
            return
        if self._term != raft.term:
            self._term, self._sites = raft.term, {}
        by_site: dict[str, dict[str, Progress]] = {}
        for peer in sorted(state.remote_learners):
            by_site.setdefault(raft.membership.site_of(peer), {})[peer] = state.progress[peer]
        self._sites = {name: self._sites.get(name) or _Site() for name in by_site}
        for name, learners in by_site.items():
            site = self._sites[name]
            self._choose(name, site, learners)
            self._route(state, site, learners)

    def _choose(self, name: str, site: _Site, learners: dict[str, Progress]) -> None:
        now = self._raft.ticks
        if site.feeder and site.feeder not in learners:
            site.feeder = None
        active = [peer for peer, progress in learners.items() if self._is_active(progress)]
        fit = [peer for peer in active if learners[peer].fitness >= FIT]
        best = max(fit, key=lambda peer: self._rank(learners[peer]), default="")
        if not active or best == site.feeder or (site.feeder in fit and not self._is_ahead(best, site, learners)):
            site.doubted_at = None
            return
        if site.doubted_at is None:
            site.doubted_at = now
        if now - site.doubted_at >= self._patience_ticks(best, site, learners):
            site.feeder, site.doubted_at, site.unlinked_at = best, None, {}
            if len(learners) > 1:
                log.info("site %r gets its entries %s", name, f"through {best}" if best else "once for each member")

    def _is_active(self, progress: Progress) -> bool:
        return progress.fitness != NOT_REPORTED and self._raft.ticks - progress.last_active_tick <= self._status_ticks

    def _rank(self, progress: Progress) -> tuple[int, int]:
        """Prefer the longest log. Of the learners that need a snapshot, prefer one that is receiving it."""
        return max(progress.commit_index, self._raft.log.base_index - 1), progress.fitness

    def _is_ahead(self, peer: str, site: _Site, learners: dict[str, Progress]) -> bool:
        """Return whether a learner can continue from entries that the feeder has not even been sent."""
        assert site.feeder
        return learners[peer].commit_index >= max(learners[site.feeder].next, self._raft.log.base_index)

    def _patience_ticks(self, best: str, site: _Site, learners: dict[str, Progress]) -> int:
        """Return how long to put off a change of the feeder."""
        usual_ticks = PATIENCE_STATUSES * self._status_ticks
        if not site.feeder:
            unknown = [peer for peer, progress in learners.items() if progress.fitness == NOT_REPORTED]
            return usual_ticks if any(map(self._transport.is_responsive, unknown)) else 0
        if best and self._is_ahead(best, site, learners):
            return 0
        feeder = learners[site.feeder]
        if feeder.fitness == FETCHING:      # it resumes after a restart, whereas another would start over
            return self._fetch_ticks
        is_down = not feeder.inflight_bytes and not self._transport.is_responsive(site.feeder)
        return 0 if is_down and best and learners[best].next > feeder.match else usual_ticks

    def _route(self, state: LeaderState, site: _Site, learners: dict[str, Progress]) -> None:
        for peer, progress in learners.items():
            is_fed = site.feeder and peer != site.feeder and not self._is_cut_off(peer, site, learners)
            progress.awaits_feeder = site.feeder is None
            leader.set_feeder(state, peer, site.feeder if site.feeder and is_fed else "")

    def _is_cut_off(self, peer: str, site: _Site, learners: dict[str, Progress]) -> bool:
        """Return whether the feeder knows of a neighbour that the leader reaches, and has long had no link to it."""
        assert site.feeder
        now = self._raft.ticks
        status = self._gossip.last_statuses().get(site.feeder)
        knows_members = learners[site.feeder].match >= self._raft.history.index
        if status is None or peer in status.reached or not knows_members or not self._is_active(learners[peer]):
            site.unlinked_at.pop(peer, None)
            return False
        return now - site.unlinked_at.setdefault(peer, now) >= LINK_STATUSES * self._status_ticks
