"""The promotions that this node's log lacks: those that peers report, and those that it cannot rule out.

Terms alone decide which side serves. This module only tells the operator when that result may be wrong, and plans the
promotion that settles it (docs/adr/0171).
"""

from datetime import UTC, datetime
from statistics import median_low

from fastkv.model.capabilities import capabilities_of
from fastkv.model.revision_jumps import promoted_revision
from fastkv.model.sites import MAX_SITES, Promotion, are_unordered, is_timed, next_timeline, timeline_of
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.clocks.ticks import Ticks
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.interfaces import PeerStatus
from fastkv.raft import Raft, quorum


class OtherPromotions:
    """Compares this node's promotions with those in its peers' statuses."""

    def __init__(self, raft: Raft, gossip: Gossip, time: ClusterTime, ticks: Ticks, tick_ms: float) -> None:
        self._raft, self._gossip, self._time = raft, gossip, time
        self._ticks, self._tick_ms = ticks, tick_ms
        self._initial_timeline = timeline_of(raft.term)

    @property
    def _statuses(self) -> dict[str, PeerStatus]:
        """The last status of each member, however old: a conflict does not end when one side stops."""
        return {peer: status for peer, status in self._gossip.last_statuses().items() if peer in self._raft.peers}

    def _find_missing(self) -> list[Promotion]:
        """Return the peers' last promotions that are not in this node's log."""
        reported = [each.site.promotions[-1] for each in self._statuses.values() if each.site and each.site.promotions]
        return [promotion for promotion in reported if promotion not in self._raft.membership.promotions]

    def _read_wall_clock(self, site: str) -> int:
        """Return the median of a site's wall clocks, which one wrong clock does not move, or else this node's."""
        raft, now, own_ms = self._raft, self._ticks.now, self._time.read_clocks().wall_ms
        members = raft.membership.members_in(site)
        clocks_ms = [own_ms] if raft.node_id in members else []
        for peer, status in self._gossip.recent_statuses(now).items():
            if peer in members and status.clocks is not None:
                clocks_ms.append(status.clocks.wall_ms + round((now - status.received_tick) * self._tick_ms))
        return median_low(clocks_ms or [own_ms])

    def describe_conflict(self) -> str:
        """Explain that the order of this log's promotion and a peer's is unknown; empty if there is no such peer."""
        own = self._raft.membership.promotions
        for other in [status.site.promotions for status in self._statuses.values() if status.site]:
            if not own or not other or other[-1] in own:
                continue
            if max(own[-1].timeline, other[-1].timeline) < timeline_of(self._raft.term):
                continue        # a third promotion has superseded both
            clocks_ms = self._read_wall_clock(own[-1].site), self._read_wall_clock(other[-1].site)
            if are_unordered(own, other, now_ms=min(clocks_ms), skew_ms=max(clocks_ms) - min(clocks_ms)):
                stopped, chosen = sorted((own[-1], other[-1]), key=lambda promotion: promotion.timeline)
                return (
                    f"conflict: {_describe(stopped)} and {_describe(chosen)} were promoted separately, and the clocks "
                    f"do not show which was last. Both keep their data, and {stopped.site!r} serves nothing. Choose "
                    "the site that continues with `fastkv site promote NAME`"
                )
        return ""

    def describe_higher_revisions(self) -> str:
        """Explain that a timeline which this log has superseded began at a higher revision; empty if none did."""
        own = self._raft.membership.promotions
        for other in self._find_missing():
            if own and other.timeline < own[-1].timeline and other.start > own[-1].start:
                return f"site {other.site!r} has issued higher revisions and fencing tokens than site {own[-1].site!r}"
        return ""

    def describe_doubt(self) -> str:
        """Explain why the active site may need a new timeline; empty if it is known not to."""
        membership, recent = self._raft.membership, self._gossip.recent_statuses(self._ticks.now)
        for site in membership.sites:
            voters = membership.voters_in(site)     # a majority has the term of each promotion that the site has won
            if site != membership.active_site and sum(voter in recent for voter in voters) < quorum.size(voters):
                return f"site {site!r} is unreachable, and may have been promoted"
        if self.describe_conflict():
            return "another site was promoted too, and the clocks do not show which was last"
        return self.describe_higher_revisions()

    def plan_promotion(self, revision: int, revision_clock: int) -> Promotion:
        """Return the promotion of this node's site, from the revision and the clock of its applied state."""
        raft, membership, missing = self._raft, self._raft.membership, self._find_missing()
        site = membership.site_of(raft.node_id)
        number, known_timeline = membership.sites.index(site), timeline_of(raft.term)
        wall_ms = self._read_wall_clock(site) if capabilities_of(membership.version).timed_promotions else None
        timeline = next_timeline(raft.term, number, wall_ms)
        if not is_timed(timeline):
            return Promotion(site, timeline, revision)
        clock = membership.revision_clock_in(timeline)
        steps = 0 if self._is_only_site_in_timeline(site) else 1
        first_revision = max(
            promoted_revision(revision, revision_clock, clock, steps=steps),
            # The log's last promotion may not be applied yet.
            *(promoted_revision(each.start, clock, clock, steps=steps) for each in membership.promotions[-1:]),
            *(promoted_revision(each.start, clock, clock) for each in missing),
            revision + 1,
        )
        lost_to = known_timeline if raft.is_superseded and known_timeline % MAX_SITES != number else 0
        overrides = max([lost_to, *(other.timeline for other in missing)])
        return Promotion(site, timeline, revision, overrides, first_revision)

    def _is_only_site_in_timeline(self, site: str) -> bool:
        """Return whether this site began its timeline while this node ran, and no other site has learned of it.

        A repeated promotion then takes no further step, so that a later one of another site still passes it.
        """
        raft, timeline = self._raft, timeline_of(self._raft.term)
        if raft.is_superseded or timeline == self._initial_timeline or site != raft.membership.active_site:
            return False
        remote = [status for peer, status in self._statuses.items() if raft.membership.site_of(peer) != site]
        return all(timeline_of(status.term) != timeline for status in remote)


def _describe(promotion: Promotion) -> str:
    if (time_ms := promotion.time_ms) is None:
        return f"site {promotion.site!r}"
    return f"site {promotion.site!r} (at {datetime.fromtimestamp(time_ms / 1000, UTC).isoformat()})"
