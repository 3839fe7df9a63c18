"""Binary protocol frames: encoding, and parsing through the Python interface."""

from __future__ import annotations

import pytest

from bench.micro.data import SIZES, put, puts
from bench.micro.measure import Measure
from fastkv._core.codes import FRAME_HEADER_BYTES, Opcode
from fastkv._core.frontend.frames import FrameReader, encode_frame

LIMIT_BYTES = 1 << 20


def bench_encode_frame(measure: Measure) -> None:
    """Encode a PUT frame, as the Python client does."""
    body = put(1)
    assert measure.repeat(lambda: encode_frame(Opcode.PUT, 0, 0, 7, body)) == encode_frame(Opcode.PUT, 0, 0, 7, body)


@pytest.mark.parametrize("size", SIZES)
def bench_feed(measure: Measure, size: int) -> None:
    """Parse PUTs that arrive together, as the Python client and the peer links parse frames.

    A node parses client frames in place, without a tuple and a copy for each: see `bench_binary_connection`.
    """
    reader = FrameReader(LIMIT_BYTES)
    stream = b"".join(encode_frame(Opcode.PUT, 0, 0, number, body) for number, body in enumerate(puts()[:size]))
    frames = measure.repeat(lambda: reader.feed(stream), operations=size)
    assert [frame[3] for frame in frames] == list(range(size))


def bench_receive_in_place(measure: Measure) -> None:
    """Receive a 64 KiB frame in 16 parts directly into the reader's buffer, like an AppendEntries under load."""
    reader = FrameReader(LIMIT_BYTES)
    part = encode_frame(Opcode.APPEND, 0, 0, 1, bytes(65536 - FRAME_HEADER_BYTES))
    parts = [part[at : at + 4096] for at in range(0, len(part), 4096)]

    def receive() -> int:
        count = 0
        for data in parts:
            reader.get_buffer()[: len(data)] = data
            reader.received(len(data))
            count += len(reader.frames())
        return count

    assert measure.repeat(receive, operations=len(parts)) == 1
