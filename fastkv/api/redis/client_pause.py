"""The state of CLIENT PAUSE on one node (docs/adr/0148).

During a pause, the connections leave every command to `dispatch`, which holds it here. The compiled path has no check.
"""

import asyncio
import logging
from collections.abc import Collection
from enum import IntEnum
from typing import Protocol

from fastkv._core.marks import mark

log = logging.getLogger(__name__)

MAX_TIMER_S = 86_400.0
POLL_S = 0.002


class PauseMode(IntEnum):
    """What a pause holds. A command is held by the modes from its own upwards."""

    NONE = 0
    WRITE = 1
    ALL = 2


class Pausable(Protocol):
    """A session."""

    def on_pause_changed(self) -> None:
        """Send the next commands through `dispatch`, and let a held one check whether it may continue."""

    @property
    def may_be_writing(self) -> bool:
        """Whether a command that has started may still write."""


class ClientPause:
    """Whether the Redis clients of this node are paused, and until when."""

    def __init__(self, sessions: Collection[Pausable]) -> None:
        self._sessions = sessions
        self.mode = PauseMode.NONE
        self._ends_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    @property
    def left_ms(self) -> int:
        """The time until the pause ends, or 0."""
        return max(0, round(1000 * (self._ends_at - asyncio.get_running_loop().time()))) if self.mode else 0

    def begin(self, mode: PauseMode, duration_ms: int) -> None:
        """Start or extend the pause. As in Redis, the stricter mode and the later end apply."""
        ends_at = asyncio.get_running_loop().time() + duration_ms / 1000
        self._ends_at = max(self._ends_at, ends_at)
        self._set_mode(max(self.mode, mode))
        log.warning("pausing Redis clients for %d ms: CLIENT PAUSE %s", self.left_ms, self.mode.name)
        if self._timer is None:
            self._on_timer()

    def end(self) -> None:
        """End the pause, if there is one."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._ends_at = None, 0.0
        if self.mode:
            log.info("Redis clients are no longer paused")
            self._set_mode(PauseMode.NONE)

    async def wait_for_writes(self) -> None:
        """Wait until the writes that started before the pause have their replies, or the pause is over."""
        writing = list(self._sessions)
        # The compiled connections have no callback for this.
        while self.mode and (writing := [each for each in writing if each.may_be_writing]):
            mark("pause waited for a write")
            await asyncio.sleep(POLL_S)

    def _on_timer(self) -> None:
        if left_ms := self.left_ms:
            self._timer = asyncio.get_running_loop().call_later(min(left_ms / 1000, MAX_TIMER_S), self._on_timer)
        else:
            self.end()

    def _set_mode(self, mode: PauseMode) -> None:
        self.mode = mode
        for session in self._sessions:
            session.on_pause_changed()
