"""The addresses to which clients are sent (docs/adr/0111).

Each API announces its own setting, or else `server.advertise_host` with the API's port, or else the host at which the
other nodes know the member. A node sends its addresses to its peers in its status reports, so each node's settings
describe only itself.
"""

from collections.abc import Mapping
from typing import Any

from fastkv.config import HostPort, NodeConfig, parse_host_port
from fastkv.config.settings import AUTO
from fastkv.node import NodeStatus


def report(config: NodeConfig) -> dict[str, Any]:
    """Return what the peers need to announce this node. Defaults are omitted."""
    server = config.server
    own = config.cluster.nodes[config.node_id]

    def address(setting: str, port: int) -> str:
        if setting != AUTO or server.advertise_host == AUTO or not port:
            return setting
        return str(HostPort(server.advertise_host, port))

    binary = address(server.binary_advertise_address, own.raft.port)
    fields = {
        "binary_address": binary,
        "http_address": address(server.http_advertise_address, own.http.port),
        "redis_address": binary if server.redis_advertise_address == AUTO else server.redis_advertise_address,
        "sentinel_port": server.sentinel_port,
        "sentinel_address": server.sentinel_advertise_address,
        "redis_cluster_port": server.redis_cluster_port,
        "redis_cluster_address": address(server.redis_cluster_advertise_address, server.redis_cluster_port),
    }
    return {name: value for name, value in fields.items() if value not in (AUTO, 0)}


def report_of(config: NodeConfig, status: NodeStatus, node_id: str) -> Mapping[str, Any]:
    """Return the last report of a member or of this node. It is empty if the member has not been in contact."""
    return report(config) if node_id == status.node_id else status.reports.get(node_id, {})


def advertised_address(config: NodeConfig, status: NodeStatus, node_id: str, api: str) -> str:
    """Return the address that a member's settings give an API, or an empty string if they give none."""
    address = parse_host_port(str(report_of(config, status, node_id).get(f"{api}_address")))
    return "" if address is None else str(address)
