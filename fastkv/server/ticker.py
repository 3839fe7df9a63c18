"""Generates a node's ticks, and lets the node sleep while it is idle.

Event-loop timers have a resolution of one millisecond. A timer for less would fire immediately, again and again until
the clock advances, and the loop would spin for half of its idle time. So a timer here waits at least one millisecond,
and a late tick shortens the wait for the next.

A busy node has one timer per tick, and an idle node has one timer for many ticks. Events during such a sleep must see
the elapsed ticks: call `count` before the node handles an event, and `reschedule` afterwards.
"""

import math
from collections.abc import Callable
from typing import Final, Protocol

TIMER_S: Final = 0.001
"""The timer resolution of uvloop and epoll."""
PAUSE_TICKS: Final = 2
"""A timer that is this many ticks late indicates a pause."""


class Timer(Protocol):
    """The handle that `call_later` returns."""

    def cancel(self) -> None:
        """Cancel the callback."""


class Loop(Protocol):
    """The part of an event loop that the ticker uses."""

    def time(self) -> float:
        """Return the loop's time in seconds."""

    def call_later(self, delay: float, callback: Callable[[], None]) -> Timer:
        """Call `callback` after `delay` seconds."""


class Ticker:
    """Calls `on_ticks(count)` with the number of `tick_s`-second ticks that have elapsed since the previous call.

    `idle_ticks()` returns how many ticks the node may sleep if nothing happens. After a pause (a stopped process, or a
    suspended or overloaded machine), it counts `max_catch_up` ticks, or the ticks slept minus `max_catch_up` if that is
    more, and discards the rest. So nodes that were paused together receive each other's messages before any of them
    considers the others dead.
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
        self._loop, self._time = loop, loop.time
        self._tick_s = tick_s
        self._on_ticks = on_ticks
        self._max_catch_up = max_catch_up
        self._idle_ticks = idle_ticks
        self._counted = 0.0
        """The loop time up to which ticks have been counted."""
        self._sleep_ticks = 1
        """The number of ticks for which the timer was set."""
        self.due = 0.0
        """The loop time for which the timer was set."""
        self._timer: Timer | None = None

    def start(self) -> None:
        """Start counting."""
        self._counted = self._time()
        self._set_timer(1)

    def stop(self) -> None:
        """Stop counting."""
        if self._timer is not None:
            self._timer.cancel()

    def count(self) -> None:
        """Count the ticks that elapsed during a sleep, so that the next event is handled at the current time."""
        if self._sleep_ticks > 1:
            self._advance(self._passed())

    def reschedule(self) -> None:
        """Shorten the current sleep if an event has given the node earlier work."""
        if self._sleep_ticks > 1:
            ticks = self._idle_ticks()
            if self._counted + ticks * self._tick_s < self.due:
                self.stop()
                self._set_timer(ticks)

    def _passed(self) -> int:
        return int((self._time() - self._counted) / self._tick_s + 1e-6)

    def _advance(self, passed: int) -> None:
        if passed > 0:
            self._counted += passed * self._tick_s
            slept = min(passed, self._sleep_ticks) - (self._max_catch_up if self._has_paused() else 0)
            self._on_ticks(max(slept, min(passed, self._max_catch_up)))

    def _has_paused(self) -> bool:
        return self._time() - self.due >= PAUSE_TICKS * self._tick_s

    def _set_timer(self, ticks: int) -> None:
        self._sleep_ticks = ticks
        self.due = self._counted + ticks * self._tick_s
        periods = math.ceil((self.due - self._time()) / TIMER_S - 1e-6)     # round 5.0000001 ms to 5
        self._timer = self._loop.call_later(max(periods, 1) * TIMER_S, self._on_timer)

    def _on_timer(self) -> None:
        passed = self._passed()
        if 1 < self._sleep_ticks < passed and not self._has_paused():
            passed = self._sleep_ticks         # let the node read pending input before counting more ticks
        self._advance(passed)
        self._set_timer(self._idle_ticks())
