"""Decoding and formatting scan items matches the Python implementations, and rejects invalid pages."""

import gc
import itertools
import pickle
from dataclasses import FrozenInstanceError, replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv._core.client.escape import escape, escape_bytes, format_page
from fastkv._core.client.items import ItemFactory
from fastkv.client import Item
from fastkv.client.marshalling import item_of
from fastkv.wire.client import Record, decode_scan_page, encode_record, encode_scan_page
from tests.core.scan_items import encoded
from tests.core.strategies import damaged, u64

FACTORY = ItemFactory(Item)

records = st.builds(Record, u64, u64, u64, u64, st.binary(max_size=20))
rows = st.lists(st.tuples(st.binary(min_size=1, max_size=20), records), max_size=6)


pages = st.builds(
    lambda revision, cursor, found: encode_scan_page(revision, len(found), cursor, b"".join(map(encoded, found))),
    u64, st.binary(max_size=20), rows,
)  # fmt: skip


@given(pages | damaged(pages), st.booleans())
def test_page_decoding_matches_the_reference(body: bytes, keys_only: bool) -> None:
    try:
        page = decode_scan_page(body)
    except ValueError:
        with pytest.raises(ValueError, match=r"page|record|trailing"):
            FACTORY.from_page(body, keys_only)
        return
    items = [item_of(key, record, with_value=not keys_only) for key, record in page.items]
    assert FACTORY.from_page(body, keys_only) == (page.revision, page.cursor, items)


@given(st.binary(min_size=1), records)
def test_a_record_becomes_an_item(key: bytes, record: Record) -> None:
    assert FACTORY.from_record(key, encode_record(record)) == item_of(key, record)


def test_a_decoded_item_behaves_like_any_other() -> None:
    item = FACTORY.from_record(b"k", encode_record(Record(3, 1, 2, 0, b"v")))
    assert repr(item) == repr(Item(b"k", b"v", 3, 2, 1))
    assert pickle.loads(pickle.dumps(item)) == item == replace(item)
    assert hash(item) == hash(Item(b"k", b"v", 3, 2, 1))
    with pytest.raises(FrozenInstanceError):
        item.revision = 4  # type: ignore[misc]
    assert not gc.is_tracked(item), "a million of them would hold up the garbage collector"


@given(st.binary() | st.text().map(lambda text: text.encode(errors="replace")))
def test_escaped_text_is_unambiguous(data: bytes) -> None:
    text = data.decode(errors="surrogateescape")
    line = escape_bytes(data)
    assert line == "".join(escape(c) if c == "\\" or not c.isprintable() else c for c in text)
    assert line.isprintable()


def test_utf_8_edge_cases_match_python() -> None:
    edges = b"\x41\x80\x8f\x90\x9f\xa0\xbf\xc0"
    for sequence in itertools.product(range(0x7E, 0x100), edges, b"\x41\x80\xbf", b"\x80\xbf\xe1"):
        data = b"plain for more than a stride" + bytes(sequence)
        text = data.decode(errors="surrogateescape")
        assert escape_bytes(data) == "".join(c if c.isprintable() else escape(c) for c in text)


def test_special_bytes_among_plain_ones_are_escaped() -> None:
    for byte, before in itertools.product(range(256), range(10)):
        expected = "~" * before + escape_bytes(bytes([byte])) + " " * 9
        assert escape_bytes(b"~" * before + bytes([byte]) + b" " * 9) == expected


@given(rows, st.integers(0, 6), st.booleans())
def test_an_item_is_formatted_as_one_line(found: list[tuple[bytes, Record]], count: int, keys_only: bool) -> None:
    page = encode_scan_page(1, len(found), b"cursor", b"".join(map(encoded, found)))
    wanted = [
        escape_bytes(key) + ("" if keys_only or record.version >> 56 else f"\t{escape_bytes(record.value)}") + "\n"
        for key, record in found[:count]
    ]
    assert format_page(page, len(wanted), keys_only).decode() == "".join(wanted)
    with pytest.raises(ValueError, match="truncated"):
        format_page(page[:-1], len(found), keys_only)
