"""Rows are readable and equivalent to records."""

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv.codec.record import TTL_FLAG
from fastkv.storage.postgres.rows import as_text, from_row, to_row

numbers = st.integers(0, 2**62)
leases = st.one_of(st.just(0), numbers, st.integers(0, 4_000_000_000_000).map(lambda ms: TTL_FLAG | ms))


@given(st.binary(min_size=1), st.binary(), st.tuples(numbers, numbers, numbers, leases))
def test_a_record_round_trips_through_a_row(key: bytes, value: bytes, header: tuple[int, ...]) -> None:
    record = struct.pack("<4Q", *header) + value
    row = to_row(key, record)
    assert from_row(row) == (key, record)
    assert "\0" not in row.key + (row.value or "")


@pytest.mark.parametrize(
    ("data", "text"),
    [(b"plain", "plain"), ("grün 🐍".encode(), "grün 🐍"), (b"\xff\x00", "\\xff00"), (b"a\0b", "\\x610062"),
     (b"\\x41", "\\x5c783431"), (b"", "")],
)  # fmt: skip
def test_text_stays_text(data: bytes, text: str) -> None:
    assert as_text(data) == text
