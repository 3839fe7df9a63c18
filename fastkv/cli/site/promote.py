"""`fastkv site promote`: a new timeline, which starts from the site's most advanced log."""

import time
from datetime import UTC, datetime
from typing import Any

from fastkv.cli.node_identity import Identity, send_admin
from fastkv.cli.polling import polls
from fastkv.cli.site.survey import (
    Cluster,
    Report,
    has_leader,
    log_end,
    most_advanced,
    names_of,
    site_of,
    sites_of,
    term_of,
    timeline_of_node,
)
from fastkv.errors import ChangeRefused, FastKVError, NotDone, OutcomeUnknown, Unavailable

SILENCE_S = 3.0
"""How long to wait for the nodes to notice that the active site is silent."""
REPEAT_S = 1.5
"""How long an election may take before another is started."""


class Promotion:
    """The promotion of a site in one cluster. It does only what `describe` has announced."""

    def __init__(self, cluster: Cluster, site: str, source: Identity | None, doubt: str = "") -> None:
        self._cluster, self._site = cluster.only(site).answering(), site
        self._known_timeline = max(timeline_of_node(node) for node in cluster.first_answers())
        self._doubt = doubt
        """Why the site needs a new timeline, although it is active. `source` is then its leader."""
        self.source = source
        """The node with the most advanced log; None if a quorum has confirmed that the site is active."""
        self._started_at: float | None = None
        self._refusal: FastKVError | None = None

    @property
    def lost_from(self) -> str | None:
        """The time from which acknowledged writes may be lost, in ISO 8601; None if that is unknown."""
        time_ms = site_of(self.source)["current_at_ms"] if self.source and not self._doubt else None
        if time_ms is None:
            return None
        return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds")

    def describe(self) -> str:
        """Return a sentence for the operator."""
        if self.source is None:
            return f"{self._cluster.label}the site is already active"
        if self._doubt:
            return (
                f"{self._cluster.label}the site has a leader, but {self._doubt}. Promoting it again loses none of its "
                "writes, ends its watches, and makes it win over the other sites' promotions"
            )
        revision = self.source.status["health"]["revision"]
        moment = f"from {self.lost_from} on" if self.lost_from else "at an unknown time"
        return (
            f"{self._cluster.label}{self.source.node_id} has the most advanced log, with revision {revision}. "
            f"Writes that were acknowledged {moment} may be lost"
        )

    def to_json(self) -> dict[str, Any]:
        """Return the same as JSON values."""
        source = self.source
        found = {} if source is None else {"node": source.node_id, "revision": source.status["health"]["revision"]}
        return {"cluster": self._cluster.name, "promoted": source is not None, "lost_from": self.lost_from, **found}

    def start(self) -> Promotion:
        """Let the source campaign. It refuses if its state has changed since the plan was made."""
        if self.source is not None:
            term, index = log_end(self.source)
            seen = {"term": term_of(self.source)} if self._doubt else {"last_term": term, "last_index": index}
            try:
                send_admin(self.source, {"do": "site_promote", "site": self._site, **seen}, self._cluster.timeout_s)
                self._started_at = time.monotonic()
            except OutcomeUnknown:
                self._started_at = time.monotonic()
            except (ChangeRefused, NotDone) as error:
                self._refusal = error
        return self

    def wait(self, wait_s: float, report: Report) -> str:
        """Repeat the campaign until a quorum confirms a leader, and return that leader."""
        cluster, site = self._cluster, self._site
        for _ in polls(wait_s):
            nodes = cluster.ask()
            timeline = max(map(timeline_of_node, nodes), default=0)
            is_renewed = not self._doubt or self.source is None or timeline > timeline_of_node(self.source)
            if is_renewed and (leader := cluster.confirm_leader(nodes, site)) is not None:
                if timeline < self._known_timeline:
                    raise ChangeRefused(
                        f"site {site!r} has a leader, but another site's promotion counts as later, and wins when they "
                        "meet. Check the clocks of both sites, and repeat the command"
                    )
                report(f"{cluster.label}site {site} is active, and {leader} is the leader")
                return leader
            if self._started_at is None or time.monotonic() - self._started_at >= REPEAT_S:
                self._repeat(nodes)
        if self._started_at is None:
            cause = self._refusal or "it has lost its leader; repeat the command"
            raise ChangeRefused(f"site {site!r} was not promoted: {cause}")
        raise OutcomeUnknown(
            f"timed out waiting for a leader in site {site!r}; see `fastkv site status`, and repeat the command"
        )

    def _repeat(self, nodes: list[Identity]) -> None:
        if self._doubt and self._started_at is not None and nodes and not any(map(has_leader, nodes)):
            self.source, self._doubt = most_advanced(nodes), ""     # the leader has stepped down, and has not won
        if not self._doubt and (obstacle := _find_obstacle(nodes)):
            self._refusal = ChangeRefused(obstacle)
        else:
            self.start()


def plan_promotion(cluster: Cluster, site: str, wait_s: float) -> Promotion:
    """Choose the log to continue. Raises FastKVError while the active site is reachable, or without a majority."""
    own = cluster.only(site)
    answering, silent_at = own.answering(), time.monotonic() + SILENCE_S
    for _ in polls(max(wait_s, SILENCE_S)):
        nodes = answering.require_answers()
        leader_id = cluster.confirm_leader(nodes, site)
        if leader := next((node for node in nodes if node.node_id == leader_id and node.status["is_leader"]), None):
            doubt = site_of(leader).get("doubt", "")
            return Promotion(cluster, site, leader if doubt else None, doubt)
        voters = [node for node in nodes if site_of(node)["is_voter"]]
        if 2 * len(voters) <= len(own.members) - (len(nodes) - len(voters)):
            raise ChangeRefused(
                f"site {site!r} lacks a majority: only {names_of(nodes)} answered. Start its other nodes, or pass one "
                "node's data directory to `fastkv snapshot restore`"
            )
        source = most_advanced(voters)
        if sites_of(source)[site]["state"] == "active" and not site_of(source)["is_superseded"]:
            continue        # an ordinary election decides, which loses nothing
        if not (obstacle := _find_obstacle(nodes)):
            return Promotion(cluster, site, source)
        if time.monotonic() > silent_at:
            raise ChangeRefused(
                f"{obstacle}. Use `fastkv site switch {site}`, or stop what is left of the active site first"
            )
    raise Unavailable(f"site {site!r} was not promoted, and has no leader; see `fastkv inspect status` of its nodes")


def _find_obstacle(nodes: list[Identity]) -> str:
    return next(filter(None, (site_of(node)["obstacle"] for node in nodes)), "")
