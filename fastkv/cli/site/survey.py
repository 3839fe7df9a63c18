"""Finds the nodes of a cluster or of all its shards, and asks each for its own status. This needs no leader.

Any status may be outdated. Only what `Cluster.confirm` returns is known to be true now.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import click
from click.globals import push_context

from fastkv.cli.node_identity import Identity, identify, is_current, require_related
from fastkv.client.addresses import Address, parse_endpoints
from fastkv.client.advertised import Location
from fastkv.errors import ChangeRefused, FastKVError, Unauthenticated, Unavailable
from fastkv.model.shard_map import Shard
from fastkv.model.sites import DEFAULT_SITE, timeline_of
from fastkv.wire.members import SiteNode, SiteStatus

IF_EXITED = "A node that was removed, or belongs to a second cluster, exits; its log says how to save its data"


class Member(NamedTuple):
    """A node, with the addresses at which the command may reach it."""

    node_id: str
    site: str
    addresses: list[Address]


class Cluster(NamedTuple):
    """A cluster, or one shard."""

    name: str
    members: list[Member]
    is_shard: bool
    timeout_s: float
    answers: Sequence[Identity | Exception] = ()
    """The members' first answers."""
    strangers: Sequence[Identity] = ()
    """The nodes of a separate cluster with the same name that have answered in place of members."""

    @property
    def label(self) -> str:
        """How a message about this cluster begins."""
        return f"shard {self.name}: " if self.is_shard else ""

    def only(self, site: str) -> Cluster:
        """Return a site's part of the cluster. Raises FastKVError if it has none."""
        self.first_answers()        # without them, the members may be outdated
        members = [member for member in self.members if member.site == site]
        if not members:
            names = ", ".join(sorted({member.site for member in self.members}))
            raise ChangeRefused(f"site {site!r} not found; the sites are {names}")
        return self._replace(members=members)

    def first_answers(self) -> list[Identity]:
        """Return the members that answered when the command began. Raises FastKVError if there is none."""
        if denial := next((each for each in self.answers if isinstance(each, Unauthenticated)), None):
            raise denial
        names = [member.node_id for member in self.members]
        nodes = [each for each in self.answers if isinstance(each, Identity) and each.node_id in names and each.members]
        if not nodes:
            if any(node.node_id in names for node in self.strangers):
                raise ChangeRefused(self.describe_strangers())
            raise Unavailable(f"no answer from {', '.join(names)}. {IF_EXITED}")
        if "site" not in newest(nodes).status:
            raise ChangeRefused("the cluster has no sites; add one with `fastkv member add … --site NAME`")
        return _with_sites(nodes)

    def describe_strangers(self) -> str:
        """Return what to do about the strangers; empty if there are none."""
        if not self.strangers:
            return ""
        return (
            f"{names_of(self.strangers)} belong to a separate cluster with the same name, as after a start with empty "
            "disks. Give the clients and --endpoints only one of the two. Once they meet, the nodes that stop keep "
            "their data, and their log says how to save it"
        )

    def answering(self) -> Cluster:
        """Return the part that has answered, so that no later poll waits for a node that is down."""
        members = [Member(node.node_id, site_of(node)["name"], [node.address]) for node in self.first_answers()]
        return self._replace(members=members)

    def ask(self) -> list[Identity]:
        """Return the members that answer now, as part of a cluster with sites."""
        return _with_sites(_ask(self))

    def require_answers(self) -> list[Identity]:
        """Do what `ask` does, but raise Unavailable if no member answers."""
        if not (nodes := self.ask()):
            raise Unavailable(f"no answer from {', '.join(member.node_id for member in self.members)}")
        return nodes

    def confirm(self, nodes: Sequence[Identity]) -> Identity | None:
        """Return a status that a quorum of the nodes' latest timeline has just confirmed, or None."""
        latest = max(map(timeline_of_node, nodes), default=0)
        led = [node for node in nodes if timeline_of_node(node) == latest and has_leader(node)]
        if not led or not is_current(node := newest(led), self.timeout_s):
            return None
        again = self._replace(members=[Member(node.node_id, "", [node.address])]).ask()
        return next((each for each in again if has_leader(each) and term_of(each) == term_of(node)), None)

    def confirm_leader(self, nodes: Sequence[Identity], site: str) -> str | None:
        """Return the leader if a quorum confirms that it is in this site, that the site alone votes, and it serves."""
        if any(_is_led_by(node, site) for node in nodes) and (view := self.confirm(nodes)) and _is_led_by(view, site):
            return str(view.status["leader"]["id"])
        return None


def _ask(cluster: Cluster) -> list[Identity | Exception]:
    """Return the answers and refusals of the members, trying one address of each at a time."""
    found: dict[str, Identity | Exception] = {}
    for attempt in range(max((len(member.addresses) for member in cluster.members), default=0)):
        left = [each for each in cluster.members if each.node_id not in found and attempt < len(each.addresses)]
        answers = identify([each.addresses[attempt] for each in left], cluster.timeout_s, cluster=cluster.name)
        for member, answer in zip(left, answers, strict=True):
            is_member = isinstance(answer, Identity) and answer.node_id == member.node_id
            if is_member or isinstance(answer, Unauthenticated):
                found[member.node_id] = answer
    return list(found.values())


def _with_sites(answers: Iterable[Identity | Exception]) -> list[Identity]:
    return [each for each in answers if isinstance(each, Identity) and "site" in each.status]


def find_clusters(endpoints: str, timeout_s: float) -> dict[str, Cluster]:
    """Return the cluster at the endpoints and the other shards by name, with their first answers. Raises FastKVError.

    The endpoints may have missed a new member or shard, so those that any shard's newest node knows are asked too.
    """
    answered = [node for node in require_related(endpoints, timeout_s) if node.members]
    if not answered:
        errors = identify(parse_endpoints(endpoints), timeout_s)
        refusal = next((error for error in errors if isinstance(error, FastKVError)), None)
        raise refusal or Unavailable(f"no member of a cluster answers at {endpoints}. {IF_EXITED}")
    source = newest(answered)
    known = {(node.cluster, node.node_id): [node.address] for node in answered}
    addresses = [raft for rows in _listed(source).values() for _, _, raft, _ in rows]
    location = Location.of(parse_endpoints(endpoints), addresses)

    def listed_by(node: Identity) -> dict[str, Cluster]:
        clusters = {}
        for name, rows in _listed(node).items():
            members = [
                Member(node_id, site, known.get((name, node_id)) or location.addresses(raft, advertised))
                for node_id, site, raft, advertised in rows
            ]
            clusters[name] = Cluster(name, members, "shards" in source.status, timeout_s)
        return clusters

    def survey(cluster: Cluster) -> tuple[Cluster, dict[str, Cluster]]:
        answers = _ask(cluster)
        if not (nodes := [each for each in answers if isinstance(each, Identity) and each.members]):
            return cluster._replace(answers=answers), {}
        # Only the endpoints can tell which of two clusters is meant.
        meant = [node for node in answered if node.cluster == cluster.name] or nodes
        strangers = [node for node in nodes if any(_are_separate(node, other) for other in meant)]
        answers = [each for each in answers if each not in strangers]
        listed = listed_by(newest([*meant, *(node for node in nodes if node not in strangers)]))
        own = listed[cluster.name]
        answers += _ask(own._replace(members=[member for member in own.members if member not in cluster.members]))
        by_id = {each.node_id if isinstance(each, Identity) else "": each for each in answers}
        return own._replace(answers=list(by_id.values()), strangers=strangers), listed

    found: dict[str, Cluster] = {}
    left = listed_by(source)
    with ThreadPoolExecutor(initializer=push_context, initargs=(click.get_current_context(),)) as pool:
        while left:
            surveys = list(pool.map(survey, left.values()))
            found |= {cluster.name: cluster for cluster, _ in surveys}
            left = {name: each for _, listed in surveys for name, each in listed.items() if name not in found}
    return found


def lists_other_shards(cluster: Cluster, known: Collection[str]) -> bool:
    """Return whether the members that answered at first now list a shard that is not among the known ones."""
    answered = [Member(each.node_id, "", [each.address]) for each in cluster.answers if isinstance(each, Identity)]
    nodes = cluster._replace(members=answered).ask()
    return bool(nodes) and any(name not in known for name in _listed(newest(nodes)))


def _listed(node: Identity) -> dict[str, list[tuple[str, str, str, str]]]:
    """Return the members of each shard that a node knows, each as its ID, site, address and advertised address."""
    shards = map(Shard.from_json, node.status.get("shards", ()))
    listed = {
        shard.name: [(each.node_id, each.site, each.raft, each.binary) for each in shard.nodes] for shard in shards
    }
    listed[node.cluster] = [
        (node_id, each.get("site", DEFAULT_SITE), each["address"], each.get("advertised_address", ""))
        for node_id, each in node.status["nodes"].items()
    ]
    return listed


def _are_separate(one: Identity, other: Identity) -> bool:
    return len({one.status.get("founding"), other.status.get("founding")} - {None}) > 1


def term_of(node: Identity) -> int:
    """Return a node's current term."""
    return int(node.status["health"]["term"])


def timeline_of_node(node: Identity) -> int:
    """Return the latest timeline of which a node knows."""
    return timeline_of(term_of(node))


def newest(nodes: Iterable[Identity]) -> Identity:
    """Return the node that knows most: the leader of the latest term, if it is among them."""

    def rank(node: Identity) -> tuple[int, bool, int, bool, int]:
        is_superseded = "site" in node.status and site_of(node)["is_superseded"]    # its membership is outdated
        return timeline_of_node(node), not is_superseded, term_of(node), node.status["is_leader"], node.commit_index

    return max(nodes, key=rank)


def most_advanced(nodes: Iterable[Identity]) -> Identity:
    """Return the node with the most advanced log."""
    return max(nodes, key=log_end)


def log_end(node: Identity) -> tuple[int, int]:
    """Return the term and the index of a node's last entry."""
    return site_of(node)["last_term"], site_of(node)["last_index"]


def names_of(nodes: Iterable[Identity]) -> str:
    """Return the nodes' IDs for a message."""
    return ", ".join(node.node_id for node in nodes)


def site_of(node: Identity) -> SiteNode:
    """Return what a node reports about its own part in its site."""
    site: SiteNode = node.status["site"]
    return site


def sites_of(node: Identity) -> dict[str, SiteStatus]:
    """Return the sites as a node sees them, by name."""
    return {site["name"]: site for site in node.status["sites"]}


def is_serving(node: Identity) -> bool:
    """Return whether a node has a leader, and has caught up with it."""
    checks = node.status["health"]["checks"]
    return bool(node.status["leader"] and checks["leader"] and checks["caught_up"])


def has_leader(node: Identity) -> bool:
    """Return whether a node reports that it leads, or follows a leader."""
    return bool(node.status["leader"]) and not site_of(node)["is_superseded"]


def _is_led_by(node: Identity, site: str) -> bool:
    target = sites_of(node).get(site)
    if target is None or target["state"] != "active" or not is_serving(node):
        return False
    return node.status["leader"]["id"] in target["members"]


Report = Callable[[str], object]
"""Receives a line about the command's progress."""
