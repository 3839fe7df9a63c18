"""Holds pub/sub messages from other nodes until this node has the current permissions.

Messages bypass the log. A node that lags could otherwise deliver a message to a user whose removal was acknowledged
before the message was published. All messages that arrive during one read round share the next round.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from fastkv._core.codes import Status
from fastkv.service.encoded import Deliver

log = logging.getLogger(__name__)

MAX_HELD_MESSAGES = 16_384
MAX_HELD_BYTES = 16 << 20


class HeldMessages:
    """Passes messages to `deliver` in order, each after a call of `confirm` that began after the message arrived."""

    def __init__(self, confirm: Callable[[Deliver], None], deliver: Callable[[bytes, bytes], object]) -> None:
        self._confirm = confirm
        self._deliver = deliver
        self._held: list[tuple[bytes, bytes]] = []
        self._held_bytes = 0
        self._covered = 0
        """How many of the oldest messages the round in progress covers; 0 if there is no round."""
        self._dropping = False

    def add(self, channel: bytes, message: bytes) -> None:
        """Hold a message, or drop it if too many are held."""
        if len(self._held) >= MAX_HELD_MESSAGES or self._held_bytes >= MAX_HELD_BYTES:
            self._warn("too many are waiting")
            return
        self._held.append((channel, message))
        self._held_bytes += len(channel) + len(message)
        self._start_round()

    def _start_round(self) -> None:
        if self._held and not self._covered:
            self._covered = len(self._held)
            self._confirm(self._finish_round)

    def _finish_round(self, status: int, flags: int, revision: int, payload: bytes) -> None:
        covered, self._covered = self._covered, 0
        if status not in (Status.NO_LEADER, Status.TIMEOUT):        # these two are retried
            done, self._held = self._held[:covered], self._held[covered:]
            self._held_bytes -= sum(len(channel) + len(message) for channel, message in done)
            if status == Status.OK:
                self._dropping = False
                for channel, message in done:
                    self._deliver(channel, message)
            elif status != Status.SHUTTING_DOWN:
                self._warn(Status(status).name)
        self._start_round()

    def _warn(self, reason: str) -> None:
        if not self._dropping:
            self._dropping = True
            log.warning("dropping pub/sub messages because this node cannot confirm its permissions: %s", reason)
