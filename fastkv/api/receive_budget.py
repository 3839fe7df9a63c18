"""Bounds the memory of large requests by making their clients wait (docs/adr/0091).

A connection receives more than LARGE_BYTES of a request only into a reservation, which grows with the request and lasts
until the response. Incomplete requests could fill the budget and wait for each other forever. So one request at a time
has the *turn*, and may exceed the budget. It loses the turn if it stalls.
"""

import asyncio
import itertools
from collections.abc import Callable
from operator import attrgetter

from fastkv.config import Limits
from fastkv.config.memory_budget import MemoryBudget

LARGE_BYTES = 64 << 10
CHECK_S = 0.5
MIN_PROGRESS_BYTES = 128 << 10
"""A request keeps the turn while it receives this much between two checks."""
RESPONSE_CHECKS = 10
"""A complete request keeps the turn for this many checks. It may be one that blocks, such as BLPOP."""


class Reservation:
    """The memory for one request. `on_granted` is called from the event loop when a wait has ended."""

    def __init__(self, budget: ReceiveBudget, number: int, on_granted: Callable[[], object]) -> None:
        self._budget, self.number, self.on_granted = budget, number, on_granted
        self.granted_bytes = self.wanted_bytes = self.received_bytes = 0
        self.is_complete = False
        """Whether the request awaits its response. The connection sets it."""

    @property
    def is_waiting(self) -> bool:
        """Whether the connection must not receive more of the request yet."""
        return self.wanted_bytes > self.granted_bytes

    @property
    def has_turn(self) -> bool:
        """Whether it may exceed the budget."""
        return self._budget.turn is self

    def update(self, received_bytes: int, wanted_bytes: int = 0) -> bool:
        """Record how much has arrived, and return whether to continue receiving.

        The reservation grows to `wanted_bytes`. By default, it grows to twice the request whenever it is used up.
        """
        self.received_bytes = received_bytes
        if not wanted_bytes and received_bytes >= self.granted_bytes:
            wanted_bytes = 2 * received_bytes
        if wanted_bytes > self.wanted_bytes:
            self.wanted_bytes = wanted_bytes
            self._budget.grow(self)
        return not self.is_waiting

    def release(self) -> None:
        """Return the memory, and stop waiting."""
        self._budget.release(self)


class ReceiveBudget:
    """The reservations of many connections. Older requests are served first."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self._numbers = itertools.count()
        self._waiting: set[Reservation] = set()
        self.turn: Reservation | None = None
        self._timer: asyncio.TimerHandle | None = None

    @classmethod
    def of(cls, limits: Limits) -> ReceiveBudget:
        """Return a budget of the size that `limits.memory_bytes` allows."""
        return cls(MemoryBudget.of(limits.memory_bytes).receive_bytes)

    def reserve(self, on_granted: Callable[[], object]) -> Reservation:
        """Return an empty reservation."""
        return Reservation(self, next(self._numbers), on_granted)

    def grow(self, reservation: Reservation) -> None:
        """Grant what a reservation wants, or queue it."""
        if reservation is self.turn:
            self._grant(reservation)
        else:
            self._waiting.add(reservation)
            self._serve_waiting(reservation)

    def release(self, reservation: Reservation) -> None:
        """Pass a reservation's memory on to those that wait."""
        self.used_bytes -= reservation.granted_bytes
        reservation.granted_bytes = reservation.wanted_bytes = 0
        self._waiting.discard(reservation)
        if reservation is self.turn:
            self._end_turn()
        self._serve_waiting()

    def _grant(self, reservation: Reservation) -> None:
        self.used_bytes += reservation.wanted_bytes - reservation.granted_bytes
        reservation.granted_bytes = reservation.wanted_bytes

    def _serve_waiting(self, caller: Reservation | None = None) -> None:
        while self._waiting:
            oldest = min(self._waiting, key=attrgetter("number"))
            if self.used_bytes + oldest.wanted_bytes - oldest.granted_bytes > self.limit_bytes:
                if self.turn is not None:
                    return
                self._extend_turn(oldest, RESPONSE_CHECKS)
            self._waiting.remove(oldest)
            self._grant(oldest)
            if oldest is not caller:
                asyncio.get_running_loop().call_soon(oldest.on_granted)

    def _extend_turn(self, turn: Reservation, checks_left: int) -> None:
        self.turn = turn
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(CHECK_S, self._check, turn, turn.received_bytes, checks_left)

    def _check(self, turn: Reservation, before_bytes: int, checks_left: int) -> None:
        if turn.received_bytes - before_bytes >= MIN_PROGRESS_BYTES:
            self._extend_turn(turn, checks_left)
        elif turn.is_complete and checks_left > 1:
            self._extend_turn(turn, checks_left - 1)
        else:
            self._end_turn()
            self._serve_waiting()

    def _end_turn(self) -> None:
        assert self._timer is not None
        self._timer.cancel()
        self.turn = self._timer = None
