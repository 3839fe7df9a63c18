"""The other shards, as Redis Cluster clients see them."""

from __future__ import annotations

from fastkv.api.redis.discovery import cluster_id
from fastkv.api.redis.shard import Shard, ShardNode
from fastkv.config import HostPort, parse_host_port
from fastkv.service.node_service import NodeService


def describe_others(service: NodeService) -> list[Shard]:
    """Return the other shards. An unreachable one keeps its nodes, or clients would not connect to any shard."""
    topology, found = service.shards.topology, []
    for shard in topology.others:
        polled, nodes = topology.remotes[shard.name].description, dict[HostPort, ShardNode]()
        for member in shard.nodes:
            if (address := parse_host_port(member.redis)) and (peer := parse_host_port(member.raft)):
                is_online = polled is None or member.node_id not in polled.offline
                node_id = cluster_id(shard.name, member.node_id)
                nodes.setdefault(address, ShardNode(node_id, address, peer.port, 0, is_online))
        if nodes:
            found.append(Shard(list(nodes.values()), next(iter(nodes.values())), shard.epoch, shard.slots))
    return found
