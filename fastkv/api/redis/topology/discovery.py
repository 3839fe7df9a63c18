"""The addresses that Sentinel and the cluster protocol announce to Redis clients; see `service.cluster.advertised`."""

import hashlib
from typing import Literal

from fastkv.config import HostPort, NodeConfig, parse_host_port
from fastkv.model.shard_map import Endpoints
from fastkv.node import Member, NodeStatus
from fastkv.service.cluster.advertised import advertised_address, report_of


def peer_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort:
    """Return the binary protocol address of a member or of this node, preferably as recorded in the membership."""
    recorded = next((member.raft for member in status.membership.members if member.node_id == node_id), "")
    return parse_host_port(recorded) or config.cluster.nodes[node_id].raft


def redis_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort:
    """Return the address at which clients without cluster support reach a member or this node."""
    advertised = parse_host_port(advertised_address(config, status, node_id, "redis"))
    return advertised or peer_address(config, status, node_id)


def port_address(
    config: NodeConfig, status: NodeStatus, node_id: str, kind: Literal["redis_cluster", "sentinel"]
) -> HostPort | None:
    """Return the address at which clients reach a member's Redis Cluster or Sentinel port, or None if it has none."""
    port = report_of(config, status, node_id).get(f"{kind}_port")
    if not isinstance(port, int):
        return None
    advertised = parse_host_port(advertised_address(config, status, node_id, kind))
    base = redis_address if kind == "sentinel" else peer_address
    return advertised or base(config, status, node_id)._replace(port=port)


def endpoints_of(config: NodeConfig, status: NodeStatus, member: Member) -> Endpoints:
    """Return the addresses of a member for the other shards, and for their clients."""
    name = member.node_id
    return Endpoints(
        node_id=name,
        raft=str(peer_address(config, status, name)),
        http=advertised_address(config, status, name, "http") or member.http,
        redis=str(port_address(config, status, name, "redis_cluster") or redis_address(config, status, name)),
        binary=advertised_address(config, status, name, "binary"),
        site=member.site,
    )


def cluster_id(cluster: str, node_id: str) -> str:
    """Return the 40 hexadecimal digits that identify a node in the cluster protocol."""
    return hashlib.sha1(f"{cluster}/{node_id}".encode(), usedforsecurity=False).hexdigest()
