"""The addresses that Sentinel and the cluster protocol announce to Redis clients.

A node sends its advertised addresses to its peers in its status reports, so each node's settings describe only itself.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any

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


def cluster_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort | None:
    """Return the address at which clients reach a member's Redis Cluster port, or None if it has none."""
    reported = _report_of(config, status, node_id)
    if not isinstance(port := reported.get("redis_cluster_port"), int):
        return None
    advertised = parse_host_port(str(reported.get("redis_cluster_address")))
    return advertised or peer_address(config, status, node_id)._replace(port=port)


def sentinel_address(config: NodeConfig, status: NodeStatus, node_id: str) -> HostPort | None:
    """Return the address at which clients reach a member's Sentinel port, or None if it has none."""
    reported = _report_of(config, status, node_id)
    if not isinstance(port := reported.get("sentinel_port"), int):
        return None
    advertised = parse_host_port(str(reported.get("sentinel_address")))
    return advertised or redis_address(config, status, node_id)._replace(port=port)


def cluster_id(config: NodeConfig, node_id: str) -> str:
    """Return the 40 hexadecimal digits that identify a node in the cluster protocol."""
    return hashlib.sha1(f"{config.cluster.name}/{node_id}".encode(), usedforsecurity=False).hexdigest()
