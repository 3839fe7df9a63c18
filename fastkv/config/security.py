"""Who may reach a node, and how its connections are encrypted."""

from __future__ import annotations

from dataclasses import dataclass, field

from fastkv.config.fields import OFF, file, setting
from fastkv.config.parsers import Rule


@dataclass(frozen=True, slots=True)
class SecuritySettings:
    """Protection against exposing an unsecured node."""

    insecure: bool = setting(
        False,
        Rule(
            bool,
            "Must be true to listen beyond this machine, unless every connection is encrypted and every client signs "
            "in (`auth.enabled`) or has a certificate (`tls.verify_clients`).",
        ),
    )


@dataclass(frozen=True, slots=True)
class PeerTlsSettings:
    """Certificates for connections between nodes, if they differ from those for clients."""

    cert: str = file("This node's certificate for other nodes. `off`: that of `tls`.")
    key: str = file("Its key. `off`: in the same file.", secret=True)
    ca: str = file("Who signs the certificates of nodes. `off`: `tls.ca`.")


@dataclass(frozen=True, slots=True)
class TlsSettings:
    """TLS encryption and certificate verification."""

    cert: str = file("This node's certificate, in PEM, with those between it and the authority. `off`: no TLS.")
    key: str = file("The certificate's key. `off`: it is in the same file.", secret=True)
    ca: str = file("Who signs the certificates of nodes and clients. A cluster of several nodes needs it.")
    required: bool = setting(
        True,
        Rule(
            bool,
            "Whether connections in clear text are refused. `false` is for the time in which a running cluster is "
            "changed over.",
        ),
    )
    verify_clients: bool = setting(
        False,
        Rule(bool, "Whether clients need a certificate that `tls.ca` has signed. Health checks need none."),
    )
    peers: PeerTlsSettings = field(default_factory=PeerTlsSettings)

    @property
    def enabled(self) -> bool:
        """Whether this node has a certificate."""
        return self.cert != OFF

    @property
    def is_whole(self) -> bool:
        """Whether TLS is enabled and plaintext connections are rejected."""
        return self.enabled and self.required


@dataclass(frozen=True, slots=True)
class AuthSettings:
    """Client authentication."""

    enabled: bool = setting(
        False,
        Rule(bool, "Whether clients have to say who they are, and may do only what their [roles](security.md) allow."),
    )
    admin_file: str = file(
        "A file with the first user, as `NAME:PASSWORD`. A cluster that has no users yet makes them its administrator.",
        secret=True,
    )
