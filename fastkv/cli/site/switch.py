"""`fastkv site switch`: a change of the voters, which loses nothing."""

from fastkv.cli.node_identity import send_admin
from fastkv.cli.polling import polls
from fastkv.cli.site.status import find_status
from fastkv.cli.site.survey import Cluster, Report, newest, sites_of
from fastkv.errors import ChangeRefused, NotDone, OutcomeUnknown, Unavailable
from fastkv.model.sites import PASSIVE

MAX_LAG_S = 1.0
"""Writes pause until the site has caught up."""


def check_switch(cluster: Cluster, site: str) -> Cluster:
    """Return the nodes that answer. Raises FastKVError if the site cannot take over."""
    cluster.only(site)
    found = find_status(cluster)
    if isinstance(found.error, ChangeRefused):
        raise found.error
    target = sites_of(found.view)[site]
    if not found.is_confirmed and target["state"] != "switching":
        raise Unavailable("there is no leader; if its site is lost, see `fastkv site promote`")
    if target["state"] in (PASSIVE, "superseded"):
        if not target["reachable"]:
            raise ChangeRefused(f"site {site!r} is unreachable from {found.view.node_id}; nothing was changed")
        if target["lag_s"] is None or target["lag_s"] > MAX_LAG_S:
            lag = "has not caught up" if target["lag_s"] is None else f"lags by {target['lag_s']:.1f} s"
            raise ChangeRefused(f"site {site!r} {lag}; nothing was changed")
    return cluster.answering()


def switch(cluster: Cluster, site: str, wait_s: float, report: Report) -> str:
    """Make a site active, and return its leader."""
    refusal: Exception | None = None
    for _ in polls(wait_s):
        nodes = cluster.ask()
        if (leader := cluster.confirm_leader(nodes, site)) is not None:
            report(f"{cluster.label}site {site} is active, and {leader} is the leader")
            return leader
        if not nodes or sites_of(view := newest(nodes))[site]["state"] != PASSIVE:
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
        raise ChangeRefused(str(refusal))
    raise OutcomeUnknown(f"timed out waiting for a leader in site {site!r}; repeat the command")
