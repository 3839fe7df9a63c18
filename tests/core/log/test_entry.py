"""Entries, batches and commands match the reference, for valid and invalid bytes."""

import copy
import pickle

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from xxhash import xxh3_64_intdigest

from fastkv._core.codes import Kind, Status
from fastkv._core.log.command import InvalidCommand, decode_command, encode_command, encode_session
from fastkv._core.log.entry import BatchBuilder, EntryBatch
from tests.core.strategies import damaged, entry_lists, idempotency_keys, sessions, u8, u64, write_kinds
from tests.reference import entry as reference

keys = st.binary(min_size=1, max_size=40) | st.sampled_from([511, 512, 4096, 65_000]).map(lambda length: b"k" * length)
options = st.fixed_dictionaries(
    {},
    optional={"compare": u64, "lease": u64, "session": sessions | idempotency_keys, "db": u8, "key_type": u8},
)
any_options = st.fixed_dictionaries(
    {},
    optional={
        "compare": u64,
        "lease": u64,
        "session": sessions | st.tuples(u64, st.sampled_from([0, 2**63]) | u64),
        "db": st.sampled_from([1, 254, 255]),
        "key_type": st.sampled_from([0, 0, 1, 255]),
    },
)
encoded_commands = st.builds(
    lambda key, value, options: reference.encode_command(key, value, **options),
    keys, st.binary(max_size=50), any_options,
)


def build(entries: list[tuple[int, bytes]]) -> EntryBatch:
    builder = BatchBuilder()
    for kind, body in entries:
        builder.append(kind, body)
    return builder.take()


# -- commands --------------------------------------------------------------------------------------------------------


@given(keys, st.binary(max_size=200), options)
def test_command_encoding_matches_the_reference(key: bytes, value: bytes, options: dict[str, object]) -> None:
    body = encode_command(Kind.ENTRY_PUT, key, value, **options)  # type: ignore[arg-type]
    assert body == reference.encode_command(key, value, **options)  # type: ignore[arg-type]
    decoded = decode_command(Kind.ENTRY_PUT, body)
    assert decoded == (
        Kind.ENTRY_PUT, key, value, options.get("compare"), options.get("lease"), options.get("session"),
        options.get("db", 0), options.get("key_type", 0), 0, False,
    )  # fmt: skip


def parse_compiled(kind: int, body: bytes, value_limit_bytes: int) -> tuple[int, tuple[object, ...] | None]:
    try:
        return Status.OK, tuple(decode_command(kind, body, value_limit_bytes=value_limit_bytes))
    except InvalidCommand as error:
        return error.status, None


@settings(max_examples=400)
@given(write_kinds, encoded_commands | damaged(encoded_commands) | st.binary(max_size=40), st.integers(0, 60))
def test_parsing_any_body_matches_the_reference(kind: int, body: bytes, value_limit_bytes: int) -> None:
    assert parse_compiled(kind, body, value_limit_bytes) == reference.decode_command(kind, body, value_limit_bytes)


@given(encoded_commands)
def test_parsing_every_truncation_matches_the_reference(body: bytes) -> None:
    for nbytes in range(min(len(body), 48)):
        part = body[:nbytes]
        assert parse_compiled(Kind.ENTRY_PUT, part, 100) == reference.decode_command(Kind.ENTRY_PUT, part, 100)


@pytest.mark.parametrize(
    ("body", "status"),
    [
        (b"", Status.INVALID_REQUEST),
        (b"\x00\x00\x00\x00", Status.INVALID_KEY),
        (b"\x01\x00\x00\x00", Status.INVALID_REQUEST),
        (b"\xe9\xfd\x00\x00" + bytes(65_001), Status.KEY_TOO_LARGE),
        (b"\x01\x00\x00\x00k" + bytes(11), Status.VALUE_TOO_LARGE),
        (b"\x01\x00\x20\x00k", Status.INVALID_REQUEST),
        (b"\x01\x00\x10\x00k\x00", Status.INVALID_REQUEST),
        (b"\x01\x00\x01\x00k", Status.INVALID_REQUEST),
    ],
    ids=["empty", "no key", "half a key", "long key", "long value", "unknown flag", "type 0", "half a revision"],
)
def test_invalid_commands_get_the_right_status(body: bytes, status: Status) -> None:
    with pytest.raises(InvalidCommand, match=status.name) as raised:
        decode_command(Kind.ENTRY_PUT, body, value_limit_bytes=10)
    assert raised.value.status == status


def test_a_delete_has_no_value() -> None:
    assert decode_command(Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, b"k")).key == b"k"
    with pytest.raises(InvalidCommand) as raised:
        decode_command(Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_PUT, b"k", b"v"))
    assert raised.value.status == Status.INVALID_REQUEST


@pytest.mark.parametrize(
    ("kind", "key", "value"),
    [
        (Kind.ENTRY_PUT, b"", b""),
        (Kind.ENTRY_PUT, bytes(65_001), b""),
        (Kind.ENTRY_DELETE, b"k", b"v"),
        (Kind.NOOP, b"k", b""),
    ],
)
def test_encoder_rejects_commands_that_no_server_accepts(kind: Kind, key: bytes, value: bytes) -> None:
    with pytest.raises(ValueError, match=r"key length must be 1 to 65000|invalid argument length"):
        encode_command(kind, key, value)


@pytest.mark.parametrize("number", [-1, 2**64])
def test_encoder_refuses_a_revision_outside_64_bits(number: int) -> None:
    with pytest.raises(OverflowError):
        encode_command(Kind.ENTRY_PUT, b"k", compare=number)


@pytest.mark.parametrize("sequence", [0, 2**63, 2**64 - 1])
def test_invalid_session_sequence(sequence: int) -> None:
    with pytest.raises(ValueError, match="sequence number must be 1 to"):
        encode_command(Kind.ENTRY_PUT, b"k", session=(7, sequence))
    encode_command(Kind.ENTRY_PUT, b"k", session=(2**63 + 7, sequence))


def test_opening_a_session() -> None:
    assert encode_session(4096) == b"\1\0\0\0\0\x10\0\0"
    assert encode_session(4096, 7) == b"\1\0\0\0\0\x10\0\0\7" + bytes(7)
    for limit in (0, 65_537):
        with pytest.raises(ValueError, match="1 to 65536 sessions"):
            encode_session(limit)
    with pytest.raises(ValueError, match="does not fit in 63 bits"):
        encode_session(4096, 2**63)


# -- batches ---------------------------------------------------------------------------------------------------------


@given(entry_lists)
def test_batch_building_matches_the_reference(entries: list[tuple[int, bytes]]) -> None:
    batch = build(entries)
    data = reference.encode_batch(entries)
    assert (batch.data, batch.count, len(batch), batch.nbytes) == (data, len(entries), len(entries), len(data))
    assert batch.entries() == entries
    assert batch.checksum == xxh3_64_intdigest(data)
    assert batch == EntryBatch(data, len(entries), batch.checksum)


@settings(max_examples=400)
@given(damaged(entry_lists.map(reference.encode_batch)) | st.binary(max_size=60), st.integers(-1, 14))
def test_batch_validation_matches_the_reference(data: bytes, count: int) -> None:
    try:
        expected = reference.decode_batch(data, count)
    except ValueError:
        with pytest.raises(ValueError, match=r"batch|entry"):
            EntryBatch(data, count)
    else:
        assert EntryBatch(data, count).entries() == expected


@given(entry_lists)
def test_wrong_entry_count_is_rejected(entries: list[tuple[int, bytes]]) -> None:
    data = reference.encode_batch(entries)
    for count in (-1, 0, len(entries) - 1, len(entries) + 1, 2**62):
        with pytest.raises(ValueError, match=r"batch|entry"):
            EntryBatch(data, count)


@given(entry_lists, st.data())
def test_slice_is_a_batch_of_those_entries(entries: list[tuple[int, bytes]], data: st.DataObject) -> None:
    start = data.draw(st.integers(0, len(entries) - 1))
    stop = data.draw(st.integers(start + 1, len(entries)))
    batch = build(entries)
    part = batch.slice(start, stop)
    assert part == build(entries[start:stop])
    assert part.count == stop - start
    assert part.checksum == xxh3_64_intdigest(part.data)
    assert part.entries() == entries[start:stop]
    assert batch.entries() == entries


@pytest.mark.parametrize(("start", "stop"), [(0, 0), (1, 1), (2, 1), (-1, 1), (0, 3), (2, 3)])
def test_slice_of_no_entries_is_refused(start: int, stop: int) -> None:
    with pytest.raises(IndexError):
        build([(0, b""), (1, b"one")]).slice(start, stop)


@given(entry_lists, st.data(), st.integers(-10, 400))
def test_fit_takes_as_many_as_the_budget_allows(
    entries: list[tuple[int, bytes]], data: st.DataObject, max_bytes: int
) -> None:
    start = data.draw(st.integers(0, len(entries) - 1))
    expected = max(
        [start + 1]
        + [n for n in range(start + 1, len(entries) + 1) if len(reference.encode_batch(entries[start:n])) <= max_bytes]
    )
    assert build(entries).fit(start, max_bytes) == expected


@pytest.mark.parametrize("start", [-1, 2])
def test_fit_needs_an_entry_to_start_with(start: int) -> None:
    with pytest.raises(IndexError):
        build([(0, b""), (0, b"")]).fit(start, 100)


def test_announced_checksum_is_verified() -> None:
    batch = build([(1, b"body")])
    with pytest.raises(ValueError, match="checksum"):
        EntryBatch(batch.data, 1, batch.checksum ^ 1)


def test_a_batch_is_immutable() -> None:
    batch = build([(1, b"body")])
    batch.entries()
    with pytest.raises(TypeError):
        batch.__init__(reference.encode_batch([(2, b"")] * 9), 9)
    assert batch.entries() == [(1, b"body")]
    with pytest.raises(TypeError):
        pickle.dumps(batch)
    with pytest.raises(TypeError):
        copy.copy(batch)
    with pytest.raises(TypeError):
        hash(batch)


def test_an_object_without_its_constructor_is_an_empty_batch() -> None:
    empty = EntryBatch.__new__(EntryBatch)
    assert (empty.count, empty.nbytes, empty.entries()) == (0, 0, [])
    with pytest.raises(IndexError):
        empty.slice(0, 1)


def test_builder_is_empty_after_take() -> None:
    builder = BatchBuilder()
    builder.append(1, b"first")
    assert (builder.count, len(builder), builder.nbytes) == (1, 1, 13)
    assert builder.take().entries() == [(1, b"first")]
    assert (builder.count, builder.nbytes) == (0, 0)
    with pytest.raises(ValueError, match="at least one entry"):
        builder.take()
    builder.append(2, b"second")
    assert builder.take().entries() == [(2, b"second")]


encoded_sessions = st.builds(encode_session, st.integers(1, 65_536), st.just(0) | st.integers(1, 2**63 - 1))
asked_for = st.tuples(write_kinds, encoded_commands) | st.tuples(st.just(Kind.ENTRY_SESSION), encoded_sessions)
kinds_with_keys = u8.filter(lambda kind: kind not in (Kind.ENTRY_TXN, Kind.ENTRY_LEASE))
"""The others are in test_transactions.py and test_txn_codec.py."""
wrongly_asked_for = st.tuples(write_kinds, damaged(encoded_commands)) | st.tuples(
    st.just(Kind.ENTRY_SESSION) | kinds_with_keys, damaged(encoded_sessions) | encoded_sessions | encoded_commands
)


@given(st.lists(asked_for | asked_for | wrongly_asked_for, min_size=1, max_size=4), st.integers(0, 60))
def test_batches_of_client_commands_are_distinguished_from_others(
    entries: list[tuple[int, bytes]], value_limit_bytes: int
) -> None:
    if all(reference.is_valid_client_entry(kind, body, value_limit_bytes) for kind, body in entries):
        build(entries).check_commands(value_limit_bytes)
    else:
        with pytest.raises(ValueError, match=r"neither a command nor SESSION|invalid command"):
            build(entries).check_commands(value_limit_bytes)


@pytest.mark.parametrize("kind", [Kind.NOOP, Kind.ENTRY_CONFIG])
def test_leader_only_entries_are_not_valid_commands(kind: Kind) -> None:
    with pytest.raises(ValueError, match="neither a command nor SESSION"):
        build([(kind, b"")]).check_commands(100)
