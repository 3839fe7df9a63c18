"""Timeouts keep their meaning in a task that cleans up after its cancellation."""

import asyncio
import contextlib

import fastkv
from fastkv.client import AsyncClient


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
