"""Holds pub/sub messages from other nodes until this node has applied the log entries that precede them.

Messages bypass the log. A node that lags could otherwise deliver a message before one that the publisher's earlier
script published, or to a user whose removal was acknowledged before the message was published. All messages that arrive
during one read round share the next round.
"""

import asyncio
import logging
from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv.service.requests.encoded import Deliver

log = logging.getLogger(__name__)

MIN_HELD_BYTES = 16 << 20
MESSAGE_BYTES = 512
"""The memory of a held message, besides its text."""
RELEASED_MESSAGES = 16_384
"""No more are delivered without a pause. The rest waits for the next round."""


class _Kind(Enum):
    MESSAGE = auto()
    EARLY = auto()
    """A message that has arrived before a log entry that it must follow."""
    IN_LINE = auto()
    """Needs no round itself, and only keeps its place among the messages."""


class _Held(NamedTuple):
    kind: _Kind
    deliver: Callable[[], object]
    nbytes: int


class HeldMessages:
    """Delivers messages in order. Each that is held waits for a call of `confirm` that began after it arrived.

    With `checks_permissions`, all messages are held, and dropped if there are too many or `confirm` fails. Otherwise
    only the order is at stake, so they are delivered instead. `on_dropped` is called for each loss.
    """

    def __init__(
        self,
        confirm: Callable[[Deliver], None],
        *,
        checks_permissions: Callable[[], bool],
        on_dropped: Callable[[], object] = lambda: None,
        limit_bytes: int = 0,
    ) -> None:
        self._limit_bytes = max(limit_bytes, MIN_HELD_BYTES)
        self._on_dropped = on_dropped
        self._confirm = confirm
        self._checks_permissions = checks_permissions
        self._held: list[_Held] = []
        self._held_bytes = 0
        self._before_early = 0
        """How many of the oldest items precede the first early message."""
        self._covered: int | None = None
        """How many of the oldest items the round in progress covers; None if there is no round."""
        self._dropping = False

    def add(self, deliver: Callable[[], object], nbytes: int, *, is_early: bool) -> None:
        """Deliver or hold a message from a peer. `is_early` means that it follows an entry that is not applied yet."""
        while self._is_full():
            if self._checks_permissions():
                self._report_loss("too many are waiting")
                return
            self._release(min(len(self._held), RELEASED_MESSAGES))
        if not (self._checks_permissions() or is_early or self._held):
            deliver()
            return
        if not is_early and self._before_early == len(self._held):
            self._before_early += 1
        self._held.append(_Held(_Kind.EARLY if is_early else _Kind.MESSAGE, deliver, nbytes))
        self._held_bytes += nbytes
        self._start_round()

    def add_applied(self, deliver: Callable[[], object], nbytes: int) -> None:
        """Deliver a message from the log after the held messages, but before the early ones, which wait for the log."""
        self._insert(self._before_early, _Held(_Kind.IN_LINE, deliver, nbytes))

    def call_when_delivered(self, done: Callable[[], object]) -> None:
        """Call `done` after the messages that are held now, or immediately if the limits are reached."""
        self._insert(len(self._held), _Held(_Kind.IN_LINE, done, 0))

    async def wait_until_delivered(self) -> None:
        """Wait for `call_when_delivered`."""
        delivered = asyncio.Event()
        self.call_when_delivered(delivered.set)
        await delivered.wait()

    def _insert(self, position: int, item: _Held) -> None:
        if not position or self._is_full():
            item.deliver()
            return
        self._held.insert(position, item)
        self._held_bytes += item.nbytes
        if position <= self._before_early:
            self._before_early += 1
        if self._covered is not None and position <= self._covered:
            self._covered += 1

    def _is_full(self) -> bool:
        return self._held_bytes + MESSAGE_BYTES * len(self._held) >= self._limit_bytes

    def _start_round(self) -> None:
        if self._held and self._covered is None:
            self._covered = len(self._held)
            self._confirm(self._finish_round)

    def _finish_round(self, status: int, flags: int, revision: int, payload: bytes) -> None:
        covered, self._covered = self._covered or 0, None
        if status == Status.OK or not self._checks_permissions():
            self._dropping = False
            self._release(min(covered, RELEASED_MESSAGES))
        elif status not in (Status.NO_LEADER, Status.TIMEOUT):      # these two are retried
            if status != Status.SHUTTING_DOWN:
                self._report_loss(Status(status).name)
            self._release(covered, drops_messages=True)
        self._start_round()

    def _release(self, count: int, *, drops_messages: bool = False) -> None:
        done, self._held = self._held[:count], self._held[count:]
        self._held_bytes -= sum(item.nbytes for item in done)
        early = (position for position, item in enumerate(self._held) if item.kind is _Kind.EARLY)
        self._before_early = next(early, len(self._held))
        if self._covered is not None:
            self._covered = max(0, self._covered - count)
        for item in done:
            if item.kind is _Kind.IN_LINE or not drops_messages:
                item.deliver()

    def _report_loss(self, reason: str) -> None:
        self._on_dropped()
        if not self._dropping:
            self._dropping = True
            log.warning("dropping pub/sub messages because this node cannot confirm its permissions: %s", reason)
