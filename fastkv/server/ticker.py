"""Counts the ticks of a node's time, and lets the node sleep while it has nothing to do.

A loop counts in whole milliseconds. A timer for what is left of one would be due at once, and again, until the clock
has moved: the loop would spin for half of its idle time. So a timer here waits for a millisecond at least, and a tick
that comes late shortens the wait for the next one.

While the node works, every tick has its timer. A node that may rest has one for many ticks, and whatever happens
meanwhile has to find the ticks counted: `count` before the node hears something, `reschedule` once it has dealt with it.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final, Protocol

TIMER_S: Final = 0.001
"""How fine the timers of uvloop and of epoll are."""
PAUSE_TICKS: Final = 2
"""A timer that is so late shows a pause."""


class Timer(Protocol):
    """What `call_later` answers."""

    def cancel(self) -> None:
        """Do not call."""


class Loop(Protocol):
    """What is needed of an event loop."""

    def time(self) -> float:
        """Its clock, in seconds."""

    def call_later(self, delay: float, callback: Callable[[], None]) -> Timer:
        """Call `callback` after so many seconds."""


class Ticker:
    """Calls `on_ticks(count)` with how many ticks of `tick_s` seconds have passed since the call before.

    `idle_ticks` says how many ticks may pass at once if nothing happens meanwhile. After a pause (a stopped process, a
    suspended machine, a busy one) `max_catch_up` are counted, or `max_catch_up` fewer than were rested: the others are forgotten. So
    nodes that have stood still together hear each other before one of them takes the others for gone.
    """

    def __init__(
        self,
        loop: Loop,
        tick_s: float,
        on_ticks: Callable[[int], None],
        *,
        max_catch_up: int,
        idle_ticks: Callable[[], int] = lambda: 1,
    ) -> None:
        self._loop = loop
        self._tick_s = tick_s
        self._on_ticks = on_ticks
        self._max_catch_up = max_catch_up
        self._idle_ticks = idle_ticks
        self._counted = 0.0
        """The loop's time up to which ticks have been counted."""
        self._sleep_ticks = 1
        """For how many ticks the timer was set."""
        self._due = 0.0
        self._timer: Timer | None = None

    def start(self) -> None:
        """Begin to count."""
        self._counted = self._loop.time()
        self._set_timer(1)

    def stop(self) -> None:
        """Stop counting."""
        if self._timer is not None:
            self._timer.cancel()

    def count(self) -> None:
        """Count what has passed while the node rested: what it hears now, it hears now."""
        if self._sleep_ticks > 1:
            self._advance(self._passed())

    def reschedule(self) -> None:
        """Something has happened while the node rested: wake it earlier if it has something to do earlier."""
        if self._sleep_ticks > 1:
            ticks = self._idle_ticks()
            if self._counted + ticks * self._tick_s < self._due:
                self.stop()
                self._set_timer(ticks)

    def _passed(self) -> int:
        return int((self._loop.time() - self._counted) / self._tick_s + 1e-6)

    def _advance(self, passed: int) -> None:
        if passed > 0:
            self._counted += passed * self._tick_s
            slept = min(passed, self._sleep_ticks) - (self._max_catch_up if self._has_paused() else 0)
            self._on_ticks(max(slept, min(passed, self._max_catch_up)))

    def _has_paused(self) -> bool:
        return self._loop.time() - self._due >= PAUSE_TICKS * self._tick_s

    def _set_timer(self, ticks: int) -> None:
        self._sleep_ticks = ticks
        self._due = self._counted + ticks * self._tick_s
        periods = math.ceil((self._due - self._loop.time()) / TIMER_S - 1e-6)     # 5.0000001 ms are 5
        self._timer = self._loop.call_later(max(periods, 1) * TIMER_S, self._on_timer)

    def _on_timer(self) -> None:
        passed = self._passed()
        if 1 < self._sleep_ticks < passed and not self._has_paused():
            passed = self._sleep_ticks         # the node reads what has arrived meanwhile before it counts any more
        self._advance(passed)
        self._set_timer(self._idle_ticks())
