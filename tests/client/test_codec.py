"""The pure codec has the constants, results and errors of the compiled one, and the right form is selected."""

import asyncio
import enum
import os
import struct
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv import codec
from fastkv._core import codes as core_codes
from fastkv._core import operations as core_operations
from fastkv._core.client import batch as core_batch
from fastkv._core.client import encode_pairs as core_pairs
from fastkv._core.client import escape as core_escape
from fastkv._core.client import items as core_items
from fastkv._core.frontend import frames as core_frames
from fastkv._core.log import command as core_command
from fastkv._core.state.changes import history as core_history
from fastkv.client import Item, connection
from fastkv.client.marshalling import key_bytes, text_bytes
from fastkv.codec import batch, codes, commands, escaping, frames, items
from fastkv.codec.codes import FrameFlag, Opcode, Status
from fastkv.errors import RequestError


def merged(*modules: object) -> SimpleNamespace:
    return SimpleNamespace(**{name: value for module in modules for name, value in vars(module).items()})


PURE = merged(batch, codes, commands, frames, items, escaping)
COMPILED = merged(
    core_batch, core_codes, core_command, core_frames, core_history, core_items, core_operations, core_pairs,
    core_escape,
)  # fmt: skip

U64 = st.integers(0, 2**64 - 1) | st.sampled_from([0, 1, 2**63 - 1, 2**63, 2**64 - 1])
NUMBERS = st.integers(1, 9) | U64 | st.sampled_from([-1, 2**64])
VALID_KEYS = st.binary(min_size=1, max_size=6)
KEYS = VALID_KEYS | st.sampled_from([b"", b"k" * 65_000, b"k" * 65_001])
PIECES = st.binary(max_size=3) | st.text(max_size=9).map(str.encode) | st.just(b"a\\b")
TEXTS = st.lists(PIECES, max_size=4).map(b"".join)
RECORDS = st.builds(lambda numbers, value: struct.pack("<4Q", *numbers) + value, st.tuples(U64, U64, U64, U64), TEXTS)


def assert_same(call: Callable[[Any], object]) -> None:
    """Assert that `call(form)` returns the same value, or raises the same error, for both forms."""

    def outcome(form: SimpleNamespace) -> tuple[str, object]:
        try:
            return "returned", call(form)
        except OverflowError:
            return "OverflowError", ""  # the message is Cython's or CPython's
        except (ValueError, TypeError, RequestError) as error:
            return type(error).__name__, str(error)

    assert outcome(PURE) == outcome(COMPILED)


def test_the_client_uses_the_form_that_the_environment_selects() -> None:
    pure = os.environ.get("FASTKV_NO_EXTENSIONS") == "1"
    expected = PURE if pure else COMPILED
    assert codec.COMPILED is not pure
    assert connection.FrameReader is expected.FrameReader
    for name in set(codec.__all__) - {"COMPILED"}:
        assert getattr(codec, name) is getattr(expected, name), name


@pytest.mark.parametrize("name", [name for name in vars(codes) if name[0].isupper() and name != "IntEnum"])
def test_constants(name: str) -> None:
    def value(form: Any) -> object:
        found = getattr(form, name)
        if not isinstance(found, enum.EnumType):
            return found
        return [(repr(member), str(member)) for member in found], found(999) + 0, str(found(999))

    assert_same(value)


def test_the_generated_constants_are_current() -> None:
    subprocess.run([sys.executable, Path(__file__).parents[2] / "scripts/codes.py", "--check"], check=True)


def test_every_operation_accepts_the_same_keys_and_arguments() -> None:
    assert_same(lambda form: [(operation.opcode, operation.kind) for operation in form.OPERATIONS])
    for kind in (*range(-1, 24), 257):
        for key in (b"", b"k", b"k" * 65_000, b"k" * 65_001):
            for nbytes in (0, 1, 3, 4, 7, 8, 9, 23, 24, 25, 65_000, 65_001):
                assert_same(lambda form, call=(kind, key, bytes(nbytes)): form.encode_command(*call))


@given(KEYS, TEXTS, st.none() | NUMBERS, st.none() | NUMBERS, st.none() | st.tuples(NUMBERS, NUMBERS))
def test_commands(key, value, compare, lease, session) -> None:
    assert_same(lambda form: form.encode_command(1, key, value, compare=compare, lease=lease, session=session))


@given(st.lists(st.sampled_from([0, 1, 254, 255])).map(bytes))
def test_prefix_end(prefix) -> None:
    assert_same(lambda form: form.prefix_end(prefix))


@given(st.lists(st.tuples(*[KEYS | st.text(max_size=2) | st.sampled_from([7, "\ud800", bytearray(b"k")])] * 2)))
def test_pairs(pairs) -> None:
    assert_same(lambda form: list(form.encode_pairs(pairs, key_bytes, lambda v: text_bytes(v, "a value")).items()))


@given(st.integers(-1, 256), st.integers(-1, 256), st.sampled_from([0, 7, 65535, 65536]), NUMBERS, TEXTS)
def test_encoding_frames(opcode, flags, code, request_id, body) -> None:
    assert_same(lambda form: form.encode_frame(opcode, flags, code, request_id, body))


@given(
    st.lists(st.tuples(st.integers(0, 255), U64, TEXTS | st.just(b"x" * 70_000)), max_size=5),
    st.sampled_from([0, 8, 70_000]),
    st.lists(st.integers(1, 40), max_size=12),
)
def test_reading_frames(sent, limit_bytes, read_sizes) -> None:
    stream = b"".join(frames.encode_frame(byte, 255 - byte, byte * 257, number, body) for byte, number, body in sent)

    def read(form: Any) -> list[object]:
        reader, rest, found = form.FrameReader(limit_bytes), stream, []
        for size in read_sizes:
            found.append(reader.feed(rest[:size]))
            rest = rest[size:]
        while rest:
            room = reader.get_buffer(-1)
            nbytes = min(len(room), len(rest))
            room[:nbytes], rest = rest[:nbytes], rest[nbytes:]
            reader.received(nbytes)
            found += reader.frames()
        return found

    assert_same(read)


@given(TEXTS, st.characters() | st.integers(0xDC7F, 0xDD00).map(chr) | st.integers(0, 0x100).map(chr))
def test_text(data, character) -> None:
    assert_same(lambda form: (form.escape_bytes(data), form.escape(character)))


@given(RECORDS | TEXTS)
def test_records(record) -> None:
    assert_same(lambda form: form.ItemFactory(Item).from_record(b"k", record))


@given(st.lists(st.tuples(TEXTS, RECORDS), max_size=3), TEXTS, st.booleans())
def test_pages_whole_truncated_and_with_excess_bytes(rows, cursor, keys_only) -> None:
    page = struct.pack("<QIHxx", 7, len(rows), len(cursor)) + cursor
    for key, record in rows:
        page += struct.pack("<HxxI", len(key), len(record) - 32) + record[:32] + key + record[32:]
    for end in range(len(page) + 2):
        body = (page + b"x")[:end]
        assert_same(lambda form, body=body: form.ItemFactory(Item).from_page(body, keys_only))
        assert_same(lambda form, body=body: form.format_page(body, len(rows), keys_only))
    assert_same(lambda form: form.format_page(page, len(rows) - 1, keys_only))


def responses(opcode: int) -> st.SearchStrategy[bytes]:
    """Generate responses to the requests 10 to 13, with duplicates, errors and frames of other requests."""
    frame = st.builds(
        frames.encode_frame,
        st.sampled_from([opcode, opcode, opcode, Opcode.PING]),
        st.sampled_from([0, *(FrameFlag.RESPONSE | flag for flag in (0, 0, 1, 2, FrameFlag.STALE))]),
        st.sampled_from([Status.OK, Status.OK, Status.KEY_NOT_FOUND, Status.NO_LEADER]),
        st.integers(9, 14),
        st.binary(min_size=8, max_size=8) | RECORDS | TEXTS,
    )
    return st.lists(frame, min_size=3, max_size=12).map(b"".join)


def exchange(form: Any, build: Callable[[Any], Any], count: int, stream: bytes, with_futures: bool) -> object:
    """Build a batch, pass it the responses, and return everything that a caller can observe."""
    loop = asyncio.new_event_loop()
    futures = [loop.create_future() for _ in range(count)]
    loop.close()
    if futures:
        futures[-1].cancel()
    made = build(futures if with_futures else None)
    made.assign_ids(10)
    reader = form.FrameReader(1 << 20)
    reader.get_buffer()[: len(stream)] = stream
    reader.received(len(stream))
    others = form.dispatch_responses(reader, [made])
    names = (
        "opcode", "frames", "outstanding", "max_body_bytes", "succeeded", "created", "revision", "flags", "results"
    )
    results = [future.result() if future.done() else None for future in futures[:-1]]
    covered = [number for number in range(20) if made.covers(number)]
    return others, len(made), [getattr(made, name) for name in names], results, covered


@given(
    st.lists(st.tuples(VALID_KEYS, TEXTS), max_size=4) | st.lists(st.tuples(KEYS, TEXTS), max_size=4),
    st.none() | st.tuples(U64, st.sampled_from([1, 500, 2**63 - 4])),
    st.none() | U64,
    responses(Opcode.PUT),
    st.booleans(),
)
def test_batches_of_writes(pairs, session, lease, stream, with_futures) -> None:
    def run(form: Any) -> object:
        def build(waiting: Any) -> Any:
            return form.encode_writes(Opcode.PUT, pairs, session, lease, waiting)

        return exchange(form, build, len(pairs), stream, with_futures)

    assert_same(run)


@given(st.lists(VALID_KEYS, max_size=4) | st.lists(KEYS), st.integers(0, 2), responses(Opcode.GET), st.booleans())
def test_batches_of_reads(keys, consistency, stream, with_futures) -> None:
    def run(form: Any) -> object:
        def build(waiting: Any) -> Any:
            return form.encode_reads(keys, consistency, form.ItemFactory(Item), waiting)

        return exchange(form, build, len(keys), stream, with_futures)

    assert_same(run)
