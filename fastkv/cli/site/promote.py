"""`fastkv site promote`: a new epoch in each shard, which starts from the site's most advanced log."""

import time
from datetime import UTC, datetime
from typing import Any, NamedTuple

from fastkv.cli.node_identity import Identity, send_admin
from fastkv.cli.site.survey import Cluster, Report, find_leader, most_advanced, polls, site_of, sites_of
from fastkv.errors import ChangeRefused, FastKVError, NotDone, OutcomeUnknown

SILENCE_S = 3.0
"""How long to wait for the nodes to notice that the active site is silent."""
REPEAT_S = 1.5
"""How long an election may take before another is started."""


class Promotion(NamedTuple):
    """What a promotion would do in one cluster."""

    cluster: Cluster
    """The site's nodes that answer."""
    source: Identity | None
    """The node with the most advanced log; None if the site is already active."""

    @property
    def lost_from(self) -> str | None:
        """The time from which acknowledged writes may be lost, in ISO 8601; None if that is unknown."""
        time_ms = site_of(self.source)["current_at_ms"] if self.source else None
        if time_ms is None:
            return None
        return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds")

    def describe(self) -> str:
        """Return a sentence for the operator."""
        if self.source is None:
            return f"{self.cluster.label}the site is already active"
        revision = self.source.status["health"]["revision"]
        moment = f"from {self.lost_from} on" if self.lost_from else "at an unknown time"
        return (
            f"{self.cluster.label}{self.source.node_id} has the most advanced log, with revision {revision}. "
            f"Writes that were acknowledged {moment} may be lost"
        )

    def to_json(self) -> dict[str, Any]:
        """Return the same as JSON values."""
        source = self.source
        found = {} if source is None else {"node": source.node_id, "revision": source.status["health"]["revision"]}
        return {"cluster": self.cluster.name, "promoted": source is not None, "lost_from": self.lost_from, **found}


def plan_promotion(cluster: Cluster, site: str) -> Promotion:
    """Choose the log to continue. Raises ChangeRefused while the active site is reachable, or without a majority."""
    own = cluster.only(site)
    answering = own.answering(own.require_answers())
    obstacle = ""
    for _ in polls(SILENCE_S):
        nodes = answering.require_answers()
        if any(_is_active(node, site) for node in nodes):
            return Promotion(answering, None)
        voters = [node for node in nodes if site_of(node)["is_voter"]]
        if 2 * len(voters) <= len(own.members) - (len(nodes) - len(voters)):
            raise ChangeRefused(
                f"{cluster.label}site {site!r} lacks a majority: only {', '.join(node.node_id for node in nodes)} "
                "answered. Start its other nodes, or pass one node's data directory to `fastkv snapshot restore`"
            )
        obstacle = next(filter(None, (site_of(node)["obstacle"] for node in nodes)), "")
        if not obstacle:
            return Promotion(answering, most_advanced(voters))
    raise ChangeRefused(
        f"{cluster.label}{obstacle}. Use `fastkv site switch {site}`, or stop what is left of the active site first"
    )


def _is_active(node: Identity, site: str) -> bool:
    return sites_of(node)[site]["state"] == "active" and not site_of(node)["is_superseded"]


def promote(plans: list[Promotion], site: str, wait_s: float, report: Report) -> dict[str, str]:
    """Promote the site in all clusters at the same time, and return their leaders."""
    leaders: dict[str, str] = {}
    started_at: dict[str, float] = {}
    refusal: FastKVError | None = None
    for _ in polls(wait_s):
        for cluster in [plan.cluster for plan in plans if plan.cluster.name not in leaders]:
            nodes = cluster.ask()
            voters = [node for node in nodes if site_of(node)["is_voter"]]
            is_due = cluster.name not in started_at or time.monotonic() - started_at[cluster.name] >= REPEAT_S
            if (leader := find_leader(nodes, site)) is not None:
                leaders[cluster.name] = leader.node_id
                report(f"{cluster.label}site {site} is active, and {leader.node_id} is the leader")
            elif voters and is_due and not any(site_of(node)["obstacle"] for node in nodes):
                try:
                    send_admin(most_advanced(voters), {"do": "site_promote", "site": site}, cluster.timeout_s)
                    started_at[cluster.name] = time.monotonic()
                except OutcomeUnknown:
                    started_at[cluster.name] = time.monotonic()
                except (ChangeRefused, NotDone) as error:
                    refusal = error
        if len(leaders) == len(plans):
            return leaders
    if not started_at:
        raise ChangeRefused(f"site {site!r} has no leader, and was not promoted: {refusal or 'another site leads'}")
    raise OutcomeUnknown(f"timed out waiting for a leader in site {site!r}; see `fastkv site status`, and repeat this")
