"""Enforces `limits.connections` without locking out peers, probes and administrators (docs/adr/0088).

Nothing is known about a new connection, so one beyond the limit enters a small *reserve*. There it may only introduce
itself and administer the node. At any other request, its server calls `admit`, and refuses it if that fails. A new
connection replaces an old one in the reserve, so leaked connections cannot use it up. Peers are not counted.

Redis has no handshake, so a connection pool or a person may connect and send nothing for hours. Such a client stays
connected until a new one needs its place.
"""

import logging
import math
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import Protocol

log = logging.getLogger(__name__)

MAX_NEW = 32
MAX_ADMINISTRATORS = 16
"""The two parts of the reserve. They are separate, so that a stream of new connections interrupts no administrator."""
RESERVE = MAX_NEW + MAX_ADMINISTRATORS
REPLACEABLE_AFTER_S = 5.0
"""How long a client may stay silent or unauthenticated before a new connection can take its place."""
KEPT_SHARE = 4
"""This fraction of the places is not lent to outgoing connections."""
LOG_INTERVAL_S = 10.0


class Abortable(Protocol):
    """A connection of any protocol."""

    def abort(self) -> None:
        """Close the connection immediately."""


class ConnectionLimit:
    """The connections that share one limit. `apis` names their clients in messages."""

    def __init__(self, limit: int, apis: str) -> None:
        self._limit, self._apis = limit, apis
        self._clients: set[Abortable] = set()
        self._unidentified: OrderedDict[Abortable, tuple[float, Callable[[], bool]]] = OrderedDict()
        """The clients that may not have identified themselves, each with the time of its admission, oldest first."""
        self.reserve: dict[Abortable, Callable[[], bool]] = {}
        """The connections beyond the limit, each with its `is_identified`, the least recently used first."""
        self._administrators: set[Abortable] = set()
        self._borrowed = 0
        self.refused = 0
        self._logged_at = -math.inf

    @property
    def available(self) -> int:
        """The number of further clients that fit into the limit."""
        return self._limit - len(self._clients) - self._borrowed

    @property
    def problem(self) -> str:
        """What to tell the operator; empty while there is room."""
        return "" if self.available else (
            f"limits.connections ({self._limit}) is reached for {self._apis} clients; find leaked connections with "
            "`fastkv inspect clients`, or raise the limit"
        )  # fmt: skip

    def add(self, connection: Abortable, is_identified: Callable[[], bool] = lambda: True) -> None:
        """Count a new connection as a client, or else put it into the reserve."""
        if not self._add_client(connection, is_identified):
            self.reserve[connection] = is_identified
            if len(self.reserve) - len(self._administrators) > MAX_NEW:
                self._close(next(each for each in self.reserve if each not in self._administrators))
                self._count_refusal()

    def admit(self, connection: Abortable) -> bool:
        """Make a connection in the reserve a client. Return False if there is no room, so that it must be refused."""
        if not self._add_client(connection, self.reserve[connection]):
            self._count_refusal()
            return False
        del self.reserve[connection]
        self._administrators.discard(connection)
        return True

    def protect(self, connection: Abortable) -> None:
        """Keep new connections from replacing one in the reserve, because it administers the node."""
        self.reserve[connection] = self.reserve.pop(connection)
        self._administrators.add(connection)
        if len(self._administrators) > MAX_ADMINISTRATORS:
            self._close(next(each for each in self.reserve if each in self._administrators))

    def remove(self, connection: Abortable) -> None:
        """Stop counting a connection that has closed, or that belongs to a peer."""
        self._clients.discard(connection)
        self._unidentified.pop(connection, None)
        self.reserve.pop(connection, None)
        self._administrators.discard(connection)

    def borrow(self) -> bool:
        """Take a client's place for an outgoing connection. Return False if that would leave too few for clients."""
        if self.available <= self._limit // KEPT_SHARE:
            return False
        self._borrowed += 1
        return True

    def give_back(self) -> None:
        """Return a borrowed place."""
        self._borrowed -= 1

    def _add_client(self, connection: Abortable, is_identified: Callable[[], bool]) -> bool:
        now = time.monotonic()
        while not self.available and self._unidentified:
            oldest, (admitted_at, has_identified) = next(iter(self._unidentified.items()))
            if now - admitted_at < REPLACEABLE_AFTER_S:
                break
            del self._unidentified[oldest]
            if not has_identified():
                log.info("closing a silent or unauthenticated connection to accept a new one (limits.connections)")
                self._close(oldest)
        if not self.available:
            return False
        self._clients.add(connection)
        self._unidentified[connection] = now, is_identified
        return True

    def _close(self, connection: Abortable) -> None:
        self.remove(connection)
        connection.abort()

    def _count_refusal(self) -> None:
        self.refused += 1
        if (now := time.monotonic()) - self._logged_at >= LOG_INTERVAL_S:
            self._logged_at = now
            log.warning("refusing a connection: %s", self.problem)
