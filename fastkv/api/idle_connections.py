"""Connections that have long been open without identifying themselves.

Redis has no handshake, so a connection pool or a person may connect and send nothing for hours. Such connections stay
open, but they cannot lock out other clients: at `limits.connections`, a new connection replaces the oldest of them.
"""

from __future__ import annotations

import logging
from typing import Protocol

log = logging.getLogger(__name__)


class Abortable(Protocol):
    """A connection of any protocol."""

    def abort(self) -> None:
        """Close the connection immediately."""


class IdleConnections:
    """The connections that may be closed to accept a new one, oldest first."""

    def __init__(self) -> None:
        self._connections: dict[Abortable, None] = {}

    def add(self, connection: Abortable) -> None:
        """Allow a connection to be evicted."""
        self._connections[connection] = None

    def discard(self, connection: Abortable) -> None:
        """Remove a connection that has closed or identified itself."""
        self._connections.pop(connection, None)

    def evict(self) -> bool:
        """Close the oldest connection. Return False if there is none."""
        oldest = next(iter(self._connections), None)
        if oldest is None:
            return False
        log.info("closing a silent or unauthenticated connection to accept a new one (limits.connections)")
        self.discard(oldest)
        oldest.abort()
        return True
