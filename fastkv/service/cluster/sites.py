"""The requests about sites that one node executes without a leader. `site_switch` is a change of the membership."""

from collections.abc import Callable
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.frontend.denials import admin_denied
from fastkv.model.sites import timeline_of
from fastkv.node import NodeState
from fastkv.node.cluster.admin import AdminCallback
from fastkv.node.cluster.sites import Sites
from fastkv.node.peers import Peers
from fastkv.raft import ChangeRefused
from fastkv.rdb.lost_keys import Divergence
from fastkv.service.access.principal import Caller
from fastkv.wire.members import SiteNode

LOCAL_ACTIONS = ("site_promote", "site_rejoin")


class SiteService:
    """There is no leader to confirm the permissions, so those that this node has applied count."""

    def __init__(
        self, node: NodeState, sites: Sites, peers: Peers, wake: Callable[[], object], on_rejoin: Callable[[], None]
    ) -> None:
        self._node, self._sites, self._peers, self._wake = node, sites, peers, wake
        self._on_rejoin = on_rejoin

    @property
    def remote_peers(self) -> set[str]:
        """The members in other sites."""
        return self._sites.remote_peers

    def describe_node(self) -> SiteNode:
        """Describe this node."""
        return self._sites.describe_node()

    def find_divergence(self, cluster: str) -> Divergence | None:
        """Return where this node's history parts from the promoted site's; None unless it has diverged."""
        shared, status = self._sites.lost_after_revision, self._node.status()
        leader = status.peers.get(status.leader)
        if shared is None or leader is None or leader.site is None:
            return None
        own, theirs = set(status.membership.promotions), set(leader.site.promotions)
        # Until its own next promotion, this node has the log from which the promoted site continues.
        first = min(theirs - own, key=lambda each: each.timeline)
        known = min(status.revision, first.start, *(each.revision for each in own - theirs))
        founding = self._peers.introduce("").founding
        return Divergence(
            cluster, f"{founding:016x}" if founding else "", timeline_of(status.term), shared, known, first.start,
            has_gap=known < first.revision,
        )  # fmt: skip

    def execute(self, caller: Caller, request: dict[str, Any], deliver: AdminCallback) -> None:
        """Begin a promotion or a rejoin. The caller finds the outcome in the nodes' statuses."""
        if not caller.has_permission("members"):
            deliver(Status.PERMISSION_DENIED, {"error": admin_denied(caller, "members").decode()})
            return
        try:
            if request["do"] == "site_promote":
                self._promote(request)
            else:
                self._rejoin(request.get("last_index"))
        except ChangeRefused as refused:
            deliver(Status.CHANGE_REFUSED, {"error": str(refused)})
        else:
            deliver(Status.OK, {})
        self._wake()

    def _promote(self, request: dict[str, Any]) -> None:
        """Campaign for a new timeline. The log's end shows that the caller has seen what is kept and what is lost."""
        own, site = self.describe_node(), str(request.get("site"))
        if "term" in request:
            self._sites.renew(site, request["term"])
            return
        if (request.get("last_term"), request.get("last_index")) != (own["last_term"], own["last_index"]):
            raise ChangeRefused(
                'the promotion is not confirmed for this log: "last_term" and "last_index" must be those in the '
                "node's current status. Run `fastkv site promote` again"
            )
        self._sites.promote(site)

    def _rejoin(self, last_index: object) -> None:
        """Empty this node. `last_index` shows that the caller has seen the log that is lost."""
        own = self.describe_node()
        if own["lost_after_revision"] is None:
            raise ChangeRefused("this node has not diverged from a promoted site, so it keeps its data")
        if own["conflict"] and own["promoted_at_ms"] is not None:       # older timelines cannot record a choice
            raise ChangeRefused(own["conflict"])
        if last_index != own["last_index"]:
            raise ChangeRefused(f'"last_index" must be that of the log to discard, {own["last_index"]}')
        try:
            self._on_rejoin()
        except OSError as error:
            raise ChangeRefused(f"cannot write to the data directory: {error}") from None
