"""Timeouts keep their meaning in a task that cleans up after its cancellation, which they lose on Python 3.11.2."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

import fastkv
from fastkv.client import AsyncClient
from fastkv.client.time_limit import TimeLimit


async def test_a_cancelled_task_can_wait_for_its_last_changes(kv: AsyncClient) -> None:
    async def clean_up(watch: fastkv.Watch) -> list[fastkv.Change]:
        asyncio.current_task().cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        return await watch.next_page(timeout=0.01)

    async with kv.watch(prefix="k") as watch:
        task = asyncio.create_task(clean_up(watch))
        await asyncio.wait([task])
    assert not task.cancelled()
    assert task.result() == []


async def test_a_cancellation_that_coincides_with_the_limit_is_not_lost() -> None:
    async def wait() -> None:
        async with TimeLimit.after(0):
            asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
            await asyncio.Event().wait()

    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(wait())
