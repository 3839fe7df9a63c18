"""When a route sends its batches."""

import asyncio

import pytest

from fastkv._core.frontend.replies import CallbackSink, Outbox
from fastkv.chaos.local.polling import until
from fastkv.service.cross_shard.command_lane import FULL_BYTES, RETURN_ITERATIONS, Lane

pytestmark = pytest.mark.anyio


class Shard:
    """Holds each batch until it is answered."""

    def __init__(self, max_wait_s=3600):
        self.lane = Lane(8 * FULL_BYTES, asyncio.ensure_future, self._send, max_wait_s)
        self.batches = []
        self._answers = []

    async def _send(self, batch):
        self.batches.append(batch)
        self._answers.append(asyncio.get_running_loop().create_future())
        await self._answers[-1]

    async def join(self, clients):
        """Let clients join in one iteration. As for connections, the length of their batch stays 0."""
        batches = [self.lane.open() for _ in range(clients)]
        await asyncio.sleep(0)
        return batches[-1] if batches else None

    async def answer(self):
        self._answers.pop(0).set_result(None)
        await asyncio.sleep(0)


async def test_a_lone_client_never_waits():
    shard = Shard()
    for _ in range(3):
        assert [await shard.join(1)] == shard.batches[-1:]
        await shard.answer()
    assert not shard.lane.running


async def test_clients_that_return_in_different_iterations_share_a_batch_with_those_that_have_waited():
    shard = Shard()
    first, second = await shard.join(3), await shard.join(2)
    await shard.answer()
    for clients in 1, 0, 0, 1, 1:
        assert shard.batches == [first]
        assert await shard.join(clients) in (second, None)
    await shard.join(0)
    assert shard.batches == [first, second]
    await shard.answer()


async def test_clients_that_do_not_return_delay_one_batch():
    shard = Shard()
    await shard.join(5)
    await shard.answer()
    second = await shard.join(1)
    for _ in range(RETURN_ITERATIONS):
        await shard.join(0)
    assert shard.batches[1:] == [second]
    await shard.answer()
    assert [await shard.join(1)] == shard.batches[2:]
    await shard.answer()


async def test_a_full_batch_does_not_wait_for_the_previous_one():
    shard = Shard()
    first, full = await shard.join(5), shard.lane.open()
    full.add(CallbackSink(Outbox(), print), 0, [[b"set", b"key", bytes(FULL_BYTES)]])
    await shard.join(0)
    assert shard.batches == [first, full]
    await shard.answer()
    await shard.answer()


async def test_a_batch_is_sent_although_the_previous_one_never_ends():
    shard = Shard(max_wait_s=0.001)
    batches = [await shard.join(1), await shard.join(1)]
    await until(lambda: shard.batches == batches)
    await shard.answer()
    await shard.answer()
