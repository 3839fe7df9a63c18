"""Classifies a client's address: whether it is local, and which network it belongs to."""

from collections.abc import Callable
from ipaddress import IPv6Address, ip_address
from typing import Any


def is_local_client(get_extra_info: Callable[[str], Any]) -> bool:
    """Return whether the client is on this machine. `get_extra_info` is the method of the connection's transport.

    A client whose source address equals the destination address is local, because the kernel drops external packets
    that claim to come from one of its own addresses.
    """
    client, node = get_extra_info("peername"), get_extra_info("sockname")
    if not client or not node:      # the connection is closed
        return False
    return bool(client[0] in ("127.0.0.1", "::1") or client[0] == node[0])


def network_of(get_extra_info: Callable[[str], Any]) -> str:
    """Return the client's IPv4 address or its IPv6 /64 prefix, because one host can use every address in a /64."""
    client = get_extra_info("peername")
    address = ip_address(client[0]) if client else ""
    if isinstance(address, IPv6Address):
        return str(address.ipv4_mapped or f"{IPv6Address(int(address) >> 64 << 64)}/64")
    return str(address)


def format_address(name: Any) -> str:
    """Format a socket address as Redis does."""
    if not name or isinstance(name, (str, bytes)):
        return "?:0"
    host, port = name[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
