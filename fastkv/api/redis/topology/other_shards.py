"""The other shards, as Redis Cluster clients see them."""

from fastkv.api.redis.topology.discovery import cluster_id
from fastkv.api.redis.topology.shard import Shard, ShardNode
from fastkv.config import HostPort, parse_host_port
from fastkv.service.node_service import NodeService


def _is_confirmed_down(service: NodeService, name: str) -> bool:
    """Return whether a majority of the shards, including this one, cannot reach a shard.

    Some clients stop using a shard that has the flag `fail`, so one broken link must not set it. Only shards that reach
    this one count.
    """
    topology = service.topology
    witnesses = [each for each in topology.current.values() if service.shards.name in each.responding]
    reports = 1 + sum(name not in each.responding for each in witnesses)
    return 2 * reports > 1 + len(topology.others)


def describe_others(service: NodeService) -> list[Shard]:
    """Return the other shards. One that is down keeps its slots and its primary, or clients would connect to none."""
    topology, found = service.topology, []
    for shard in topology.nearby:
        remote = topology.remotes[shard.name]
        offline = remote.description.offline if remote.description else []
        has_failed = remote.is_down and _is_confirmed_down(service, shard.name)
        nodes: dict[HostPort, ShardNode] = {}
        for member in shard.nodes:
            if (address := parse_host_port(member.redis)) and (peer := parse_host_port(member.raft)):
                is_online = not has_failed and member.node_id not in offline
                node_id = cluster_id(shard.name, member.node_id)
                nodes.setdefault(address, ShardNode(node_id, address, peer.port, 0, is_online))
        if nodes:
            listed = list(nodes.values())
            is_suspected = remote.is_down and not has_failed
            found.append(Shard(listed, listed[0], shard.epoch, shard.slots, is_suspected=is_suspected))
    return found
