"""Chooses between the two addresses that a node can have: its peer address, and the one that it advertises.

A client that was given a peer address is on the nodes' own network, and prefers those. Any other prefers the advertised
ones. The other kind remains as a fallback, because one deployment has clients on both sides.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from fastkv.client.addresses import Address
from fastkv.shard_map import Shard


class ShardAddresses(NamedTuple):
    """The ways to one shard."""

    preferred: list[Address]
    fallbacks: list[Address]
    """These may be unreachable from here, or lead to another shard."""


def node_addresses(peer: str, advertised: str, *, is_inside: bool) -> list[Address]:
    """Return a node's distinct addresses, the preferred one first. Raise ValueError if one is invalid."""
    texts = (peer, advertised) if is_inside else (advertised, peer)
    return list(dict.fromkeys(Address.parse(text) for text in texts if text))


def shard_addresses(
    shards: Sequence[Shard], endpoints: Sequence[Address], reached: Mapping[Address, str]
) -> dict[str, ShardAddresses]:
    """Return the ways to each shard by name, given the client's endpoints and the cluster that each has led to."""
    peers = {Address.parse(node.raft) for shard in shards for node in shard.nodes}
    advertised = {Address.parse(node.binary) for shard in shards for node in shard.nodes if node.binary}
    is_inside = not peers.isdisjoint(endpoints)
    # A load balancer, a tunnel or a mapped port may be the only way to a shard.
    aliases = [address for address in endpoints if address not in peers | advertised]
    found = {}
    for shard in shards:
        nodes = [node_addresses(node.raft, node.binary, is_inside=is_inside) for node in shard.nodes]
        preferred = [addresses[0] for addresses in nodes]
        fallbacks = [address for addresses in nodes for address in addresses[1:]] + aliases
        if working := [address for address in aliases if reached.get(address) == shard.name]:
            fallbacks = preferred + fallbacks
            preferred = working
        found[shard.name] = ShardAddresses(list(dict.fromkeys(preferred)), fallbacks)
    return found
