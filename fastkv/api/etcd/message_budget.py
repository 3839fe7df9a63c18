"""Treats a large message of a WebSocket like a large body: it may have to wait for memory, and must arrive in time."""

import asyncio
from collections.abc import Callable

from fastkv.api.http.connection.protocol import PROGRESS_BYTES, Server, State
from fastkv.api.http.connection.server import TIME_LIMITS_S
from fastkv.api.receive_budget import LARGE_BYTES, Reservation


class MessageBudget:
    """One socket's part of the server's budgets. `on_granted` is called when a wait for memory has ended."""

    def __init__(self, server: Server, on_granted: Callable[[], None], on_timeout: Callable[[], None]) -> None:
        self._server = server
        self._on_granted = on_granted
        self._on_timeout = on_timeout
        self._incomplete_bytes = 0
        self._reservation: Reservation | None = None
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_waiting(self) -> bool:
        """Whether the socket must not receive more yet."""
        return self._reservation is not None and self._reservation.is_waiting

    def update(self, incomplete_bytes: int, complete_bytes: int) -> bool:
        """Record the sizes of the message that is arriving and of the one in use. Return False if there is no room."""
        if max(incomplete_bytes, complete_bytes) < LARGE_BYTES:
            self.release()
            return True
        if self._reservation is None:
            self._reservation = self._server.receive_budget.reserve(self._continue)
        if incomplete_bytes < LARGE_BYTES:
            self._reservation.is_complete = True
            self._set_incomplete(0)
            return True
        self._reservation.update(incomplete_bytes + complete_bytes)
        self._set_incomplete(incomplete_bytes)
        return self._server.body_budget.used_bytes <= self._server.body_budget.limit_bytes

    def release(self) -> None:
        """Return the memory."""
        if self._reservation is not None:
            self._reservation.release()
            self._reservation = None
            self._set_incomplete(0)

    def _set_incomplete(self, nbytes: int) -> None:
        before_bytes = self._incomplete_bytes
        self._incomplete_bytes = nbytes
        self._server.body_budget.used_bytes += nbytes - before_bytes
        if not nbytes or not before_bytes or nbytes // PROGRESS_BYTES != before_bytes // PROGRESS_BYTES:
            self._restart_timer()

    def _restart_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._incomplete_bytes:
            self._timer = asyncio.get_running_loop().call_later(TIME_LIMITS_S[State.RECEIVING], self._expire)

    def _expire(self) -> None:
        self._restart_timer()
        if not self.is_waiting:
            self._on_timeout()

    def _continue(self) -> None:
        self._restart_timer()
        self._on_granted()
