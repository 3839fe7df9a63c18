"""What is tried again and what never is: the line between *not done* and *unknown*."""

import asyncio
import struct
from collections import Counter

import pytest

import fastkv
from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.chaos.local.ports import free_ports
from fastkv.client import AsyncClient
from fastkv.client.backoff import Backoff
from fastkv.net.happy_eyeballs import STAGGER_S
from fastkv.wire.client import HelloReply, encode_hello_reply
from tests.client.clock import Clock, until
from tests.client.relay import (
    Relay,
    Request,
    at_first,
    cut,
    ignore,
    refuse,
)

# -- answers that say: nothing was done --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "status",
    [Status.NO_LEADER, Status.OVERLOADED, Status.SHUTTING_DOWN, Status.NOT_LEADER, Status.CORRUPT_STATE],
)
async def test_a_request_that_was_not_done_is_retried_until_it_succeeds(
    node: Relay, kv: AsyncClient, status: Status
) -> None:
    node.on[Opcode.PUT] = at_first(*[refuse(status)] * 3)
    assert await kv.put("k", "v") == node.base + 1
    assert len(node.received(Opcode.PUT)) == 4


@pytest.mark.parametrize(
    ("status", "error"),
    [
        (Status.NO_LEADER, fastkv.Unavailable),
        (Status.OVERLOADED, fastkv.Overloaded),
        (Status.SHUTTING_DOWN, fastkv.Unavailable),
        (Status.CORRUPT_STATE, fastkv.CorruptState),
    ],
)
async def test_a_request_that_keeps_failing_raises_its_error_at_the_deadline(
    node: Relay, kv: AsyncClient, status: Status, error: type[fastkv.NotDone], monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses: Counter[Backoff] = Counter()

    def first_short_then_long(backoff: Backoff) -> float:
        pauses[backoff] += 1
        return 0.01 if pauses[backoff] == 1 else 3600.0     # two tries, and none near the deadline

    monkeypatch.setattr(Backoff, "next_s", first_short_then_long)
    node.on[Opcode.PUT] = refuse(status)
    with pytest.raises(error, match="not now"):
        await kv.put("k", "v", timeout=60)
    assert len(node.received(Opcode.PUT)) == 2


async def test_a_node_without_a_leader_is_left_for_one_that_has_one(first: Relay, second: Relay) -> None:
    first.on[Opcode.GET] = refuse(Status.NO_LEADER)
    first.hides_leader = second.hides_leader = True
    async with AsyncClient([first.address, second.address]) as kv:
        assert not any([await kv.get("k") for _ in range(5)])
    assert len(first.received(Opcode.GET)) <= 1


async def test_a_read_that_the_server_could_not_finish_is_retried(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.GET] = at_first(refuse(Status.TIMEOUT))
    assert (await kv.get("k")).value is None
    node.on[Opcode.GET] = at_first(refuse(Status.OUTCOME_UNKNOWN))  # of a read that is as good as a timeout
    assert (await kv.get("k")).value is None
    assert len(node.received(Opcode.GET)) == 4


# -- connections that end ----------------------------------------------------------------------------------------------


async def test_a_write_that_was_sent_and_not_answered_is_unknown_and_not_repeated(node: Relay) -> None:
    async with AsyncClient(node.address, exactly_once=False) as kv:
        node.on[Opcode.PUT] = cut
        with pytest.raises(fastkv.OutcomeUnknown):
            await kv.put("k", "v")
        with pytest.raises(fastkv.OutcomeUnknown):
            await kv.put("k", "v", if_revision=0)
        node.on[Opcode.DELETE] = cut
        with pytest.raises(fastkv.OutcomeUnknown):
            await kv.delete("k")
        assert len(node.received(Opcode.PUT)) == 2
        assert len(node.received(Opcode.DELETE)) == 1
        assert not node.received(Opcode.SESSION)


async def test_a_read_is_retried_on_a_new_connection(node: Relay, kv: AsyncClient) -> None:
    await kv.put("k", "v")
    node.on[Opcode.GET] = at_first(cut)
    assert (await kv.get("k")).text == "v"
    assert len(node.received(Opcode.GET)) == 2


async def test_reads_and_new_writes_fail_over_to_another_node(first: Relay, second: Relay) -> None:
    async with AsyncClient(first.address) as kv:
        await first.until_received(Opcode.STATUS)  # that is where it learns of the second
        await kv.put("k", "v")
        first.on[Opcode.GET] = ignore
        read = asyncio.ensure_future(kv.get("k"))
        await first.until_received(Opcode.GET)
        second.lead()
        await first.stop()
        assert (await read).text == "v"
        assert await kv.put("k", "w") == first.base + 2
        assert second.received(Opcode.PUT)


async def test_in_flight_requests_notice_a_disconnect_immediately(node: Relay) -> None:
    async with AsyncClient(node.address, exactly_once=False) as kv:
        node.on[Opcode.PUT] = ignore
        puts = asyncio.gather(*(kv.put(f"k{i}", b"v") for i in range(10)), return_exceptions=True)
        await node.until_received(Opcode.PUT, 10)
        node.links[0].cut()
        assert {type(outcome) for outcome in await puts} == {fastkv.OutcomeUnknown}


async def test_no_listener_raises_unavailable_with_the_endpoints(clock: Clock, backed_off: asyncio.Event) -> None:
    addresses = [f"127.0.0.1:{port}" for port in free_ports(2)]
    kv = AsyncClient(addresses)
    with pytest.raises(fastkv.Unavailable, match=addresses[0]):
        await clock.run_out(kv.connect(), after=backed_off.wait())
    await kv.close()


async def test_a_write_waits_for_a_node_to_come_up(node: Relay, clock: Clock, backed_off: asyncio.Event) -> None:
    await node.stop()
    kv = AsyncClient(node.address)
    put = asyncio.ensure_future(kv.put("k", "v", timeout=7200))
    await backed_off.wait()
    await clock.advance(3599)
    assert not put.done()
    await node.start()
    clock.stall(2)
    assert await put == node.base + 1
    await kv.close()


# -- deadlines ---------------------------------------------------------------------------------------------------------


async def test_a_read_without_an_answer_times_out(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.GET] = ignore
    with pytest.raises(fastkv.Timeout):
        await kv.get("k", timeout=0.05)


async def test_a_write_that_never_left_the_queue_is_not_done(node: Relay) -> None:
    async with AsyncClient(node.address, max_in_flight=1) as kv:
        node.on[Opcode.GET] = ignore
        read = asyncio.ensure_future(kv.get("k", timeout=60))
        await node.until_received(Opcode.GET)
        with pytest.raises(fastkv.Timeout):
            await kv.put("k", "v", timeout=0.05)
        assert not node.received(Opcode.PUT)
        read.cancel()
        await asyncio.wait([read])


async def test_a_write_held_back_by_a_full_connection_is_not_done(node: Relay, kv: AsyncClient, clock: Clock) -> None:
    await kv.put("k", "v")      # opens the session
    link, connection = node.links[0], kv._cluster._current
    assert connection is not None
    link.transport.pause_reading()
    value = bytes(60_000)
    # These fill the kernel's buffers and the transport's; what comes after is held back by the client itself.
    held = [asyncio.ensure_future(kv.put(f"k{i}", value, timeout=60)) for i in range(200)]
    await until(lambda: connection._writing_paused)
    with pytest.raises(fastkv.Timeout):
        await clock.run_out(kv.put("last", "v", timeout=0.05))
    link.transport.resume_reading()
    await asyncio.gather(*held)
    assert b"last" not in node.stored()


async def test_a_late_answer_is_ignored(node: Relay, kv: AsyncClient, clock: Clock) -> None:
    late: list[Request] = []
    node.on[Opcode.GET] = late.append
    with pytest.raises(fastkv.Timeout):
        await clock.run_out(kv.get("a", timeout=0.5), after=node.until_received(Opcode.GET))
    del node.on[Opcode.GET]
    late[0].serve()
    await kv.put("b", "w")
    assert (await kv.get("b")).text == "w"
    assert len(node.links) == 1


# -- cancelling --------------------------------------------------------------------------------------------------------


async def test_a_cancelled_request_frees_its_slot_and_its_reply_is_discarded(node: Relay) -> None:
    async with AsyncClient(node.address, max_in_flight=1) as kv:
        await kv.put("a", "wrong")
        held: list[Request] = []
        node.on[Opcode.GET] = held.append
        read = asyncio.ensure_future(kv.get("a"))
        await node.until_received(Opcode.GET)
        read.cancel()
        with pytest.raises(asyncio.CancelledError):
            await read
        second = asyncio.ensure_future(kv.get("none"))
        await node.until_received(Opcode.GET, 2)
        assert held[0].id != held[1].id
        held[0].serve()
        held[1].serve()
        assert (await second).value is None


async def test_a_write_cancelled_in_the_same_iteration_is_never_sent(node: Relay, kv: AsyncClient) -> None:
    put = asyncio.ensure_future(kv.put("k", "v"))
    asyncio.get_running_loop().call_soon(put.cancel)
    with pytest.raises(asyncio.CancelledError):
        await put
    assert (await kv.get("k")).value is None
    assert not node.received(Opcode.PUT)


# -- HELLO -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("status", "error"),
    [
        (Status.UNSUPPORTED_VERSION, fastkv.Unsupported),
        (Status.WRONG_CLUSTER, fastkv.WrongCluster),
        (Status.UNAUTHENTICATED, fastkv.Unauthenticated),
    ],
)
@pytest.mark.parametrize("opcode", [Opcode.HELLO, Opcode.ERROR])
async def test_a_refused_hello_is_raised_immediately(
    node: Relay, opcode: Opcode, status: Status, error: type[fastkv.FastKVError]
) -> None:
    def reject(request: Request) -> None:
        request_id = request.id if opcode == Opcode.HELLO else 0
        request.link.write(encode_frame(opcode, FrameFlag.RESPONSE, status, request_id, b"go away"))
        request.link.transport.close()

    node.on[Opcode.HELLO] = reject
    with pytest.raises(error, match="go away"):
        async with AsyncClient(node.address):
            pass


async def test_a_node_before_release_0_6_gets_no_request(node: Relay) -> None:
    old = HelloReply(1, 4 << 20, 1 << 20, "node-1", "test", "", "", newest=10)
    node.on[Opcode.HELLO] = lambda request: request.reply(body=encode_hello_reply(old))
    with pytest.raises(fastkv.Unsupported, match="too old: it uses protocol version 10"):
        async with AsyncClient(node.address) as kv:
            await kv.put("k", "v")
    assert not node.received(Opcode.PUT)


async def test_one_node_that_refuses_us_does_not_hide_one_that_does_not(first: Relay, second: Relay) -> None:
    first.on[Opcode.HELLO] = refuse(Status.WRONG_CLUSTER, b"other")
    for _ in range(5):
        async with AsyncClient([first.address, second.address]) as kv:
            assert await kv.put("k", "v")


async def test_a_node_of_another_cluster_does_not_end_the_wait_for_our_own(first: Relay, second: Relay) -> None:
    first.on[Opcode.HELLO] = refuse(Status.WRONG_CLUSTER, b"other")
    second.on[Opcode.HELLO] = at_first(cut, cut)
    async with AsyncClient([first.address, second.address], timeout=50) as kv:
        assert await kv.put("k", "v") == second.base + 1


async def test_the_wrong_cluster_is_reported_if_no_other_node_answers(
    node: Relay, clock: Clock, backed_off: asyncio.Event
) -> None:
    node.on[Opcode.HELLO] = refuse(Status.WRONG_CLUSTER, b"other")
    kv = AsyncClient([node.address, f"127.0.0.1:{free_ports(1)[0]}"])
    with pytest.raises(fastkv.WrongCluster, match="other"):
        await clock.run_out(kv.connect(), after=backed_off.wait())
    await kv.close()


async def test_a_node_that_accepts_and_never_replies_is_skipped(first: Relay, second: Relay, clock: Clock) -> None:
    second.on[Opcode.HELLO] = ignore
    kv = AsyncClient([second.address, first.address])
    put = asyncio.ensure_future(kv.put("k", "v"))
    await clock.advance(STAGGER_S + 0.01)       # both nodes are dialled, in either order
    assert await put == second.base + 1
    await kv.close()
    kv = AsyncClient(second.address)
    with pytest.raises(fastkv.Unavailable, match=r"timed out after|TimeoutError"):
        await clock.run_out(kv.connect())
    await kv.close()


# -- bytes that are not of the protocol --------------------------------------------------------------------------------

GARBAGE = {
    "not a frame": b"HTTP/1.1 400 Bad Request\r\n\r\n",
    "a huge length": struct.pack("<IBBHQ", 0xFFFFFFFF, Opcode.GET, FrameFlag.RESPONSE, 0, 1),
    "a request": encode_frame(Opcode.GET, 0, 0, 1, b""),
    "an answer to nothing": encode_frame(Opcode.GET, FrameFlag.RESPONSE, 0, 1 << 40, b""),
    "an answer of another kind": encode_frame(Opcode.STATUS, FrameFlag.RESPONSE, 0, 2, b""),
    "an error": encode_frame(Opcode.ERROR, FrameFlag.RESPONSE, Status.FRAME_TOO_LARGE, 0, b"too large"),
}


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE.keys())
async def test_garbage_ends_the_connection_and_nothing_else(node: Relay, garbage: bytes) -> None:
    kv = AsyncClient(node.address, follow_leader=False, exactly_once=False)
    node.on[Opcode.PUT] = lambda request: request.link.write(garbage)
    with pytest.raises(fastkv.OutcomeUnknown):
        await kv.put("k", "v")
    assert (await kv.get("k")).value is None  # on a new connection
    await kv.close()


@pytest.mark.parametrize("body", [b"", b"short", bytes(15)])
async def test_an_answer_whose_body_is_wrong_is_a_protocol_error(node: Relay, kv: AsyncClient, body: bytes) -> None:
    for opcode in (Opcode.PUT, Opcode.GET, Opcode.SCAN, Opcode.STATUS):
        node.on[opcode] = lambda request: request.reply(Status.OK, body)
    with pytest.raises(fastkv.ProtocolError):
        await kv.put("k", "v")
    with pytest.raises(fastkv.ProtocolError):
        await kv.get("k")
    with pytest.raises(fastkv.ProtocolError):
        await kv.scan().next_page()
    with pytest.raises(fastkv.ProtocolError):
        await kv.status()


async def test_an_unknown_status_is_a_protocol_error(node: Relay, kv: AsyncClient) -> None:
    node.on[Opcode.GET] = refuse(999, b"")
    with pytest.raises(fastkv.ProtocolError, match="999"):
        await kv.get("k")
