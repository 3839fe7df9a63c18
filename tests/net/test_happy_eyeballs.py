"""Attempts side by side: the first to succeed counts, and nothing of the others is left."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from fastkv.net.happy_eyeballs import AllFailed, race

Attempt = Callable[[], Coroutine[Any, Any, str]]
NEVER_S = 3600.0


class Attempts:
    """What was begun, and what was thrown away."""

    def __init__(self) -> None:
        self.log: list[str] = []

    def hangs(self, name: str) -> Attempt:
        async def attempt() -> str:
            self.log.append(f"{name} begins")
            try:
                await asyncio.Event().wait()
            finally:
                self.log.append(f"{name} ends")
            raise AssertionError

        return attempt

    def fails(self, name: str) -> Attempt:
        async def attempt() -> str:
            self.log.append(f"{name} begins")
            raise OSError(f"{name} failed")

        return attempt

    def succeeds(self, name: str) -> Attempt:
        async def attempt() -> str:
            self.log.append(f"{name} begins")
            return name

        return attempt

    async def race(self, *attempts: Attempt, stagger_s: float = NEVER_S) -> str:
        return await race(attempts, lambda made: self.log.append(f"{made} thrown away"), stagger_s=stagger_s)


async def test_no_other_attempt_starts_if_the_first_succeeds() -> None:
    attempts = Attempts()
    assert await attempts.race(attempts.succeeds("a"), attempts.succeeds("b")) == "a"
    assert attempts.log == ["a begins"]


async def test_the_next_attempt_starts_after_a_failure_or_a_delay() -> None:
    attempts = Attempts()
    assert await attempts.race(attempts.fails("a"), attempts.succeeds("b")) == "b"
    silent = attempts.hangs("c"), attempts.hangs("d"), attempts.succeeds("e")
    assert await attempts.race(*silent, stagger_s=0.001) == "e"
    await asyncio.sleep(0)
    assert attempts.log == ["a begins", "b begins", "c begins", "d begins", "e begins", "c ends", "d ends"]


async def test_every_attempt_s_error_is_reported() -> None:
    attempts = Attempts()
    with pytest.raises(AllFailed, match="a failed; b failed") as failed:
        await attempts.race(attempts.fails("a"), attempts.fails("b"))
    assert [str(error) for error in failed.value.errors] == ["a failed", "b failed"]
    with pytest.raises(AllFailed):
        await attempts.race()


async def test_the_second_of_two_simultaneous_successes_is_discarded() -> None:
    attempts, both = Attempts(), asyncio.Event()

    def waits(name: str) -> Attempt:
        async def attempt() -> str:
            if name == "b":
                both.set()
            await both.wait()
            return name

        return attempt

    assert await attempts.race(waits("a"), waits("b"), stagger_s=0.001) in ("a", "b")
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert len(attempts.log) <= 1


async def test_a_cancelled_race_leaves_nothing_running() -> None:
    attempts = Attempts()
    running = asyncio.create_task(attempts.race(attempts.hangs("a")))
    await asyncio.sleep(0)      # the race begins, and
    await asyncio.sleep(0)      # its first attempt
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    await asyncio.sleep(0)
    assert attempts.log == ["a begins", "a ends"]
