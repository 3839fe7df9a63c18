"""The line behind `max_in_flight`: it may be as long as one likes, as long as it moves."""

import asyncio

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient, ClientClosed, Item
from fastkv.client.concurrency_limit import ConcurrencyLimiter
from tests.client.clock import Clock
from tests.client.relay import (
    Relay,
    Request,
    ignore,
    refuse,
)


async def test_a_moving_queue_may_take_longer_than_the_timeout(node: Relay, clock: Clock) -> None:
    async with AsyncClient(node.address, max_in_flight=1, timeout=0.5) as kv:
        node.on[Opcode.PUT] = ignore
        puts = asyncio.gather(*(kv.put(f"k{n}", "v") for n in range(20)))
        for count in range(1, 21):
            asked = await node.until_received(Opcode.PUT, count)
            await clock.advance(0.05)
            asked[-1].serve()
        assert len(await puts) == 20


async def test_a_stalled_queue_fails_all_waiters_as_not_done(node: Relay, clock: Clock) -> None:
    async with AsyncClient(node.address, max_in_flight=1, timeout=0.3) as kv:
        node.on[Opcode.PUT] = ignore
        puts = asyncio.gather(*(kv.put(f"k{n}", "v") for n in range(50)), return_exceptions=True)
        results = await clock.run_out(puts, after=node.until_received(Opcode.PUT))
        await kv.status()       # a barrier: the node has received all that was sent
        unknown = [result for result in results if isinstance(result, fastkv.OutcomeUnknown)]
        assert len(unknown) == len(node.received(Opcode.PUT)) < 4
        assert all(isinstance(result, fastkv.Timeout) for result in results if result not in unknown)


async def test_a_finished_request_wakes_only_one_waiter() -> None:
    limiter = ConcurrencyLimiter(1, timeout_s=60)
    assert limiter.try_acquire()
    began: list[int] = []

    async def wait(number: int) -> None:
        slot = limiter.wait(None)
        try:
            await slot
            began.append(number)
        except asyncio.CancelledError:
            limiter.release(slot)

    waiting = [asyncio.create_task(wait(number)) for number in range(5)]
    await asyncio.sleep(0)
    assert not limiter.try_acquire()
    waiting[1].cancel()
    for expected in ([0], [0, 2], [0, 2, 3]):
        limiter.release(0.0)
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert began == expected
    waiting[4].cancel()
    await asyncio.wait(waiting)
    assert not limiter.try_acquire(), "who gave up had no turn to give back"
    limiter.release(0.0)
    assert limiter.try_acquire()


async def test_a_permit_for_a_cancelled_request_goes_to_the_next(node: Relay) -> None:
    async with AsyncClient(node.address, max_in_flight=1) as kv:
        before = kv._cluster.acquire_slot(None)
        first, second = (asyncio.create_task(kv.put("k", value)) for value in ("1", "2"))
        await asyncio.sleep(0)
        kv._cluster.release_slot(before)
        first.cancel()
        assert await second == node.base + 1
        assert first.cancelled()
        assert len(node.received(Opcode.PUT)) == 1


async def test_a_permit_has_the_deadline_of_its_request() -> None:
    limiter = ConcurrencyLimiter(1, timeout_s=60)
    assert limiter.try_acquire()
    now = asyncio.get_running_loop().time()
    own, late = limiter.wait(now + 5), limiter.wait(now)
    with pytest.raises(fastkv.Timeout):
        await late
    limiter.release(late)
    assert not own.done()
    limiter.release(0.0)
    assert await own == now + 5


async def test_a_stall_of_the_client_is_not_blamed_on_the_node(node: Relay, clock: Clock) -> None:
    async with AsyncClient(node.address, timeout=0.2, max_in_flight=2) as kv:
        await kv.put("k", "v")

        async def put(number: int) -> int:
            if number == 5:
                clock.stall(0.5)
            return await kv.put(f"k{number}", "v")

        assert len(await asyncio.gather(*(put(number) for number in range(10)))) == 10


async def test_cancelled_queued_puts_are_not_sent_and_the_others_continue(node: Relay) -> None:
    async with AsyncClient(node.address, max_in_flight=4) as kv:
        held: list[Request] = []
        node.on[Opcode.PUT] = held.append
        puts = [asyncio.create_task(kv.put(f"k{n}", "v")) for n in range(600)]
        await node.until_received(Opcode.PUT, 4)
        for put in puts[4:500]:
            put.cancel()
        node.on[Opcode.PUT] = Request.serve
        for request in held:
            request.serve()
        assert len(await asyncio.gather(*puts[:4], *puts[500:])) == 104
        assert len(node.received(Opcode.PUT)) == 104


async def test_each_of_many_puts_gets_its_own_error(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.PUT] = refuse(Status.VALUE_TOO_LARGE, b"no", b"k3", b"k5")
    found = await asyncio.gather(*(kv.put(f"k{n}", "v") for n in range(8)), return_exceptions=True)
    assert [type(one) for one in found].count(int) == 6
    assert isinstance(found[3], fastkv.ValueTooLarge)
    assert isinstance(found[5], fastkv.ValueTooLarge)
    assert found[3] is not found[5]


async def test_unsendable_puts_fail_together_and_close_fails_queued_ones(node: Relay) -> None:
    kv = AsyncClient(node.address, max_in_flight=2)
    await kv.put("k", "v")
    node.on[Opcode.PUT] = ignore
    puts = [asyncio.create_task(kv.put(f"k{n}", "v")) for n in range(300)]
    await node.until_received(Opcode.PUT, 3)
    await kv.close()
    found = await asyncio.gather(*puts, return_exceptions=True)
    unknown = [one for one in found if isinstance(one, fastkv.OutcomeUnknown)]
    assert len(unknown) == len(node.received(Opcode.PUT)) - 1
    assert all(isinstance(one, ClientClosed) for one in found if one not in unknown)


async def test_a_put_that_is_cancelled_after_it_was_sent_is_never_sent_again(node: Relay) -> None:
    async with AsyncClient(node.address, timeout=3600) as kv:
        await kv.put("k", "v")
        node.on[Opcode.PUT] = ignore
        puts = [asyncio.create_task(kv.put(f"k{n}", "v")) for n in range(10)]
        await node.until_received(Opcode.PUT, 11)
        for put in puts[::2]:
            put.cancel()
        await asyncio.wait(puts[::2])
        node.on[Opcode.PUT] = refuse(Status.OVERLOADED, b"no", b"k1")
        node.links[0].cut()
        assert len(await asyncio.gather(*puts[3::2])) == 4
        await node.until_received(Opcode.PUT, 16)      # those four, and the first one
        puts[1].cancel()                # while it is tried again and again
        await kv._router.seed.puts.close()        # nobody goes on with it
        again = {request.key for request in node.received(Opcode.PUT)[11:]}
        assert again == {b"k1", b"k3", b"k5", b"k7", b"k9"}


async def test_concurrent_reads_are_batched_and_each_gets_its_own_result(node: Relay, kv: AsyncClient) -> None:
    await kv.put_many({f"k{n}": str(n) for n in range(0, 20, 2)})
    node.on[Opcode.GET] = refuse(Status.INVALID_REQUEST, b"no", b"k7")
    found = await asyncio.gather(*(kv.get(f"k{n}") for n in range(20)), return_exceptions=True)
    assert isinstance(found.pop(7), fastkv.RequestError)
    texts = [item.text for item in found if isinstance(item, Item)]
    assert texts == [None if n % 2 else str(n) for n in range(20) if n != 7]
