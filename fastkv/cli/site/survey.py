"""Finds the nodes of a cluster or of all its shards, and asks each for its own status. This needs no leader."""

import time
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from fastkv.cli.node_identity import Identity, identify, require_related
from fastkv.client.addresses import Address, parse_endpoints
from fastkv.client.advertised import Location
from fastkv.errors import ChangeRefused, FastKVError, Unauthenticated, Unavailable
from fastkv.model.shard_map import Shard
from fastkv.model.sites import DEFAULT_SITE
from fastkv.wire.members import SiteNode, SiteStatus

POLL_S = 0.05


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

    @property
    def label(self) -> str:
        """How a message about this cluster begins."""
        return f"shard {self.name}: " if self.is_shard else ""

    def only(self, site: str) -> Cluster:
        """Return a site's part of the cluster. Raises ChangeRefused if it has none."""
        members = [member for member in self.members if member.site == site]
        if not members:
            names = ", ".join(sorted({member.site for member in self.members}))
            raise ChangeRefused(f"{self.label}site {site!r} not found; the sites are {names}")
        return self._replace(members=members)

    def answering(self, nodes: Iterable[Identity]) -> Cluster:
        """Return the part that has answered, so that no later poll waits for a node that is down."""
        return self._replace(members=[Member(node.node_id, site_of(node)["name"], [node.address]) for node in nodes])

    def ask(self) -> list[Identity]:
        """Return the members that answer as part of a cluster with sites. Raises Unauthenticated."""
        found: dict[str, Identity] = {}
        for attempt in range(max(len(member.addresses) for member in self.members)):
            left = [each for each in self.members if each.node_id not in found and attempt < len(each.addresses)]
            answers = identify([each.addresses[attempt] for each in left], self.timeout_s, cluster=self.name)
            for member, answer in zip(left, answers, strict=True):
                if isinstance(answer, Unauthenticated):
                    raise answer
                if isinstance(answer, Identity) and answer.node_id == member.node_id and "site" in answer.status:
                    found[member.node_id] = answer
        return list(found.values())

    def require_answers(self) -> list[Identity]:
        """Do what `ask` does, but raise Unavailable if no member answers."""
        if not (nodes := self.ask()):
            raise Unavailable(f"{self.label}no answer from {', '.join(member.node_id for member in self.members)}")
        return nodes


def find_clusters(endpoints: str, timeout_s: float) -> list[Cluster]:
    """Return the cluster at the endpoints, and the other shards. Raises FastKVError, also if it has no sites."""
    answered = [node for node in require_related(endpoints, timeout_s) if node.members]
    if not answered:
        errors = identify(parse_endpoints(endpoints), timeout_s)
        refusal = next((error for error in errors if isinstance(error, FastKVError)), None)
        raise refusal or Unavailable(f"no member of a cluster answers at {endpoints}")
    source = newest(answered)
    if "sites" not in source.status:
        raise ChangeRefused("the cluster has no sites; add one with `fastkv member add … --site NAME`")
    shards = [Shard.from_json(each) for each in source.status.get("shards", ())]
    listed = {
        shard.name: [(each.node_id, each.site, each.raft, each.binary) for each in shard.nodes] for shard in shards
    }
    listed[source.cluster] = [
        (node_id, node.get("site", DEFAULT_SITE), node["address"], node.get("advertised_address", ""))
        for node_id, node in source.status["nodes"].items()
    ]
    location = Location.of(parse_endpoints(endpoints), (raft for nodes in listed.values() for _, _, raft, _ in nodes))
    known = {(node.cluster, node.node_id): [node.address] for node in answered}

    def member(cluster: str, node_id: str, site: str, raft: str, advertised: str) -> Member:
        return Member(node_id, site, known.get((cluster, node_id)) or location.addresses(raft, advertised))

    return [
        Cluster(name, [member(name, *node) for node in nodes], bool(shards), timeout_s)
        for name, nodes in listed.items()
    ]


def newest(nodes: Iterable[Identity]) -> Identity:
    """Return the node that knows most: the leader of the latest term, if it is among them."""
    return max(nodes, key=lambda node: (node.status["health"]["term"], node.status["is_leader"], node.commit_index))


def most_advanced(nodes: Iterable[Identity]) -> Identity:
    """Return the node with the most advanced log."""
    return max(nodes, key=lambda node: (site_of(node)["last_term"], site_of(node)["last_index"]))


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


def find_leader(nodes: Iterable[Identity], site: str) -> Identity | None:
    """Return the leader if it is in this site, the site alone votes, and the leader serves."""
    for node in nodes:
        is_active = site_of(node)["name"] == site and sites_of(node)[site]["state"] == "active"
        if is_active and node.status["is_leader"] and is_serving(node):
            return node
    return None


def polls(seconds: float) -> Iterator[None]:
    """Yield at least once, and then at short intervals for this long."""
    deadline = time.monotonic() + seconds
    yield
    while time.monotonic() < deadline:
        time.sleep(POLL_S)
        yield


Report = Callable[[str], object]
"""Receives a line about the command's progress."""
