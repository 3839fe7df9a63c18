"""`fastkv site switch`: a change of the voters in each shard, which loses nothing."""

from fastkv.cli.node_identity import send_admin
from fastkv.cli.site.survey import Cluster, Report, find_leader, newest, polls, sites_of
from fastkv.errors import ChangeRefused, NotDone, OutcomeUnknown, Unavailable

MAX_LAG_S = 1.0
"""Writes pause until the site has caught up."""


def switch(clusters: list[Cluster], site: str, wait_s: float, report: Report) -> dict[str, str]:
    """Make a site active in all clusters, and return their leaders. Nothing is changed unless all are ready."""
    ready = [_check(cluster, site) for cluster in clusters]
    leaders = {}
    for cluster in ready:
        leaders[cluster.name] = _switch(cluster, site, wait_s)
        report(f"{cluster.label}site {site} is active, and {leaders[cluster.name]} is the leader")
    return leaders


def _check(cluster: Cluster, site: str) -> Cluster:
    """Return the nodes that answer. Raises FastKVError if the site cannot take over."""
    cluster.only(site)
    nodes = cluster.require_answers()
    view = newest(nodes)
    target = sites_of(view)[site]
    if target["state"] in ("standby", "superseded"):
        if not view.status["leader"]:
            raise Unavailable(f"{cluster.label}there is no leader; if its site is lost, see `fastkv site promote`")
        if not target["reachable"]:
            raise ChangeRefused(f"{cluster.label}site {site!r} is unreachable from {view.node_id}; nothing was changed")
        if target["lag_s"] is None or target["lag_s"] > MAX_LAG_S:
            lag = "has not caught up" if target["lag_s"] is None else f"lags by {target['lag_s']:.1f} s"
            raise ChangeRefused(f"{cluster.label}site {site!r} {lag}; nothing was changed")
    return cluster.answering(nodes)


def _switch(cluster: Cluster, site: str, wait_s: float) -> str:
    refusal: Exception | None = None
    for _ in polls(wait_s):
        nodes = cluster.ask()
        if (leader := find_leader(nodes, site)) is not None:
            return leader.node_id
        if not nodes or sites_of(view := newest(nodes))[site]["state"] != "standby":
            refusal = None
            continue
        try:
            send_admin(view, {"do": "site_switch", "site": site}, cluster.timeout_s)
            refusal = None
        except (ChangeRefused, NotDone) as error:
            refusal = error
        except OutcomeUnknown:
            refusal = None      # the next poll shows it
    if refusal is not None:
        raise ChangeRefused(f"{cluster.label}{refusal}")
    raise OutcomeUnknown(f"{cluster.label}timed out waiting for a leader in site {site!r}; repeat the command")
