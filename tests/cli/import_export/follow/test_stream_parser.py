"""The parser finds the same commands and offsets however the stream is split."""

from __future__ import annotations

from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv.cli.import_export.follow.errors import FollowError
from fastkv.cli.import_export.follow.stream_parser import StreamParser
from tests.api.redis.real_redis import request

WORDS = st.binary(max_size=50) | st.sampled_from([b"\r\n", b"*1\r\n$4\r\nPING\r\n"])


@given(st.lists(st.lists(WORDS, min_size=1, max_size=4), max_size=5), st.integers(1, 80))
def test_commands_end_at_their_offsets(commands: list[list[bytes]], step: int) -> None:
    encoded = [request(tuple(command)) for command in commands]
    stream, parser = b"".join(encoded), StreamParser(100)
    parsed = [found for at in range(0, len(stream), step) for found in parser.feed(stream[at : at + step])]
    assert parsed == list(zip(commands, (100 + end for end in accumulate(map(len, encoded))), strict=True))


@pytest.mark.parametrize("data", [b"PING\r\n", b"*1\r\n:1\r\n", b"*-1\r\n", b"\r\n", b"*" + b"1" * 40])
def test_anything_else_is_an_error(data: bytes) -> None:
    with pytest.raises(FollowError, match="invalid replication stream"):
        StreamParser(0).feed(data)
