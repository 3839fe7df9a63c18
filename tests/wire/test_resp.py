"""The reader finds the same values and offsets however the stream is split."""

from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv.api.redis.replies import encode
from fastkv.wire.resp import MAX_TEXT_BYTES, InvalidResp, ReplyError, RespReader, parse_reply

WORDS = st.binary(max_size=50) | st.sampled_from([b"\r\n", b"*1\r\n$4\r\nPING\r\n"])
COMMANDS = st.lists(WORDS, min_size=1, max_size=4)
REPLIES = st.recursive(WORDS | st.none() | st.integers(-(2**63), 2**63 - 1), st.lists, max_leaves=8)


@given(st.data(), st.booleans(), st.integers(1, 80))
def test_values_end_at_their_offsets(data: st.DataObject, only_commands: bool, step: int) -> None:
    values = data.draw(st.lists(COMMANDS if only_commands else REPLIES, max_size=5))
    encoded = [encode(value, 2) for value in values]
    stream, reader = b"".join(encoded), RespReader(100, only_commands=only_commands)
    parsed = [found for at in range(0, len(stream), step) for found in reader.feed(stream[at : at + step])]
    assert parsed == list(zip(values, (100 + end for end in accumulate(map(len, encoded))), strict=True))


def test_statuses_and_errors_may_be_long() -> None:
    status, error, null = parse_reply(b"*3\r\n+%b\r\n-%b\r\n*-1\r\n" % (b"a" * 100, b"b" * 100))
    assert (status, type(error), str(error), null) == (b"a" * 100, ReplyError, "b" * 100, None)


def test_anything_else_is_an_error() -> None:
    for data in b"PING\r\n", b"\r\n", b":x\r\n", b"$-2\r\n", b"*" + b"1" * 40, b"+" * MAX_TEXT_BYTES:
        with pytest.raises(InvalidResp, match="at offset 0"):
            RespReader().feed(data)
    for data in b"*1\r\n:1\r\n", b"*1\r\n*1\r\n", b"*-1\r\n", b"$0\r\n\r\n":
        with pytest.raises(InvalidResp):
            RespReader(only_commands=True).feed(data)
