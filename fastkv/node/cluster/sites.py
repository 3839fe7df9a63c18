"""One node's view of the sites: how far each lags, and whether its own may be promoted (docs/architecture/sites.md)."""

from contextlib import suppress

from fastkv.kv.state_machine import StateMachine
from fastkv.model.sites import PASSIVE
from fastkv.node.clocks.cluster_time import ClusterTime
from fastkv.node.clocks.ticks import Ticks
from fastkv.node.cluster.gossip import Gossip
from fastkv.node.cluster.other_promotions import OtherPromotions
from fastkv.node.interfaces import NodeParameters, SiteReport
from fastkv.node.replication.persistence import Persistence
from fastkv.node.requests.staleness import UNKNOWN_AGE_MS, StalenessTracker
from fastkv.raft import LEADER, LEARNER, ChangeRefused, ProposalRefused, Raft
from fastkv.wire.members import SiteNode, SiteStatus

TIME_INTERVAL_MS = 1000
"""How often the leader logs the time between writes, so that a site knows the age of its log after a restart."""


class Sites:
    """In a cluster without sites, it reports nothing and logs nothing."""

    def __init__(
        self,
        parameters: NodeParameters,
        raft: Raft,
        machine: StateMachine,
        *,
        gossip: Gossip,
        staleness: StalenessTracker,
        persistence: Persistence,
        time: ClusterTime,
        ticks: Ticks,
    ) -> None:
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._gossip = gossip
        self._staleness = staleness
        self._persistence = persistence
        self._time = time
        self._ticks = ticks
        self._others = OtherPromotions(raft, gossip, time, ticks, parameters.tick_ms)
        self._timed_index = 0
        """The last time entry that `log_time` has proposed."""
        self._timed_tick = 0

    @property
    def own(self) -> str:
        """This node's site."""
        return self._raft.membership.site_of(self._raft.node_id)

    @property
    def is_superseded(self) -> bool:
        """See `Raft.is_superseded`."""
        return self._raft.is_superseded

    @property
    def remote_peers(self) -> set[str]:
        """The members in other sites."""
        raft = self._raft
        return {peer for peer in raft.peers if raft.membership.is_remote(raft.node_id, peer)}

    def report(self) -> SiteReport | None:
        """Return the part of this node's status that is about sites."""
        raft = self._raft
        if not raft.membership.has_sites:
            return None
        age_ms = self._staleness.age_ms()
        return SiteReport(None if age_ms == UNKNOWN_AGE_MS else age_ms, raft.is_superseded, raft.membership.promotions)

    def log_time(self) -> None:
        """Propose a time entry if one is due. Call it at each maintenance."""
        raft, machine, now = self._raft, self._machine, self._ticks.now
        state = raft.leader_state
        if state is None or len(state.prompt_peers) == len(raft.peers) or raft.log.last_index == self._timed_index:
            return
        is_due = (now - self._timed_tick) * self._parameters.tick_ms >= TIME_INTERVAL_MS
        if is_due and self._time.can_propose and not machine.is_pinned and not machine.checkpointer.over_limit:
            with suppress(ProposalRefused):     # the next call retries
                self._time.propose_time()
                self._timed_index, self._timed_tick = raft.log.last_index, now

    # -- lag -----------------------------------------------------------------------------------------------------------

    def describe(self) -> list[SiteStatus]:
        """Describe each site; none if the cluster has no sites."""
        membership = self._raft.membership
        return [self._describe_site(site) for site in membership.sites] if membership.has_sites else []

    def _describe_site(self, site: str) -> SiteStatus:
        raft, membership, now = self._raft, self._raft.membership, self._ticks.now
        members = membership.members_in(site)
        reports = [report for member in members if (report := self._report_of(member)) is not None]
        ages_ms = [each.age_ms for each in reports if each.age_ms is not None and not each.is_superseded]
        status: SiteStatus = {
            "name": site,
            "state": PASSIVE,
            "members": list(members),
            "reachable": [each for each in members if each == raft.node_id or self._gossip.status_of(each, now)],
            "lag_s": min(ages_ms) / 1000 if ages_ms else None,
        }
        is_switching = any(membership.site_of(voter) != membership.active_site for voter in membership.outgoing)
        if reports and all(each.is_superseded for each in reports):
            status["state"] = "superseded"
        elif is_switching and any(map(membership.votes, members)):
            status["state"], status["lag_s"] = "switching", 0.0
        elif site == self._active_site:
            status["state"], status["lag_s"] = "active", 0.0
        return status

    @property
    def _active_site(self) -> str:
        """The site of the voters. A superseded node knows only the previous one, unless it has a leader."""
        raft = self._raft
        if raft.is_superseded:
            return raft.membership.site_of(raft.leader) if raft.leader else ""
        return raft.membership.active_site

    def _report_of(self, member: str) -> SiteReport | None:
        """Return a member's last report. Its age includes the time for which the next one is overdue."""
        if member == self._raft.node_id:
            return self.report()
        status = self._gossip.last_statuses().get(member)
        if status is None or status.site is None or status.site.age_ms is None:
            return None if status is None else status.site
        overdue_ticks = max(0, self._ticks.now - status.received_tick - self._parameters.status_ticks)
        return status.site._replace(age_ms=status.site.age_ms + round(overdue_ticks * self._parameters.tick_ms))

    # -- promotion -----------------------------------------------------------------------------------------------------

    def describe_node(self) -> SiteNode:
        """Describe this node."""
        raft, promotions = self._raft, self._raft.membership.promotions
        return {
            "name": self.own,
            "is_voter": raft.node_id in raft.membership.voters_in(self.own),
            "last_term": raft.log.last_term,
            "last_index": raft.log.last_index,
            "current_at_ms": self._current_at_ms(),
            "obstacle": self._find_obstacle(),
            "is_superseded": raft.is_superseded,
            "lost_after_revision": self.lost_after_revision,
            "promoted_at_ms": promotions[-1].time_ms if promotions else None,
            "conflict": self._others.describe_conflict(),
            "doubt": self._others.describe_doubt() if self.own == self._active_site else "",
        }

    def _current_at_ms(self) -> int | None:
        logged_ms, age_ms = self._machine.table.leases.time_ms, self._staleness.age_ms()
        known_ms = logged_ms if age_ms == UNKNOWN_AGE_MS else max(logged_ms, self._time.now_ms - age_ms)
        return known_ms + self._time.offset_ms if known_ms else None

    def _find_obstacle(self) -> str:
        now = self._ticks.now
        if self._raft.is_superseded and self._others.describe_conflict():
            return ""       # the operator may choose this side
        if self._raft.hears_leader:
            return f"the leader {self._raft.leader} is reachable from {self._raft.node_id}"
        if now < self._parameters.status_expiry_ticks:
            return f"{self._raft.node_id} has only just started"
        for peer in sorted(self.remote_peers):
            status = self._gossip.status_of(peer, now)
            if status is not None and status.role != LEARNER and not (status.site and status.site.is_superseded):
                return f"the voter {peer} is reachable from {self._raft.node_id}"
        return ""

    def promote(self, site: str) -> None:
        """Start the election for a new timeline. Raises ChangeRefused."""
        self._require_site(site)
        if obstacle := self._find_obstacle():
            raise ChangeRefused(obstacle)
        raft = self._raft
        if raft.applied_index < raft.commit_index:      # the promotion records the revision that both sites share
            raise ChangeRefused(
                f"{raft.node_id} has applied only {raft.applied_index:,} of {raft.commit_index:,} entries; retry"
            )
        self._campaign()

    def renew(self, site: str, term: object) -> None:
        """Start a new timeline in the active site, so that it outranks all earlier promotions. Raises ChangeRefused.

        This node must be the leader in `term`, so a request takes effect only once.
        """
        self._require_site(site)
        if self._raft.role != LEADER or self._raft.term != term:
            raise ChangeRefused(f"{self._raft.node_id} is not the leader in term {term}")
        self._campaign()

    def _require_site(self, site: str) -> None:
        if site != self.own:
            raise ChangeRefused(f"{self._raft.node_id} is in site {self.own!r}, not {site!r}")

    def _campaign(self) -> None:
        self._raft.promote_site(self._others.plan_promotion(self._machine.revision, self._machine.revision_clock))

    @property
    def lost_after_revision(self) -> int | None:
        """The revision after which this node may have changes that the promoted site lacks.

        None unless the leader has shown that this node cannot follow it, and this node has applied its whole log.
        """
        raft = self._raft
        leader = self._gossip.last_statuses().get(raft.leader)
        if not (raft.is_superseded and raft.has_diverged) or raft.applied_index < raft.log.last_index:
            return None
        if not self._persistence.is_idle:       # an emptied node keeps only the term that is on its disk
            return None
        if leader is None or leader.site is None or leader.term != raft.term:
            return None
        unshared = set(leader.site.promotions) ^ set(raft.membership.promotions)
        return min((promotion.revision for promotion in unshared), default=0)

    def problems(self) -> list[str]:
        """Describe what an operator should look at."""
        raft, configured = self._raft, self._parameters.site
        found = []
        if conflict := self._others.describe_conflict():
            found.append(conflict)
        elif raft.is_superseded and raft.log.last_index and not raft.verified_index:
            found.append("a site has been promoted without this node, which serves nothing until it has rejoined")
        elif higher := self._others.describe_higher_revisions():
            found.append(f"{higher}: run `fastkv site promote {raft.membership.active_site}` to skip past them")
        if raft.is_out_of_terms:
            found.append(f"no term is left for an election: run `fastkv site promote {raft.membership.active_site}`")
        if configured and configured != self.own and raft.membership.get(raft.node_id) is not None:
            found.append(f"this node is configured for site {configured!r}, but is a member of site {self.own!r}")
        return found
