"""A batch has the same bytes as its individual requests, and accepts their responses in any order."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv._core.client.batch import dispatch_responses, encode_reads, encode_writes
from fastkv._core.client.items import ItemFactory
from fastkv._core.codes import FrameFlag, Kind, Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv._core.log.command import encode_command
from fastkv.client import Item
from fastkv.wire.client import Record, encode_get, encode_record

FACTORY = ItemFactory(Item)
keys = st.lists(st.binary(min_size=1, max_size=30), min_size=1, max_size=5)
ANSWER = FrameFlag.RESPONSE


def received(*frames: bytes) -> FrameReader:
    reader = FrameReader(1 << 20)
    data = b"".join(frames)
    reader.get_buffer()[: len(data)] = data
    reader.received(len(data))
    return reader


@given(keys, st.none() | st.just((9, 4)), st.none() | st.integers(1, 99))
def test_batched_writes_are_encoded_like_single_writes(
    keys: list[bytes], session: tuple[int, int] | None, lease: int | None
) -> None:
    batch = encode_writes(Opcode.PUT, [(key, b"v" + key) for key in keys], session, lease)
    batch.assign_ids(70)
    expected = b""
    for number, key in enumerate(keys):
        numbers = session and (session[0], session[1] + number)
        body = encode_command(Kind.ENTRY_PUT, key, b"v" + key, lease=lease, session=numbers or None)
        expected += encode_frame(Opcode.PUT, 0, 0, 70 + number, body)
    assert batch.frames == expected


@given(keys)
def test_batched_reads_are_encoded_like_single_reads(keys: list[bytes]) -> None:
    batch = encode_reads(keys, 1, FACTORY)
    batch.assign_ids(1)
    expected = [encode_frame(Opcode.GET, 0, 0, 1 + number, encode_get(key, 1)) for number, key in enumerate(keys)]
    assert batch.frames == b"".join(expected)


def test_responses_are_matched_to_writes_and_unusual_ones_are_kept() -> None:
    batch, other = (encode_writes(Opcode.PUT, [(b"k", b"v")] * 4) for _ in range(2))
    batch.assign_ids(10)
    other.assign_ids(14)
    reader = received(
        encode_frame(Opcode.PUT, ANSWER, Status.OK, 12, (8).to_bytes(8, "little")),
        encode_frame(Opcode.PUT, ANSWER | FrameFlag.CREATED, Status.OK, 10, (7).to_bytes(8, "little")),
        encode_frame(Opcode.PUT, ANSWER, Status.OK, 10, (99).to_bytes(8, "little")),    # a second one counts not
        encode_frame(Opcode.PUT, ANSWER, Status.NO_SPACE, 13, b"full"),
        encode_frame(Opcode.GET, ANSWER, Status.OK, 11, b"of another kind"),
        encode_frame(Opcode.PUT, ANSWER, Status.OK, 9, b"to nobody here"),
    )
    left = dispatch_responses(reader, [other, batch])
    assert [(frame[0], frame[3]) for frame in left] == [(Opcode.GET, 11), (Opcode.PUT, 9)]
    assert batch.results == [True, None, True, (Status.NO_SPACE, ANSWER, b"full")]
    assert (batch.outstanding, batch.succeeded, batch.created, batch.revision, other.outstanding) == (1, 2, 1, 8, 4)


def test_a_read_result_is_an_item() -> None:
    batch = encode_reads([b"a", b"b", b"c"], 0, FACTORY)
    batch.assign_ids(1)
    record = encode_record(Record(5, 4, 2, 0, b"v"))
    dispatch_responses(received(
        encode_frame(Opcode.GET, ANSWER, Status.OK, 2, record),
        encode_frame(Opcode.GET, ANSWER, Status.OK, 1, record[:31]),
        encode_frame(Opcode.GET, ANSWER, Status.KEY_NOT_FOUND, 3),
    ), [batch])  # fmt: skip
    assert batch.results == [
        (Status.OK, ANSWER, record[:31]), Item(b"b", b"v", 5, 2, 4), Item(b"c", None),
    ]  # fmt: skip


def test_invalid_keys_are_rejected() -> None:
    for key in (b"", b"k" * 65_001):
        with pytest.raises(ValueError, match="key length must be 1 to 65000 bytes"):
            encode_writes(Opcode.PUT, [(key, b"v")])
        with pytest.raises(ValueError, match="key length must be 1 to 65000 bytes"):
            encode_reads([key], 0, FACTORY)
