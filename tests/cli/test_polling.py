"""The loop of commands that wait, on a clock that only its pauses and attempts advance."""

import asyncio
from types import SimpleNamespace

import pytest

from fastkv.cli import polling


@pytest.mark.parametrize(
    ("seconds", "attempt_s", "expected"), [(0, 0, [0]), (5, 0, [0, 2, 4, 6]), (5, 1, [0, 3, 6]), (5, 9, [0])]
)
@pytest.mark.parametrize("is_async", [False, True])
def test_attempts_continue_until_one_ends_after_the_deadline(monkeypatch, is_async, seconds, attempt_s, expected):
    now_s, attempts = 0, []

    def sleep(pause_s):
        nonlocal now_s
        now_s += pause_s

    async def sleep_async(pause_s):
        sleep(pause_s)

    def attempt():
        attempts.append(now_s)
        sleep(attempt_s)

    async def wait():
        async for _ in polling.async_polls(seconds, interval_s=2):
            attempt()

    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=lambda: now_s, sleep=sleep))
    monkeypatch.setattr(polling, "asyncio", SimpleNamespace(sleep=sleep_async))
    if is_async:
        asyncio.run(wait())
    else:
        for _ in polling.polls(seconds, interval_s=2):
            attempt()
    assert attempts == expected
