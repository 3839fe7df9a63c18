"""The addresses that Sentinel and the cluster protocol announce to Redis clients.

A node sends its advertised addresses to its peers in its status reports, so each node's settings describe only itself.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any, Literal

from fastkv.config import HostPort, NodeConfig, parse_host_port
from fastkv.config.settings import AUTO
from fastkv.node import NodeStatus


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


def peer_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort:
    """Return the binary protocol address of a member or of this node, preferably as recorded in the membership."""
    recorded = next((member.raft for member in status.membership.members if member.node_id == node_id), "")
    return parse_host_port(recorded) or config.cluster.nodes[node_id].raft


def redis_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort:
    """Return the address at which clients without cluster support reach a member or this node."""
    advertised = parse_host_port(str(_report_of(config, status, node_id).get("redis_address")))
    return advertised or peer_address(config, status, node_id)


def port_address(
    config: NodeConfig, status: NodeStatus, node_id: str, kind: Literal["redis_cluster", "sentinel"]
) -> HostPort | None:
    """Return the address at which clients reach a member's Redis Cluster or Sentinel port, or None if it has none."""
    reported, base = _report_of(config, status, node_id), redis_address if kind == "sentinel" else peer_address
    if not isinstance(port := reported.get(f"{kind}_port"), int):
        return None
    return parse_host_port(str(reported.get(f"{kind}_address"))) or base(config, status, node_id)._replace(port=port)


def cluster_id(cluster: str, node_id: str) -> str:
    """Return the 40 hexadecimal digits that identify a node in the cluster protocol."""
    return hashlib.sha1(f"{cluster}/{node_id}".encode(), usedforsecurity=False).hexdigest()
