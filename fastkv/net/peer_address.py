"""Classifies a client's address: whether it is the node's operator, and which network it belongs to."""

import contextlib
import os
import struct
from collections.abc import Callable
from ipaddress import IPv6Address, ip_address
from typing import Any

_ESTABLISHED = "01"
_IPV4_MAPPED = bytes(10) + b"\xff\xff"


def is_operator(get_extra_info: Callable[[str], Any]) -> bool:
    """Return whether the client runs on this machine, as root or as the node's user. Both can read its data anyway.

    `get_extra_info` is the method of the connection's transport. For a local client, this takes milliseconds.
    """
    client, node = get_extra_info("peername"), get_extra_info("sockname")
    if not client or not node:      # the connection is closed
        return False
    is_local = client[0] in ("127.0.0.1", "::1") or client[0] == node[0]
    return is_local and _socket_owner(client, node) in (0, os.geteuid())


def _socket_owner(local: tuple[str, int], remote: tuple[str, int]) -> int | None:
    """Return the user who has an open TCP socket with these addresses, if there is one on this machine."""
    for table, prefix in (("tcp", b""), ("tcp6", _IPV4_MAPPED)):    # an IPv6 socket can connect to an IPv4 address
        wanted = [_table_address(local, prefix), _table_address(remote, prefix), _ESTABLISHED]
        with contextlib.suppress(OSError), open(f"/proc/self/net/{table}") as rows:     # IPv6 may be off
            for fields in map(str.split, rows):
                if fields[1:4] == wanted and fields[9] != "0":      # a closed socket has no inode, and shows as root's
                    return int(fields[7])
    return None


def _table_address(address: tuple[str, int], ipv4_prefix: bytes) -> str:
    """Format an address as /proc/net/tcp does, in 32-bit words of the machine's byte order."""
    host = ip_address(address[0])
    packed = host.packed if isinstance(host, IPv6Address) else ipv4_prefix + host.packed
    return "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", packed)) + f":{address[1]:04X}"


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
