"""Request metrics of the binary protocol port, compared with manual counts and through a real connection."""

import asyncio
from bisect import bisect_left
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv._core.frontend.request_metrics import BOUNDS_S, RequestStats
from fastkv._core.log.command import encode_command
from tests.core.tcp import run, serving

OPCODES, STATUSES = 320, 64
"""Beyond them nothing is counted by itself."""
WORK_S = 0.02
"""How long an answer takes here."""


@given(st.lists(st.tuples(st.integers(0, 255), st.integers(0, 65535), st.integers(0, 20_000_000))))
def test_responses_and_durations_are_counted(answers: list[tuple[int, int, int]]) -> None:
    stats = RequestStats()
    stats.update_clock()
    totals: Counter[tuple[int, int]] = Counter()
    buckets: dict[int, list[int]] = {}
    sums: Counter[int] = Counter()
    for opcode, status, took_us in answers:
        stats.count(opcode, status, (stats.now_us - took_us) % 2**32)
        totals[opcode, min(status, STATUSES - 1)] += 1
        buckets.setdefault(opcode, [0] * (len(BOUNDS_S) + 1))[bisect_left(BOUNDS_S, took_us / 1e6)] += 1
        sums[opcode] += took_us
    assert stats.totals() == totals
    for opcode in buckets:
        counts, total_s = stats.latencies(opcode)
        assert counts == buckets[opcode]
        assert total_s == pytest.approx(sums[opcode] / 1e6)


def test_every_opcode_and_status_is_counted_separately() -> None:
    assert max(opcode for opcode in Opcode if opcode < Opcode.RAFT) < 64      # higher rows count Redis commands
    assert max(Status) < STATUSES - 1
    with pytest.raises(ValueError, match="it has no histogram"):
        RequestStats().latencies(OPCODES)


def test_a_request_that_arrived_after_the_clock_reading_has_zero_duration() -> None:
    stats = RequestStats()
    stats.update_clock()
    stats.count(Opcode.GET, Status.OK, (stats.now_us + 5) % 2**32)
    assert stats.latencies(Opcode.GET) == ([1] + [0] * len(BOUNDS_S), 0)


def put(request_id: int, key: bytes) -> bytes:
    return encode_frame(Opcode.PUT, 0, 0, request_id, encode_command(Kind.ENTRY_PUT, key, b"v"))


def get(request_id: int, key: bytes) -> bytes:
    return encode_frame(Opcode.GET, 0, 0, request_id, bytes(2) + len(key).to_bytes(2, "little") + key)


def test_a_connection_counts_its_responses() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            wrong = encode_frame(Opcode.PUT, 0, 0, 3, b"") + encode_frame(0xEE, 0, 0, 5, b"")
            await client.send(put(2, b"a") + wrong + get(4, b"a"))
            await client.answers(4)
            await client.send(get(6, b"a") + get(7, b"none"))
            await client.answers(2)
            counted = server.outbox.stats.totals()
            reads = counted.pop((Opcode.GET, Status.OK), 0), counted.pop((Opcode.GET, Status.KEY_NOT_FOUND), 0)
            assert sum(reads) == 3      # whether the first read came before the write hangs on the cut of the turn
            assert reads[1] >= 1
            assert counted == {
                (Opcode.HELLO, Status.OK): 1,
                (Opcode.PUT, Status.OK): 1,
                (Opcode.PUT, Status.INVALID_REQUEST): 1,
                (0, Status.UNKNOWN_OPCODE): 1,
            }

    run(scenario)


def test_a_request_counts_from_its_arrival_even_if_the_client_is_gone() -> None:
    async def scenario() -> None:
        async with serving() as server:
            client = await server.client()
            server.paused = True
            await client.send(put(2, b"a") + put(3, b"b"))
            client.socket.close()
            await server.until(lambda: len(server.lost) == 1)
            await asyncio.sleep(WORK_S)     # the work itself: no event tells of its end
            server.pump()
            counts, total_s = server.outbox.stats.latencies(Opcode.PUT)
            assert sum(counts) == 2
            assert total_s > 2 * (WORK_S - 0.005)       # the loop's timers count in milliseconds

    run(scenario)
