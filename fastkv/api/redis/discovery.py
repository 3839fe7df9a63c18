"""Which nodes Redis clients should use, and at which addresses. Sentinel and the cluster protocol both report this.

A node sends its advertised addresses to its peers in its status reports, so each node's settings describe only itself.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any, NamedTuple

from fastkv._core.redis.growth import DiskState
from fastkv.config import HostPort, NodeConfig, parse_host_port
from fastkv.config.settings import AUTO
from fastkv.node import NodeStatus
from fastkv.service.interface import Service


def report(config: NodeConfig) -> dict[str, Any]:
    """Return what the peers need to announce this node. Defaults are omitted, as by older releases."""
    server = config.server
    fields = {
        "redis_address": server.redis_advertise_address,
        "sentinel_port": server.sentinel_port,
        "sentinel_address": server.sentinel_advertise_address,
        "redis_cluster_port": server.redis_cluster_port,
        "redis_cluster_address": server.redis_cluster_advertise_address,
    }
    return {name: value for name, value in fields.items() if value not in (AUTO, 0)}


def _report_of(config: NodeConfig, status: NodeStatus, node_id: str) -> Mapping[str, Any]:
    return report(config) if node_id == status.node_id else status.reports.get(node_id, {})


def _peer_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort:
    """Return the binary protocol address of a member or of this node, preferably as recorded in the membership."""
    recorded = next((member.raft for member in status.membership.members if member.node_id == node_id), "")
    return parse_host_port(recorded) or config.cluster.nodes[node_id].raft


def redis_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort:
    """Return the address at which clients without cluster support reach a member or this node."""
    advertised = parse_host_port(str(_report_of(config, status, node_id).get("redis_address")))
    return advertised or _peer_address(config, status, node_id)


def _cluster_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort | None:
    reported = _report_of(config, status, node_id)
    if not isinstance(port := reported.get("redis_cluster_port"), int):
        return None
    advertised = parse_host_port(str(reported.get("redis_cluster_address")))
    return advertised or _peer_address(config, status, node_id)._replace(port=port)


def sentinel_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort | None:
    """Return the address at which clients reach a member's Sentinel port, or None if it has none."""
    reported = _report_of(config, status, node_id)
    if not isinstance(port := reported.get("sentinel_port"), int):
        return None
    advertised = parse_host_port(str(reported.get("sentinel_address")))
    return advertised or redis_address(config, status, node_id)._replace(port=port)


class ShardNode(NamedTuple):
    """A member that has a Redis Cluster port."""

    id: str
    """Its ID in Redis' format; see `cluster_id`."""
    address: HostPort
    peer_port: int
    applied_index: int
    is_online: bool


class Shard(NamedTuple):
    """The single shard, as one node sees it (docs/adr/0081)."""

    nodes: list[ShardNode]
    primary: ShardNode | None
    """None if clients should query another node."""
    term: int

    @property
    def replicas(self) -> list[ShardNode]:
        """All nodes but the primary, including those that are not online."""
        return [node for node in self.nodes if node != self.primary]


def cluster_id(config: NodeConfig, node_id: str) -> str:
    """Return the 40 hexadecimal digits that identify a node in the cluster protocol."""
    return hashlib.sha1(f"{config.cluster.name}/{node_id}".encode(), usedforsecurity=False).hexdigest()


def _online_members(service: Service, status: NodeStatus) -> set[str]:
    """Return the members that cluster clients should use, or none if this node is cut off.

    They need no leader. Clients ask during the election that follows a failure, and would
    forget the nodes that are missing then, or give up.
    """
    voters, members = status.membership.voters, (member.node_id for member in status.membership.members)
    reachable = {name for name in members if name == status.node_id or service.peers.is_responsive(name)}
    if not status.leader and 2 * len(reachable.intersection(voters)) <= len(voters):
        return set()
    if status.alarm:
        reachable.discard(status.node_id)
    exhausted = {name for name, peer in status.peers.items() if peer.disk_state >= DiskState.DISK_EXHAUSTED}
    if status.disk_exhausted:
        exhausted.add(status.node_id)
    return reachable - exhausted or reachable


def describe_shard(service: Service) -> Shard:
    """Return the members that have a Redis Cluster port. The primary is the leader, or else the first that is online.

    Nodes that reach the same peers give the same answer, which some clients require.
    """
    config, status = service.config, service.status()
    online, nodes = _online_members(service, status), {}
    for name in sorted(member.node_id for member in status.membership.members):
        if (address := _cluster_address(config, status, name)) is not None:
            source = status if name == status.node_id else status.peers.get(name)
            port, applied_index = _peer_address(config, status, name).port, source.applied_index if source else 0
            nodes[name] = ShardNode(cluster_id(config, name), address, port, applied_index, name in online)
    candidates = (nodes[name] for name in (status.leader, *nodes) if name in nodes and name in online)
    return Shard(list(nodes.values()), next(candidates, None), status.term)
