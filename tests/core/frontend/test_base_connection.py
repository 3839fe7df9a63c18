"""Closing the compiled connection: slow readers, protocol errors, clean closes and detached sockets."""

import asyncio
import select
import socket
from collections import Counter

import pytest

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.frontend import base_connection
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.frontend.rate_limit import RateLimiter
from fastkv._core.log.command import encode_command
from fastkv.wire.transactions import encode_reads
from tests.core.request_frames import RESPONSE, get, ping, put
from tests.core.tcp import OUTPUT_LIMIT, Answer, Client, run, serving

REFUSALS_PER_ITERATION = 32 * 65536 // len(get(1, b"k")) * 120
"""The loop reads up to 32 times 64 KiB before it has its turn; a refusal is an answer too, of little over 100 bytes."""


async def fill(client: Client, value: bytes) -> None:
    await client.send(put(1, b"k", value))
    await client.answer()


async def pour(client: Client, transport: asyncio.Transport, request: bytes, times: int) -> int:
    """Send without reading until the server stops reading and the socket is full. Returns how many were sent."""
    sent = 0
    while sent < times:
        if select.select([], [client.socket], [], 0)[1]:
            await client.send(request)
            sent += 1
        elif transport.is_reading():
            await asyncio.sleep(0)
        else:
            break
    return sent


def test_reading_pauses_for_a_slow_reader_and_memory_stays_bounded() -> None:
    async def scenario() -> None:
        async with serving() as server:
            slow, other = await server.client(), await server.client()
            await fill(slow, bytes(20_000))
            burst = b"".join(get(number, b"k") for number in range(100))
            transport = server.connections[0].transport_seen
            # A fixed buffer, so that the kernel cannot absorb the replies later and let the server resume.
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 17)
            sent = await pour(slow, transport, burst, 20_000)
            assert sent < 20_000  # the kernel's buffers are full: the server has stopped reading
            await server.until(lambda: any(reads for _, reads in server.iterations))
            held = transport.get_write_buffer_size()
            assert OUTPUT_LIMIT < held < 5 * OUTPUT_LIMIT + REFUSALS_PER_ITERATION
            await other.send(ping(5))  # nobody else is kept waiting
            assert (await other.answer()).request_id == 5
            held, iterations = transport.get_write_buffer_size(), len(server.iterations)
            await other.send(ping(6))  # a barrier: the loop polls every socket that it still reads
            assert (await other.answer()).request_id == 6
            assert transport.get_write_buffer_size() <= held
            assert not any(reads for _, reads in server.iterations[iterations:])
            answers = await slow.answers(100 * sent)  # it reads at last: everything is there, and in order
            assert [answer.request_id for answer in answers] == list(range(100)) * sent
            assert {answer.code for answer in answers} <= {Status.OK, Status.OVERLOADED}
            await asyncio.sleep(0)

    run(scenario)


def test_one_read_full_of_requests_does_not_exhaust_memory() -> None:
    """Short questions with long answers: what does not fit is refused, in its place, and nothing else suffers."""

    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            await fill(client, bytes(190_000))
            count = 2000
            await client.send(b"".join(get(number, b"k") for number in range(count)) + put(count, b"l"))
            await server.until_next_iteration()
            assert server.connections[0].transport_seen.get_write_buffer_size() < 5 * OUTPUT_LIMIT
            answers = await client.answers(count + 1)
            codes = {answer.request_id: answer.code for answer in answers}
            assert {codes[0], codes[1]} == {Status.OK}
            assert set(codes.values()) == {Status.OK, Status.OVERLOADED}
            assert codes[count] == Status.OK  # what was done is never refused
            await client.send(get(9, b"k"))
            assert (await client.answer()).code == Status.OK

    run(scenario)


def test_a_reset_in_the_middle_of_responses() -> None:
    async def scenario() -> None:
        async with serving() as server:
            rude, other = await server.client(), await server.client()
            await fill(rude, bytes(20_000))
            await rude.send(b"".join(get(number, b"k") for number in range(500)))
            await rude.answers(3)
            rude.reset()
            await server.until(lambda: len(server.lost) == 1)
            await other.send(put(5, b"k"))
            assert (await other.answer()).request_id == 5

    run(scenario)


def test_a_client_that_disconnects_before_its_response() -> None:
    """The node answers into a connection that no longer is; the batch's other clients get theirs."""

    async def scenario() -> None:
        async with serving() as server:
            server.rate_limiter = RateLimiter(server.outbox.stats, per_s=0, in_flight=0)
            gone, other = await server.client(), await server.client()
            server.paused = True
            await gone.send(put(1, b"k", b"v"))
            await other.send(put(2, b"l", b"v"))
            await server.until_counted(2)
            gone.reset()
            await server.until(lambda: len(server.lost) == 1)
            server.paused = False
            server.pump()
            assert (await other.answer()).request_id == 2
            assert server.iterations[-1] == (2, 0)
            assert server.table.get(b"k") is not None  # it was committed all the same

    run(scenario)


def test_closing_with_an_error_sends_pending_responses_first() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            connection = server.connections[0]
            connection.reply(5, Opcode.SCAN, Status.OK, 0, b"page")
            connection.close_with_error(Status.SHUTTING_DOWN, "good bye")
            assert await client.answer() == Answer(Opcode.SCAN, RESPONSE, Status.OK, 5, b"page")
            assert await client.answer() == Answer(Opcode.ERROR, RESPONSE, Status.SHUTTING_DOWN, 0, b"good bye")
            assert await client.closed()
            await server.until(lambda: server.lost == [connection])
            connection.reply(6, Opcode.SCAN, Status.OK, 0, b"too late")  # harmless
            connection.close_with_error(Status.SHUTTING_DOWN, "again")
            connection.close()
            connection.abort()
            server.outbox.flush()
            assert server.lost == [connection]

    run(scenario)


def test_closing_sends_all_that_a_slow_reader_has_not_read_yet() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            await fill(client, bytes(100_000))
            server.connections[0].reply(7, Opcode.SCAN, Status.OK, 0, bytes(8 << 20))
            server.connections[0].close()
            assert len((await client.answer()).body) == 8 << 20
            assert await client.closed()

    run(scenario)


def test_nothing_is_read_after_closing() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            server.connections[0].close()
            await client.send(put(8, b"l"))
            await server.until(lambda: len(server.lost) == 1)
            assert server.ingress.take_writes() is None
            assert server.table.get(b"l") is None

    run(scenario)


def test_abort_is_immediate() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            server.connections[0].reply(7, Opcode.SCAN, Status.OK, 0, b"never sent")
            server.connections[0].abort()
            assert await client.closed()
            await server.until(lambda: len(server.lost) == 1)
            server.outbox.flush()

    run(scenario)


def test_a_detached_socket_continues_after_the_last_response() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            server.connections[0].reply(7, Opcode.BACKUP, Status.OK, 0, b"here it comes")
            taken = server.connections[0].detach()
            assert taken is not None
            await server.until(lambda: len(server.lost) == 1)       # the loop has closed its own
            await client.send(ping(8))                              # is nobody's business here any more
            assert await client.answer() == Answer(Opcode.BACKUP, RESPONSE, Status.OK, 7, b"here it comes")
            with taken:
                taken.setblocking(True)
                taken.sendall(ping(9))
                assert (await client.answer()).request_id == 9
                assert taken.recv(100) == ping(8)
            assert await client.closed()

    run(scenario)


def test_a_socket_with_unread_responses_is_not_detached() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            server.connections[0].reply(7, Opcode.SCAN, Status.OK, 0, bytes(64 << 20))
            assert server.connections[0].detach() is None
            await server.until(lambda: len(server.lost) == 1)
            assert server.connections[0].detach() is None
            with pytest.raises(ConnectionError):
                await client.answer()

    run(scenario)


def test_a_client_that_stops_sending_is_disconnected() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            client.socket.shutdown(1)
            assert await client.closed()
            await server.until(lambda: len(server.lost) == 1)

    run(scenario)


@pytest.mark.parametrize("closing", [False, True], ids=["over the limit", "closing"])
def test_a_client_that_never_reads_is_disconnected(monkeypatch: pytest.MonkeyPatch, closing: bool) -> None:
    monkeypatch.setattr(base_connection, "STALL_CHECK_S", 0.02)

    async def scenario() -> None:
        async with serving(output_timeout_s=0.2) as server:
            client = await server.client()
            (connection,) = server.connections
            while connection.unread <= (0 if closing else OUTPUT_LIMIT * 16):
                connection.reply(7, Opcode.WATCH, Status.OK, 0, bytes(100_000))
                server.outbox.flush()
            if closing:
                connection.close()
            await server.until(lambda: server.lost == [connection])
            client.reset()

    run(scenario)


def test_read_only_transactions_are_rejected_once_their_replies_pile_up() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            await fill(client, bytes(100_000))
            body = encode_command(Kind.ENTRY_TXN, b"", encode_reads([b"k"]))
            await client.send(b"".join(encode_frame(Opcode.TXN, 0, 0, number, body) for number in range(1000)))
            codes = Counter(answer.code for answer in await client.answers(1000))
            assert codes.keys() == {Status.OK, Status.OVERLOADED}

    run(scenario)


def test_long_results_of_writes_do_not_pile_up_without_bound() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            (connection,) = server.connections
            result = bytes(1 << 20)
            for number in range(200):
                connection.reply(number, Opcode.TXN, Status.OK, 0, result)
            assert connection.unread < 140 << 20
            server.outbox.flush()
            codes = [(await client.answer()).code for _ in range(200)]
            assert (codes[0], codes[-1]) == (Status.OK, Status.OUTCOME_UNKNOWN)

    run(scenario)
