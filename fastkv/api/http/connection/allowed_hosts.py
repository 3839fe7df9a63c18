"""Protects a node without authentication from DNS rebinding (docs/adr/0162).

A page can make its own host name resolve to a node, and the browser then treats the node as that page's origin. The
browser still sends that name in `Host`, so the node accepts only names that a stranger cannot control.
"""

import ipaddress
import re
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from typing import Any

from fastkv.api.http.responses import HttpError
from fastkv.config.settings import AUTO
from fastkv.service.node_service import NodeService

MAX_KNOWN = 256
MAX_QUOTED_CHARACTERS = 64
_ADDRESS = re.compile(r"(?:https?://)?(?:\[([^\]]*)\]|([^:]*))(?::[0-9]*)?")


class AllowedHosts:
    """The host names by which HTTP clients may address one node."""

    def __init__(self, service: NodeService) -> None:
        self._service = service
        self.known = {b""}
        """Values of `Host` that need no further check. HTTP/1.0 may omit the header, which no browser does."""
        server = service.config.server
        extra = [] if server.allowed_hosts == AUTO else server.allowed_hosts.split(",")
        self._patterns = ["localhost", "*.localhost", *extra]

    def check(self, host: bytes, get_extra_info: Callable[[str], Any]) -> None:
        """Raise HttpError unless a request may have this `Host` on a connection with these properties."""
        if host in self.known or self._service.auth_required:
            return
        if get_extra_info("ssl_object") is not None:      # a browser compares the name with the certificate
            return
        name = _name_of(host.decode("latin-1"))
        if not self._allows(name):
            raise HttpError(
                403, "HOST_NOT_ALLOWED",
                f"host {name[:MAX_QUOTED_CHARACTERS]!r} is not allowed without authentication: connect to an IP "
                "address, or add the name to server.allowed_hosts; nothing was done",
            )  # fmt: skip
        if len(self.known) >= MAX_KNOWN:
            self.known = {b""}
        self.known.add(host)

    def _allows(self, name: str) -> bool:
        try:
            ipaddress.ip_address(name)
        except ValueError:
            is_listed = any(fnmatchcase(name, pattern) for pattern in self._patterns)
            return is_listed or name in (_name_of(each) for each in self._own_addresses() if each != AUTO)
        return True

    def _own_addresses(self) -> Iterator[str]:
        """Yield the addresses that the configuration and the membership give the nodes."""
        config, server = self._service.config, self._service.config.server
        yield from (
            server.host, server.advertise_host, server.binary_advertise_address, server.http_advertise_address,
            server.redis_advertise_address, server.sentinel_advertise_address, server.redis_cluster_advertise_address,
            server.etcd_advertise_url,
        )  # fmt: skip
        for address in config.cluster.nodes.values():
            yield from (str(address.raft), str(address.http))
        for member in self._service.status().membership.members:
            yield from (member.raft, member.http)


def _name_of(address: str) -> str:
    """Return the host of an address or a URL in its canonical form. Malformed text is returned whole."""
    found = _ADDRESS.fullmatch(address.strip())
    return (found[1] or found[2] or address if found else address).lower().removesuffix(".")
