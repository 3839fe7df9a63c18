"""Closes the binary and Redis connections whose user, password or token is no longer valid.

Such a connection has already lost its permissions. Closing it makes its client authenticate again, perhaps with a new
password. The other APIs authenticate each request, and end their streams themselves.
"""

import asyncio

from fastkv.api.binary.server import BinaryServer
from fastkv.api.redis.server import RedisServer
from fastkv.service.access.authentication import Authenticator
from fastkv.service.access.principal import Caller


class RevokedConnections:
    """Waits `grace_s` first, so that accepted requests get their replies, such as the change of one's own password."""

    def __init__(self, authenticator: Authenticator, binary: BinaryServer, redis: RedisServer, grace_s: float) -> None:
        self._binary = binary
        self._redis = redis
        self._grace_s = grace_s
        self._batch: set[Caller] = set()
        """The callers revoked in this iteration. One change may remove thousands, which share one pass."""
        authenticator.on_revoked.append(self.close_later)

    def close_later(self, caller: Caller) -> None:
        """Close the connections of a revoked caller after the grace period."""
        if not self._batch:
            asyncio.get_running_loop().call_soon(self._start_grace)
        self._batch.add(caller)

    def _start_grace(self) -> None:
        asyncio.get_running_loop().call_later(self._grace_s, self._close, self._batch)
        self._batch = set()

    def _close(self, callers: set[Caller]) -> None:
        for connection in list(self._binary.connections):
            if connection.caller in callers:
                connection.close()
        for session in list(self._redis.connections.values()):
            if session.caller in callers:
                session.connection.close()
