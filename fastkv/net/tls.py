"""How a node is encrypted: what it shows to whom, and whom it believes to be another node."""

from __future__ import annotations

import ssl
from dataclasses import dataclass

from fastkv.net.certificates import Certificates, is_any_node, is_node


@dataclass(frozen=True, slots=True)
class Encryption:
    """The certificates of a node: one for whoever connects to it, and one for other nodes."""

    ports: Certificates
    nodes: Certificates
    clear: bool
    """Whether clear text is spoken, too, with whoever knows nothing else."""
    cluster: str

    def is_node(self, connection: ssl.SSLObject | None, node_id: str) -> bool:
        """Whether to believe that the other side of a connection is this node; None stands for one in clear text."""
        return self.clear if connection is None else is_node(connection, self.cluster, node_id)

    def is_any_node(self, connection: ssl.SSLObject | None) -> bool:
        """Whether the other side of a connection has proved to be a node of this cluster."""
        return connection is not None and is_any_node(connection, self.cluster)
