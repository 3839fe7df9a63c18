"""Where a client of a node is: on the same machine, or in which network."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import IPv6Address, ip_address
from typing import Any


def from_this_machine(about: Callable[[str], Any]) -> bool:
    """`about` is `get_extra_info` of the connection's transport.

    A client that reaches a machine from the very address it calls is on it: the kernel takes no packet from outside
    that claims to come from an address of its own.
    """
    client, node = about("peername"), about("sockname")
    if not client or not node:      # the connection is closed
        return False
    return bool(client[0] in ("127.0.0.1", "::1") or client[0] == node[0])


def network_of(about: Callable[[str], Any]) -> str:
    """The address that a connection comes from, or the first 64 bits of IPv6: whoever has one of these has them all."""
    client = about("peername")
    address = ip_address(client[0]) if client else ""
    if isinstance(address, IPv6Address):
        return str(address.ipv4_mapped or f"{IPv6Address(int(address) >> 64 << 64)}/64")
    return str(address)
