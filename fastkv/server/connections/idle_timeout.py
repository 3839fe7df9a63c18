"""Closes Redis connections that are idle for longer than `server.redis_timeout_s`, like `timeout` in Redis."""

import asyncio
import logging
import time
from collections.abc import Iterator

from fastkv._core.redis.connection.redis_connection import RedisConnection
from fastkv.api.binary.server import BinaryServer
from fastkv.api.redis.server import RedisServer
from fastkv.api.redis.session import Session
from fastkv.service.diagnostics.live_settings import REDIS_TIMEOUT, LiveSettings
from fastkv.service.requests.slices import run_in_slices

log = logging.getLogger(__name__)

SWEEP_S = 1


class IdleTimeout:
    """Sweeps the connections while a timeout is set. Its times are whole seconds, like those of the connections."""

    def __init__(self, settings: LiveSettings, binary: BinaryServer, redis: RedisServer) -> None:
        self._settings, self._binary, self._redis = settings, binary, redis
        self._is_scheduled = False
        self._unread: dict[RedisConnection, int] = {}
        """The unread bytes at the last sweep. A change shows that a client is still reading a long reply."""

    def start(self) -> None:
        """Apply the setting, now and whenever it changes."""
        self._settings.on_change(REDIS_TIMEOUT, self._schedule)
        self._schedule()

    def _schedule(self) -> None:
        if not self._settings.values[REDIS_TIMEOUT]:
            self._unread = {}
        elif not self._is_scheduled:
            self._is_scheduled = True
            # The time is fixed now: after a stall, the timer runs before the input that has arrived meanwhile is read.
            sweep = self._sweep(int(time.monotonic()) + SWEEP_S)
            asyncio.get_running_loop().call_later(SWEEP_S, run_in_slices, sweep)

    def _sweep(self, now_s: int) -> Iterator[None]:
        unread_before, self._unread = self._unread, {}
        for connection, session in list(self._redis.connections.items()):
            if session.is_open:
                if unread := connection.unread:
                    self._unread[connection] = unread
                if unread != unread_before.get(connection, 0) or _waits_for_node(connection, session):
                    session.subscriber.served_s = int(time.monotonic()) + SWEEP_S   # it may last until the next sweep
                elif self._is_too_long(now_s - max(connection.active_s, session.subscriber.served_s)):
                    log.debug("closing the idle Redis client at %s (%s)", session.info.peer, REDIS_TIMEOUT)
                    session.connection.close()
            yield
        for each in list(self._binary.connections):
            if each.silent and self._is_too_long(now_s - each.active_s):      # only Redis clients send nothing
                each.close()
            yield
        self._is_scheduled = False
        self._schedule()

    def _is_too_long(self, idle_s: int) -> bool:
        timeout_s: int = self._settings.values[REDIS_TIMEOUT]
        return 0 < timeout_s < idle_s


def _waits_for_node(connection: RedisConnection, session: Session) -> bool:
    return connection.is_busy or session.subscriber.count > 0 or session.subscriber in session.clients.monitor.viewers
