"""A node's TLS configuration: the certificates that it presents, and how it authenticates its peers."""

from __future__ import annotations

import ssl
from dataclasses import dataclass

from fastkv.net.certificates import Certificates, is_any_node, is_node


@dataclass(frozen=True, slots=True)
class NodeTls:
    """A node's certificates: `ports` for incoming client connections, and `nodes` for peer connections."""

    ports: Certificates
    nodes: Certificates
    allow_plaintext: bool
    """Whether plaintext connections are also allowed."""
    cluster: str

    def is_node(self, connection: ssl.SSLObject | None, node_id: str) -> bool:
        """Return whether to trust the other side as `node_id`. `connection` is None for a plaintext connection."""
        return self.allow_plaintext if connection is None else is_node(connection, self.cluster, node_id)

    def is_any_node(self, connection: ssl.SSLObject | None) -> bool:
        """Return whether the other side has authenticated as a node of this cluster."""
        return connection is not None and is_any_node(connection, self.cluster)
