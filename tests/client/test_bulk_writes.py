"""Many keys in one call: what is done, what is not, and that nobody is told the one for the other."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import fastkv
from fastkv._core.codes import Opcode, Status
from fastkv.client import AsyncClient, Written
from fastkv.client.batch_sender import DEFAULT_BATCH_SIZE, SendPermit
from fastkv.client.bulk_writes import BulkWriter, WriteTally
from fastkv.client.coalescing import SMALL_BYTES, WORKERS
from fastkv.codec import encode_writes
from tests.client.clock import Clock
from tests.client.relay import (
    FRAME_LIMIT_BYTES,
    VALUE_LIMIT_BYTES,
    Relay,
    Request,
    at_first,
    cut,
    ignore,
    lose_response,
    refuse,
)


async def test_many_values_are_stored_and_read_in_one_call_each(node: Relay, kv: AsyncClient) -> None:
    await kv.put("b", "old")
    assert await kv.put_many({"a": "1", b"b": b"2"}) == Written(keys=2, created=1, revision=node.base + 3)
    items = await kv.get_many(["b", "none", "a"])
    assert [(item.key, item.value) for item in items] == [(b"b", b"2"), (b"none", None), (b"a", b"1")]
    assert await kv.put_many((f"k{n}", str(n)) for n in range(3000)) == Written(3000, 3000, node.base + 3003)
    assert await kv.put_many({}) == Written(0, 0, 0)
    assert await kv.get_many([]) == []


async def test_of_a_key_that_comes_twice_the_last_value_is_stored(kv: AsyncClient) -> None:
    assert (await kv.put_many([("k", "1"), ("x", "2"), (b"k", "3")])).keys == 2
    assert (await kv.get("k")).value == b"3"


@pytest.mark.parametrize(("nbytes", "batches"), [(SMALL_BYTES, WORKERS + 1), (SMALL_BYTES + 1, WORKERS)])
async def test_more_small_values_than_large_ones_are_in_flight(node: Relay, nbytes: int, batches: int) -> None:
    async with AsyncClient(node.address, exactly_once=False, timeout=60) as kv:
        node.on[Opcode.PUT] = ignore
        keys = [f"k{number}" for number in range(1 + (WORKERS + 1) * DEFAULT_BATCH_SIZE)]     # the first goes by itself
        puts = asyncio.gather(*(kv.put(key, bytes(nbytes)) for key in keys), return_exceptions=True)
        await node.until_received(Opcode.PUT, 1 + batches * DEFAULT_BATCH_SIZE)
        await kv.get("behind them")
        assert len(node.received(Opcode.PUT)) == 1 + batches * DEFAULT_BATCH_SIZE
    await puts


async def test_a_worker_with_nothing_left_sends_no_batch() -> None:
    """An empty batch would have the number of the next request."""
    sent = []

    class Sender:
        @asynccontextmanager
        async def permit(self, timeout_s, max_count):
            await asyncio.sleep(0)
            yield SendPermit(0, 10 * max_count, None, 0)       # for one of them to take all

        async def send(self, permit, part, on_outcome):
            sent.append(len(part))
            return encode_writes(Opcode.PUT, part)

    pairs = {b"%d" % number: b"" for number in range(3000)}
    await BulkWriter(Sender()).execute(pairs, lambda: None, WriteTally())
    assert sent == [3000]


async def test_nothing_is_sent_if_one_pair_is_invalid(node: Relay, kv: AsyncClient) -> None:
    with pytest.raises(fastkv.InvalidKey):
        await kv.put_many({"a": "1", "": "2"})
    with pytest.raises(TypeError):
        await kv.put_many({"a": "1", "b": 2})  # type: ignore[arg-type]
    assert not node.received(Opcode.PUT)


async def test_not_done_and_unknown_writes_are_distinguished(node: Relay) -> None:
    large = bytes(VALUE_LIMIT_BYTES + 1)
    async with AsyncClient(node.address, exactly_once=False) as kv:
        node.on[Opcode.PUT] = refuse(Status.OUTCOME_UNKNOWN, b"", b"lost")
        with pytest.raises(fastkv.PartlyDone) as some:
            await kv.put_many({"a": "1", "large": large, "lost": "3", "b": "4"})
        assert (some.value.done, some.value.created) == (2, 2)
        assert {key: type(error) for key, error in some.value.not_done.items()} == {b"large": fastkv.ValueTooLarge}
        assert {key: type(error) for key, error in some.value.unknown.items()} == {b"lost": fastkv.OutcomeUnknown}
        with pytest.raises(fastkv.ValueTooLarge):   # all alike: the error that a single write raises
            await kv.put_many({"large": large})
        with pytest.raises(fastkv.OutcomeUnknown):
            await kv.put_many({"lost": "2"})


async def test_an_unavailable_cluster_fails_the_call_once_and_not_per_key(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.PUT] = refuse(Status.NO_SPACE)
    with pytest.raises(fastkv.NotDone):
        await kv.put_many({f"k{n}": "v" for n in range(5000)})
    assert len(node.received(Opcode.PUT)) <= 4096


async def test_bytes_in_flight_are_limited(node: Relay, kv: AsyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fastkv.client.bulk_writes.MAX_BATCH_BYTES", 10_000)
    held: list[Request] = []
    node.on[Opcode.PUT] = held.append
    writing = asyncio.create_task(kv.put_many({f"k{n:04}": bytes(995) for n in range(100)}))
    await node.until_received(Opcode.PUT, 4 * 10)      # four batches
    await kv.get("k")                               # whatever was to come has come
    assert len(held) == 4 * 10
    del node.on[Opcode.PUT]
    for request in held:
        request.serve()
    assert (await writing).keys == 100


async def test_a_batch_that_loses_its_connection_is_finished_and_each_write_is_done_once(
    node: Relay, kv: AsyncClient
) -> None:
    node.on[Opcode.PUT] = at_first(*[Request.serve, ignore] * 50, lose_response)
    assert (await kv.put_many({f"k{n}": "v" for n in range(300)})).keys == 300
    assert node.changes == 300


async def test_a_batch_whose_session_is_gone_is_written_in_another_one(node: Relay, kv: AsyncClient) -> None:
    await kv.put("k0", "old")
    node.evict_sessions()
    assert (await kv.put_many({f"k{n}": "v" for n in range(5)})).keys == 5
    assert node.changes == 6


async def test_unanswered_writes_are_unknown_and_later_ones_not_done(
    node: Relay, kv: AsyncClient, clock: Clock
) -> None:
    await kv.put("first", "v")
    node.on[Opcode.PUT] = lambda request: None if request.key == b"k7" else request.serve()

    async def the_others_are_answered() -> None:
        await node.until_received(Opcode.PUT, 9)
        seen = 0
        while seen < len(node.received(Opcode.PUT)):
            seen = len(node.received(Opcode.PUT))
            await kv.status()       # a barrier: its response follows all earlier responses

    writing = kv.put_many({f"k{n}": "v" for n in range(500)}, timeout=1)
    with pytest.raises(fastkv.PartlyDone) as some:
        await clock.run_out(writing, after=the_others_are_answered())
    assert some.value.unknown.keys() == {b"k7"}
    assert some.value.done + len(some.value.not_done) == 499


async def test_one_value_that_is_too_large_keeps_no_other_from_being_written(kv: AsyncClient) -> None:
    with pytest.raises(fastkv.PartlyDone) as some:
        await kv.put_many({"a": "1", "large": bytes(FRAME_LIMIT_BYTES), "b": "2"})
    assert (some.value.done, some.value.not_done.keys()) == (2, {b"large"})


async def test_bulk_reads_fail_on_one_error_and_survive_a_lost_connection(node: Relay) -> None:
    async with AsyncClient(node.address, max_in_flight=7) as kv:
        await kv.put_many({f"k{n}": str(n) for n in range(20)})

        def cut_once(request: Request) -> None:
            del node.on[Opcode.GET]
            request.link.cut()

        node.on[Opcode.GET] = at_first(cut)
        items = await kv.get_many((f"k{n}" for n in range(20)), consistency="lease")
        assert [item.text for item in items] == [str(n) for n in range(20)]
        node.on[Opcode.GET] = refuse(Status.INVALID_REQUEST, b"no")
        with pytest.raises(fastkv.RequestError):
            await kv.get_many(["a", "b"], consistency="lease")


async def test_a_prefix_is_deleted_and_counted(kv: AsyncClient) -> None:
    await kv.put_many({f"tmp:{n:02}": "v" for n in range(35)} | {"tmp": "v", "tmq": "v"})
    assert await kv.delete_prefix("tmp:") == 35
    assert await kv.delete_prefix("tmp:") == 0
    assert [item.key async for item in kv.scan()] == [b"tmp", b"tmq"]
    assert await kv.delete_all() == 2


async def test_concurrent_increments_are_all_counted(kv: AsyncClient) -> None:
    assert sorted(await asyncio.gather(*(kv.incr("n") for _ in range(20)))) == list(range(1, 21))
    assert await kv.incr("n", -30) == -10
    await kv.put("text", "x")
    with pytest.raises(fastkv.NotANumber, match="not a 64-bit integer"):
        await kv.incr("text")
    await kv.put("most", str(2**63 - 1))
    with pytest.raises(fastkv.NotANumber, match="would overflow"):
        await kv.incr("most")


async def test_appending_makes_a_value_longer_up_to_the_limit(node: Relay, kv: AsyncClient) -> None:
    assert await kv.append("log", "one\n") == 4
    length = await kv.append("log", b"two\n")
    assert (length, length.revision) == (8, node.base + 2)
    assert (await kv.get("log")).value == b"one\ntwo\n"
    with pytest.raises(fastkv.ValueTooLarge):
        await kv.append("log", b"x" * VALUE_LIMIT_BYTES)
    assert (await kv.get("log")).version == 2


async def test_the_previous_item_is_returned(node: Relay, kv: AsyncClient) -> None:
    none = await kv.get_and_set("k", "1")
    assert (none.exists, none.replaced_at) == (False, node.base + 1)
    one = await kv.get_and_set("k", "2", if_revision=none.replaced_at)
    assert (one.value, one.revision, one.version, one.replaced_at) == (b"1", node.base + 1, 1, node.base + 2)
    with pytest.raises(fastkv.PreconditionFailed):
        await kv.get_and_set("k", "3", if_revision=none.replaced_at)
    two = await kv.get_and_delete("k")
    assert (two.value, two.replaced_at) == (b"2", node.base + 3)
    assert not await kv.get_and_delete("k")


async def test_a_lost_result_is_not_a_failed_write(node: Relay, kv: AsyncClient) -> None:
    await kv.put("k", bytes(VALUE_LIMIT_BYTES))
    node.on[Opcode.GET_AND_SET] = at_first(lose_response)
    with pytest.raises(fastkv.AnswerLost, match=f"applied at revision {node.base + 2}"):
        await kv.get_and_set("k", "1")
