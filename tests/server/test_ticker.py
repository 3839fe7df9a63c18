"""Ticks are counted, none is lost, and nothing spins between them."""

import asyncio
import heapq
from collections.abc import Callable
from dataclasses import dataclass, field

import pytest
import uvloop

from fastkv.server.ticker import Ticker


@dataclass(order=True)
class Timer:
    due_ms: int
    callback: Callable[[], None] = field(compare=False)
    cancelled: bool = field(default=False, compare=False)

    def cancel(self) -> None:
        self.cancelled = True


class Loop:
    """As uvloop counts: in whole milliseconds, timers and all."""

    def __init__(self) -> None:
        self.now_ms = 1_000
        self.timers: list[Timer] = []
        self.rung = 0

    def time(self) -> float:
        return self.now_ms / 1000

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> Timer:
        timer = Timer(self.now_ms + round(delay_s * 1000), callback)
        heapq.heappush(self.timers, timer)
        return timer

    def run(self, for_ms: int) -> None:
        for _ in range(for_ms):
            self.now_ms += 1
            for _ in range(100):        # a timer that is due again at once would never let the clock move
                if not self.timers or self.timers[0].due_ms > self.now_ms:
                    break
                timer = heapq.heappop(self.timers)
                if not timer.cancelled:
                    self.rung += 1
                    timer.callback()

    def pause(self, for_ms: int) -> None:
        self.now_ms += for_ms


@pytest.fixture
def loop() -> Loop:
    return Loop()


@pytest.mark.parametrize("tick_ms", [0.4, 1, 2.5, 5, 7.3, 20])
def test_as_many_ticks_as_time_has_passed(loop: Loop, tick_ms: float) -> None:
    counted: list[int] = []
    ticker = Ticker(loop, tick_ms / 1000, counted.append, max_catch_up=5)
    ticker.start()
    loop.run(2_000)
    assert abs(sum(counted) - 2_000 / tick_ms) <= max(1, 1 / tick_ms) + 1
    assert 0 not in counted


@pytest.mark.parametrize("tick_ms", [0.4, 1, 2.5, 5, 7.3, 20])
def test_it_wakes_up_only_when_a_tick_is_due(loop: Loop, tick_ms: float) -> None:
    ticker = Ticker(loop, tick_ms / 1000, lambda passed: None, max_catch_up=5)
    ticker.start()
    loop.run(2_000)
    assert loop.rung <= 2_000 / max(tick_ms, 1) + 2


def test_most_ticks_of_a_pause_are_discarded(loop: Loop) -> None:
    counted: list[int] = []
    ticker = Ticker(loop, 0.005, counted.append, max_catch_up=5)
    ticker.start()
    loop.run(50)
    loop.pause(1_000)
    loop.run(50)
    assert max(counted) == 5
    assert sum(counted) in (24, 25)


class IdleNode:
    """A node that may rest for `rest` ticks, and notes how many have passed and when."""

    def __init__(self, loop: Loop, rest: int) -> None:
        self.rest = rest
        self.counted: list[tuple[int, int]] = []
        self.loop = loop
        self.ticker = Ticker(
            loop, 0.005, lambda passed: self.counted.append((loop.now_ms, passed)),
            max_catch_up=5, idle_ticks=lambda: self.rest,
        )  # fmt: skip
        self.ticker.start()

    @property
    def ticks(self) -> int:
        return sum(passed for _, passed in self.counted)


def test_an_idle_node_is_woken_once_with_all_ticks(loop: Loop) -> None:
    node = IdleNode(loop, 40)
    loop.run(1_005)
    assert node.ticks == 201
    assert loop.rung == 6


def test_ticks_are_counted_before_a_message_is_handled(loop: Loop) -> None:
    node = IdleNode(loop, 40)
    loop.run(50)
    node.ticker.count()
    assert node.ticks == 10
    loop.run(2)
    node.ticker.count()
    assert node.ticks == 10


def test_it_is_woken_earlier_if_something_has_come_up(loop: Loop) -> None:
    node = IdleNode(loop, 40)
    loop.run(52)
    node.ticker.count()
    node.rest = 1
    node.ticker.reschedule()
    loop.run(10)
    assert node.counted[-2:] == [(1_055, 1), (1_060, 1)]


@pytest.mark.parametrize("pause_ms", [110, 1_000])
def test_after_a_pause_peers_get_one_heartbeat_interval(loop: Loop, pause_ms: int) -> None:
    """They may have stood still, too."""
    node = IdleNode(loop, 20)
    loop.run(10)
    loop.pause(pause_ms)
    node.rest = 1
    loop.run(20)
    assert node.ticks <= 1 + 20, "no more than it may pass in silence"


def test_woken_a_little_late_it_first_reads_what_has_arrived(loop: Loop) -> None:
    node = IdleNode(loop, 20)
    loop.run(10)
    loop.pause(100)
    loop.run(1)
    assert node.counted[-1] == (1_111, 20)        # as many as it would have slept
    node.rest = 1                                 # as it might campaign at the next one
    node.ticker.reschedule()
    loop.run(2)
    assert node.counted[-1] == (1_112, 1)         # one turn of the loop later; it may have heard something


def test_no_tick_comes_after_it_was_stopped(loop: Loop) -> None:
    counted: list[int] = []
    ticker = Ticker(loop, 0.005, counted.append, max_catch_up=5)
    ticker.start()
    loop.run(20)
    ticker.stop()
    before = sum(counted)
    loop.run(100)
    assert sum(counted) == before


def test_it_counts_by_a_real_loop() -> None:
    async def ten_ticks() -> tuple[int, float]:
        came = asyncio.Event()
        counted: list[int] = []

        def note(passed: int) -> None:
            counted.append(passed)
            if sum(counted) >= 10:
                came.set()

        loop = asyncio.get_running_loop()
        began = loop.time()
        ticker = Ticker(loop, 0.005, note, max_catch_up=5)
        ticker.start()
        async with asyncio.timeout(30):
            await came.wait()
        ticker.stop()
        return sum(counted), loop.time() - began

    counted, took_s = uvloop.run(ten_ticks())
    assert counted <= took_s / 0.005 + 1
