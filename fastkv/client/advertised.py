"""Chooses between the two addresses that a node can have: its peer address, and the one that it advertises.

A client that was given a peer address is on the nodes' own network, and prefers those. Any other prefers the advertised
ones. The other kind remains as a fallback, because one deployment has clients on both sides.

A client uses only the sites that its endpoints lead to.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from fastkv.client.addresses import Address
from fastkv.model.shard_map import Shard


class Location(NamedTuple):
    """Where a client is, as far as its endpoints show."""

    is_inside: bool
    """Whether it is on the nodes' own network."""
    is_local: bool
    """Whether it may be on the nodes' machine. If not, an advertised `localhost` could lead to an unrelated cluster."""

    @classmethod
    def of(cls, endpoints: Collection[Address], peers: Iterable[str]) -> Location:
        """Locate a client by its endpoints and the nodes' peer addresses."""
        return cls(
            is_inside=any(Address.parse(peer) in endpoints for peer in peers),
            is_local=any(address.is_loopback for address in endpoints),
        )

    def addresses(self, peer: str, advertised: str) -> list[Address]:
        """Return a node's distinct addresses, the preferred one first. Raise ValueError if one is invalid."""
        if not advertised or (Address.parse(advertised).is_loopback and not self.is_local):
            return [Address.parse(peer)]
        texts = (peer, advertised) if self.is_inside else (advertised, peer)
        return list(dict.fromkeys(map(Address.parse, texts)))


def _is_listed(endpoints: Collection[Address], *addresses: str) -> bool:
    return any(Address.parse(address) in endpoints for address in addresses if address)


def usable_nodes(status: Mapping[str, Any], endpoints: Collection[Address]) -> dict[str, Any]:
    """Return the nodes in a STATUS response that are in the site of the responding node, or of an endpoint."""
    sites = {
        node.get("site")
        for name, node in status["nodes"].items()
        if name == status.get("local_node_id") or _is_listed(endpoints, node["address"], node.get("advertised_address"))
    }
    return {name: node for name, node in status["nodes"].items() if node.get("site") in sites or not sites}


class ShardAddresses(NamedTuple):
    """The ways to one shard."""

    preferred: list[Address]
    fallbacks: list[Address]
    """These may be unreachable from here, or lead to another shard."""


def shard_addresses(
    shards: Sequence[Shard], endpoints: Sequence[Address], reached: Mapping[Address, str], site: str = ""
) -> dict[str, ShardAddresses]:
    """Return the ways to each shard by name, given the client's endpoints and the cluster that each has led to.

    `site` is one that an endpoint has led to.
    """
    all_nodes = [node for shard in shards for node in shard.nodes]
    sites = {site, *(node.site for node in all_nodes if _is_listed(endpoints, node.raft, node.binary))}
    location = Location.of(endpoints, (node.raft for node in all_nodes))
    listed = {address for node in all_nodes for address in location.addresses(node.raft, node.binary)}
    # A load balancer, a tunnel or a mapped port may be the only way to a shard.
    aliases = [address for address in endpoints if address not in listed]
    found = {}
    for shard in shards:
        nodes = [location.addresses(node.raft, node.binary) for node in shard.within(sites).nodes]
        preferred = [addresses[0] for addresses in nodes]
        fallbacks = [address for addresses in nodes for address in addresses[1:]] + aliases
        if working := [address for address in aliases if reached.get(address) == shard.name]:
            fallbacks = preferred + fallbacks
            preferred = working
        found[shard.name] = ShardAddresses(list(dict.fromkeys(preferred)), fallbacks)
    return found
