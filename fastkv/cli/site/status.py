"""`fastkv site status`: each cluster's sites, and whether a quorum confirms them."""

from typing import Any, NamedTuple

from fastkv.cli.node_identity import Identity
from fastkv.cli.node_status import connect_timeout
from fastkv.cli.polling import polls
from fastkv.cli.site.survey import Cluster, has_leader, names_of, newest, site_of, sites_of, timeline_of_node
from fastkv.errors import ChangeRefused, FastKVError, Unavailable


class ClusterStatus(NamedTuple):
    """What the nodes of one cluster report."""

    cluster: Cluster
    nodes: list[Identity]
    view: Identity
    """The node that knows most."""
    is_confirmed: bool

    @property
    def superseded(self) -> list[Identity]:
        """The nodes that serve nothing, because they lack the log of a promoted site."""
        return [node for node in self.nodes if site_of(node)["is_superseded"]]

    @property
    def error(self) -> FastKVError | None:
        """Why the view is not the whole truth."""
        if split := self.cluster.describe_strangers() or find_conflict(self.nodes) or _describe_rival(self.nodes):
            return ChangeRefused(split)
        if not self.is_confirmed:
            return Unavailable(f"no quorum confirms a leader; the view of {self.view.node_id} may be outdated")
        return None

    @property
    def warnings(self) -> list[str]:
        """What the operator should know or do, besides the error."""
        conflict = find_conflict(self.nodes)
        superseded = [] if conflict else self.superseded
        found = []
        for site in sorted({site_of(node)["name"] for node in superseded}):
            names = names_of(node for node in superseded if site_of(node)["name"] == site)
            advice = f"`fastkv site rejoin {site}` saves their writes, and lets them follow it"
            if not self.is_confirmed:
                advice = f"Restore the link to it or, if it is lost, run `fastkv site promote {site}`"
            found.append(f"{names} serve nothing, because another site was promoted. {advice}")
        if self.is_confirmed and self.error is None:
            found += filter(None, [site_of(self.view).get("doubt")])
        others = [node for node in self.nodes if node not in self.superseded and not site_of(node).get("conflict")]
        problems = {text: node.node_id for node in reversed(others) for text in node.status["health"]["problems"]}
        return [*found, *(f"{node_id}: {text}" for text, node_id in problems.items())]

    def to_json(self) -> dict[str, Any]:
        """Return the status as JSON values."""
        return {
            "cluster": self.cluster.name,
            "node": self.view.node_id,
            "leader": self.view.status["health"]["leader"] if self.is_confirmed else None,
            "confirmed": self.is_confirmed,
            "sites": list(sites_of(self.view).values()),
            "superseded": [node.node_id for node in self.superseded],
        }


def find_status(cluster: Cluster) -> ClusterStatus:
    """Ask the members, and wait briefly for an election. Raises FastKVError if none answers."""
    answering = cluster.answering()
    for _ in polls(connect_timeout(cluster.timeout_s)):
        nodes = answering.require_answers()
        if view := cluster.confirm(nodes):
            return ClusterStatus(cluster, nodes, view, is_confirmed=True)
    return ClusterStatus(cluster, nodes, newest(nodes), is_confirmed=False)


def find_conflict(nodes: list[Identity]) -> str:
    """Return the advice of any node that cannot tell which of two promotions was last; empty if there is none."""
    return next(filter(None, (site_of(node).get("conflict") for node in nodes)), "")


def _describe_rival(nodes: list[Identity]) -> str:
    """Describe a leader that has not learned of a promotion of which other nodes know; empty if there is none."""
    for node in nodes:
        if node.status["is_leader"] and has_leader(node) and timeline_of_node(node) < max(map(timeline_of_node, nodes)):
            return (
                f"site {site_of(node)['name']!r} still takes writes, and does not know that another site was promoted. "
                "Stop its clients, and restore the link; `fastkv site status` then shows how to save its writes"
            )
    return ""
