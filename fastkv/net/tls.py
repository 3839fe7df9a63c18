"""A node's TLS configuration: the certificates that it presents, and how it authenticates its peers."""

import shlex
import ssl
from dataclasses import dataclass

from fastkv.net.certificates import WILDCARD_NODE, Certificates, is_any_node, is_node, node_uri, peer_uris


@dataclass(frozen=True, slots=True)
class NodeTls:
    """A node's certificates: `ports` for incoming client connections, and `nodes` for peer connections."""

    ports: Certificates
    nodes: Certificates
    allow_plaintext: bool
    """Whether plaintext connections are also allowed."""
    cluster: str
    member: str = ""
    """This node's ID, if it is configured to connect to other nodes. A single node needs no ID in its certificate."""

    @property
    def errors(self) -> list[str]:
        """Why other nodes will reject this node's certificate."""
        if not self.member:
            return []
        nodes, found = self.nodes, []
        if not any(node_uri(self.cluster, name) in nodes.uris for name in (self.member, WILDCARD_NODE)):
            found.append(f"certificate {nodes.files.cert} {self._wrong_name(nodes.uris, self.member)}")
        if nodes.verification_error:
            ca = nodes.files.ca or "a CA, because tls.ca is not set"
            found.append(f"certificate {nodes.files.cert} cannot be verified with {ca}: {nodes.verification_error}")
        return found

    @property
    def warnings(self) -> list[str]:
        """What will make handshakes fail unless the operator acts."""
        return list(dict.fromkeys([*self.ports.warnings, *self.nodes.warnings]))

    def describe_rejection(self, connection: ssl.SSLObject | None, node_id: str) -> str:
        """Return why `is_node` is false for this connection."""
        uris = peer_uris(connection) if connection is not None else []
        text = f"no valid certificate presented for node {node_id} in cluster {self.cluster!r}"
        if uris and not any(node_uri(self.cluster, name) in uris for name in (node_id, WILDCARD_NODE)):
            return f"{text}: the certificate {self._wrong_name(uris, node_id)}"
        return text

    def _wrong_name(self, uris: list[str], node_id: str) -> str:
        return (
            f"names {', '.join(uris[:3]) or 'no node'}, not {node_uri(self.cluster, node_id)}; issue one with "
            f"`fastkv cert node {shlex.quote(node_id)} --cluster {shlex.quote(self.cluster)}`"
        )

    def is_node(self, connection: ssl.SSLObject | None, node_id: str) -> bool:
        """Return whether to trust the other side as `node_id`. `connection` is None for a plaintext connection."""
        return self.allow_plaintext if connection is None else is_node(connection, self.cluster, node_id)

    def is_any_node(self, connection: ssl.SSLObject | None) -> bool:
        """Return whether the other side has authenticated as a node of this cluster."""
        return connection is not None and is_any_node(connection, self.cluster)
