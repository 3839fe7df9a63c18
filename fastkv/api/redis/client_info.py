"""Where a Redis client has connected, and what it has revealed about itself."""

import time
from collections.abc import Callable
from enum import Enum, auto
from typing import Any

from fastkv.config import NodeConfig
from fastkv.net.peer_address import format_address

SHOWN_NAME_BYTES = 1024


def shown(name: bytes) -> str:
    """Return the start of a client's name or library, for a log or a report. CLIENT LIST has all of it."""
    return name[:SHOWN_NAME_BYTES].decode()


class ProxyStage(Enum):
    """Where the connection of a proxy stands; see `proxied`."""

    SERVING = auto()
    AFTER_TRANSACTION = auto()
    """The transaction for which the proxy opened it has ended."""


class ClientInfo:
    """Describes one client, for CLIENT LIST and for the replies that depend on the kind of client."""

    def __init__(self, config: NodeConfig, get_extra_info: Callable[[str], Any]) -> None:
        local = get_extra_info("sockname")
        self.peer = format_address(get_extra_info("peername"))
        self.local_port = int(local[1]) if isinstance(local, tuple) else 0
        self.on_sentinel_port = 0 < self.local_port == config.server.sentinel_port
        self.on_cluster_port = 0 < self.local_port == config.server.redis_cluster_port
        self.is_for_one_shard = self.on_cluster_port
        """Whether the client finds the other shards itself, so that its commands cover only this one."""
        self.started_at = time.monotonic()
        self.name = self.library = self.library_version = b""
        self.used_sentinel = False
        """Whether the client has queried the master's address on this connection."""
        self.checked_read_only = False
        """Whether the client has asked with CONFIG GET whether replicas are read-only."""
        self.sync_options: dict[bytes, str] = {}
        """What the client has declared with REPLCONF."""
        self.proxy_stage: ProxyStage | None = None
        """None unless the client has logged in as a proxy."""

    @property
    def host(self) -> str:
        """The client's address without its port."""
        return self.peer.rpartition(":")[0]

    @property
    def server_mode(self) -> str:
        """The mode that INFO and HELLO report on this connection's port."""
        return "sentinel" if self.on_sentinel_port else "cluster" if self.on_cluster_port else "standalone"

    @property
    def needs_master(self) -> bool:
        """Whether the client is StackExchange.Redis, which does not write to a replica even if that accepts writes.

        Its older versions send no library name, but all check in their handshake whether replicas are read-only.
        """
        return self.checked_read_only or self.library.startswith(b"SE.Redis")
