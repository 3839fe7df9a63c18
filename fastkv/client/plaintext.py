"""The rule for connections without TLS: a password or token leaves this machine only on a trusted network."""

import json
from ipaddress import ip_address

from fastkv.client.addresses import Address
from fastkv.errors import Unauthenticated


class TlsRequired(Unauthenticated):
    """A password or token was not sent, because the connection is not encrypted."""

    code = "TLS_REQUIRED"


def require_loopback(address: Address, peer: str) -> None:
    """Raise TlsRequired unless `peer`, the IP address to which a socket for `address` is connected, is loopback."""
    if not ip_address(peer).is_loopback:
        raise TlsRequired(
            f"refusing to send a password or token to {address} without TLS: pass the nodes' CA with --ca or tls=. If "
            "you trust this network, pass --trusted-network or trusted_network=True, or on a node, set "
            "security.insecure"
        )


def has_password(admin_request: bytes) -> bool:
    """Return whether the body of an ADMIN request contains a password, also in one of its `changes`."""
    objects: list[dict[str, object]] = []
    json.loads(admin_request, object_hook=objects.append)
    return any(each.get("password") for each in objects)
