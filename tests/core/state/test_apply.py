"""The apply loop and its views match the reference, across rotations, flushes and open views."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fastkv._core.buffer import WriteBuffer
from fastkv._core.codes import PRIVATE_DB, KeyType, Kind
from fastkv._core.log.command import encode_command, encode_session
from fastkv._core.operations import OPERATIONS, Argument, KeyAccess, NamedOperation
from fastkv._core.state.apply import CorruptEntry, Table
from fastkv._core.state.views.read_view import TableView
from tests.core.strategies import idempotency_keys, sessions, u64
from tests.core.tables import Entries, Stored, apply, batch_of, delete, put
from tests.reference.state_machine import State, StateCopy
from tests.sim.memory_store import MemoryView

numbers = st.integers(-9, 9) | st.integers(-(2**63), 2**63 - 1)
arguments = {
    Argument.NOTHING: st.just(b""),
    Argument.VALUE: st.binary(max_size=12) | numbers.map(lambda number: b"%d" % number) | st.just(b"long " * 60),
    Argument.SUFFIX: st.binary(max_size=12).map(lambda more: (300).to_bytes(4, "little") + more),
    Argument.NUMBER: numbers.map(lambda number: number.to_bytes(8, "little", signed=True)),
}
keys = st.sampled_from(
    [b"a", b"ab", b"ab\0", b"ab" + bytes(6), b"ab" + bytes(7), b"b", b"\0", b"\xff" * 511, b"\xff" * 512, b"a" * 4096]
)


ON_A_KEY = [operation for operation in OPERATIONS if operation.argument < Argument.RANGE_END]


# Milliseconds from now, and deadlines.
own_times = st.integers(2**63 + 1, 2**63 + 50) | st.integers(2**63 + 2**62 + 1, 2**63 + 2**62 + 99)


@st.composite
def commands(draw: st.DrawFn) -> tuple[int, bytes]:
    operation = draw(st.sampled_from(ON_A_KEY))
    return operation.kind, encode_command(
        operation.kind,
        draw(keys),
        draw(arguments[operation.argument]),
        compare=draw(st.none() | st.none() | st.integers(0, 12) | u64),
        lease=draw(st.none() | st.integers(1, 9) | own_times),
        session=draw(st.none() | once),
        db=draw(st.sampled_from([0, 0, 1, PRIVATE_DB])),
        key_type=draw(st.sampled_from([0, 0, KeyType.TYPE_LIST])) if operation.kind == Kind.ENTRY_PUT else 0,
    )


# Sessions that there are, or were; and others.
once = st.one_of(
    st.tuples(st.integers(1, 12), st.integers(1, 6) | st.integers(1000, 1050)),
    st.tuples(st.just(2**63 + 1), st.integers(0, 3)),
    sessions,
    idempotency_keys,
)
opened_sessions = st.builds(
    lambda limit, number: (int(Kind.ENTRY_SESSION), encode_session(limit, number)), st.integers(1, 4), st.integers(0, 9)
)
other_entries = st.tuples(
    st.sampled_from([Kind.NOOP, Kind.ENTRY_CONFIG, 200]),
    st.binary(max_size=9),
)
entry_lists = st.lists(commands() | commands() | opened_sessions | other_entries, min_size=1, max_size=30)


# -- commands --------------------------------------------------------------------------------------------------------


@settings(max_examples=200)
@given(entry_lists)
def test_results_and_records_match_the_reference(entries: Entries) -> None:
    stored = Stored()
    stored.apply(entries)
    for key, record in stored.reference.stored_records():
        assert stored.table.get(key) == record
    with stored.view()[0] as view:
        assert list(view.items()) == stored.reference.stored_records()


@settings(max_examples=40)
@given(entry_lists)
def test_a_batch_may_be_split_at_every_point(entries: Entries) -> None:
    batch = batch_of(entries)
    expected = State().apply(entries)
    for middle in range(len(entries) + 1):
        table, results = Table({}.get), WriteBuffer()
        table.apply(batch, 0, middle, 1, results)
        table.apply(batch, middle, len(entries), middle + 1, results)
        assert results.take() == expected


@settings(max_examples=40)
@given(entry_lists)
def test_results_are_optional(entries: Entries) -> None:
    asked, silent = Table({}.get), Table({}.get)
    apply(asked, entries)
    silent.apply(batch_of(entries), 0, len(entries), 1)
    with asked.view(MemoryView({})) as one, silent.view(MemoryView({})) as other:
        assert list(one.items()) == list(other.items())
    assert (asked.revision, asked.state_hash) == (silent.revision, silent.state_hash)


@settings(max_examples=60)
@given(entry_lists)
def test_session_state_survives_a_restart(entries: Entries) -> None:
    stored = Stored()
    stored.apply(entries)
    remembered = stored.table.system_records()
    assert dict(remembered) == stored.reference.stored_system_records()
    again = Table({}.get, stored.table.revision, stored.table.key_count, stored.table.state_hash, remembered)
    assert again.system_records() == remembered
    assert again.state_hash == stored.table.state_hash


@pytest.mark.parametrize("operation", ON_A_KEY, ids=lambda operation: operation.name)
def test_only_operations_that_read_a_key_depend_on_its_old_value(operation: NamedOperation) -> None:
    """Who may not read a key must not learn its value from a write."""
    argument = {Argument.NUMBER: bytes(8), Argument.SUFFIX: (300).to_bytes(4, "little")}.get(operation.argument, b"")
    command = operation.kind, encode_command(operation.kind, b"k", argument)
    answers = {apply(Table({}.get), [put(b"k", value), command]) for value in (b"1", b"22")}
    assert (len(answers) > 1) == bool(operation.access & KeyAccess.READS)


def test_conditional_writes() -> None:
    stored = Stored()
    stored.apply([put(b"k", b"1", compare=0), put(b"k", b"2", compare=0), put(b"k", b"3", compare=1)])
    assert stored.table.get(b"k") == stored.reference.get(b"k")
    assert stored.table.revision == 2
    stored.apply([delete(b"k", compare=1), delete(b"k", compare=2), delete(b"k", compare=0), put(b"k", b"", compare=2)])
    assert stored.table.get(b"k") is None
    assert stored.table.revision == 3


def test_a_recreated_key_starts_at_version_1() -> None:
    stored = Stored()
    stored.apply([put(b"k", b"1"), put(b"k", b"2"), delete(b"k"), put(b"k", b"3")])
    record = stored.reference.records[b"k"]
    assert (record.mod_revision, record.create_revision, record.version) == (4, 4, 1)
    assert stored.table.get(b"k") == record.encode()


@pytest.mark.parametrize("kind", [Kind.ENTRY_PUT, Kind.ENTRY_DELETE])
@pytest.mark.parametrize(
    "body", [b"", b"\0\0\0\0", b"\1\0\x10\0k", b"\1\0\x20\0k", b"\2\0\0\0k", b"\xe9\xfd\0\0" + bytes(65_001)]
)
def test_a_corrupt_entry_stops_the_node(kind: int, body: bytes) -> None:
    table, results = Table({}.get), WriteBuffer()
    with pytest.raises(CorruptEntry, match=f"entry 8, of kind {kind} and {len(body)} bytes") as raised:
        table.apply(batch_of([put(b"a"), (kind, body), put(b"b")]), 0, 3, 7, results)
    assert isinstance(raised.value, AssertionError)
    assert table.get(b"b") is None
    assert table.revision == 1


@pytest.mark.parametrize(("start", "stop"), [(-1, 1), (0, 3), (2, 1), (3, 3)])
def test_entry_range_outside_the_batch(start: int, stop: int) -> None:
    with pytest.raises(IndexError, match=f"entries {start} to {stop} are out of range for a batch of 2"):
        Table({}.get).apply(batch_of([put(b"a"), put(b"b")]), start, stop, 1)


def test_a_store_error_is_not_treated_as_a_missing_key() -> None:
    def broken(key: bytes) -> bytes | None:
        raise OSError(5, "Input/output error")

    with pytest.raises(OSError, match="Input/output"):
        apply(Table(broken), [put(b"a")])
    with pytest.raises(OSError, match="Input/output"):
        Table(broken).get(b"a")


def test_table_starts_from_the_store_position() -> None:
    reference = State()
    reference.apply([put(b"a"), put(b"b"), put(b"a", b"2")])
    store = {key: record.encode() for key, record in reference.records.items()}
    table = Table(store.get, reference.revision, len(store), reference.state_hash)
    entries = [put(b"a", b"3"), delete(b"b"), delete(b"b"), put(b"c", compare=0)]
    assert apply(table, entries) == reference.apply(entries)
    assert (table.revision, table.key_count, table.state_hash) == (reference.revision, 2, reference.state_hash)


# -- generations -----------------------------------------------------------------------------------------------------


def test_generations_rotate_in_order() -> None:
    stored = Stored()
    stored.apply([put(b"k", b"1"), put(b"gone"), put(b"kept")])
    assert (stored.table.active_count, stored.table.is_flushing) == (3, False)
    frozen = stored.table.rotate()
    assert (len(frozen), stored.table.active_count, stored.table.is_flushing) == (3, 0, True)
    stored.apply([put(b"k", b"2"), delete(b"gone")])
    assert [key for key, _ in frozen.items()] == [b"gone", b"k", b"kept"]  # frozen is frozen
    assert stored.table.get(b"kept") == stored.reference.get(b"kept")
    stored.write(frozen.items())
    stored.table.flushed()
    assert [stored.table.get(key) for key in (b"k", b"gone", b"kept")] == [
        stored.reference.get(b"k"), None, stored.reference.get(b"kept")
    ]  # fmt: skip
    stored.flush()
    assert stored.store == {key: record.encode() for key, record in stored.reference.records.items()}


def test_flushed_records_are_served_from_memory() -> None:
    asked: list[bytes] = []
    store: dict[bytes, bytes] = {}

    def store_get(key: bytes) -> bytes | None:
        asked.append(key)
        return store.get(key)

    table = Table(store_get, cache_bytes=1 << 15)
    apply(table, [put(b"k"), delete(b"k"), *(put(b"%d" % number) for number in range(40))])
    asked.clear()
    table.rotate()
    table.flushed()
    assert table.get(b"k") is None
    assert not asked
    while table.is_flushing:        # the cache takes over some at a time, and nothing is missing meanwhile
        assert all(table.get(b"%d" % number) for number in range(40))
        table.warm_cache(1)
    assert all(table.get(b"%d" % number) for number in range(40))
    assert not asked
    assert table.get(b"k") is None
    assert asked == [b"k"]
    store[b"k"] = bytes(32)
    assert table.get(b"k") == table.get(b"k") == bytes(32)
    assert asked == [b"k", b"k"], "what the store was asked for is kept"


def test_one_checkpoint_at_a_time() -> None:
    table = Table({}.get)
    with pytest.raises(AssertionError, match="no checkpoint"):
        table.flushed()
    table.rotate()
    with pytest.raises(AssertionError, match="checkpoint is already in progress"):
        table.rotate()


def test_memory_is_bounded_under_overwrites_and_changing_views() -> None:
    stored = Stored()
    named = [b"key-%d" % number for number in range(50)]
    peak = 0
    for turn in range(40):
        view, _ = stored.view()
        apply(stored.table, [put(key, bytes(100)) for key in named])
        apply(stored.table, [put(key, bytes(100)) for key in named])  # in place: the view has what it needs
        view.close()
        if turn == 1:
            peak = stored.table.active_bytes
    # A view a turn keeps one older record alive a turn, and no more than that.
    assert stored.table.active_bytes <= peak * 20
    before = stored.table.active_bytes
    for _ in range(10):
        apply(stored.table, [put(key, bytes(100)) for key in named])
    assert stored.table.active_bytes == before


# -- views -----------------------------------------------------------------------------------------------------------

Bounds = tuple[bytes, bytes]


def pages(
    scan: TableView | StateCopy, bounds: Bounds, sizes: list[tuple[int, int]], reverse: bool, keys_only: bool
) -> list[bytes]:
    """Every page of a listing, gone on with as a cursor does."""
    start, end = bounds
    found: list[bytes] = []
    while True:
        limit, limit_bytes = sizes[len(found) % len(sizes)]
        page, count, last, more = scan.scan(start, end, limit, limit_bytes, reverse, keys_only)
        assert count <= limit
        found.append(page)
        if not more:
            return found
        assert count > 0
        if reverse:
            end = last
        else:
            start = last + b"\0"


def random_key(rng: random.Random) -> bytes:
    prefix = rng.choice([b"", b"", b"shared-prefix/", b"\0" * 8])
    return prefix + bytes(rng.choices(b"ab\0", k=rng.randint(1, 3)))


def random_entry(rng: random.Random, reference: State) -> tuple[int, bytes]:
    key = random_key(rng)
    held = reference.records.get(key)
    compare = rng.choice([None, None, None, 0, held.mod_revision if held else 5])
    if rng.random() < 0.3:
        return delete(key, compare)
    return put(key, bytes(rng.randint(0, 30)), compare)


@pytest.mark.parametrize("seed", range(60))
@pytest.mark.integration
@pytest.mark.long
@pytest.mark.sample
def test_views_are_copies(seed: int) -> None:
    """Random work; now and then views are opened, read page by page, and closed, and checkpoints come and go."""
    rng = random.Random(seed)
    stored = Stored(cache_bytes=rng.choice((0, 1 << 15)))
    held: list[tuple[TableView, StateCopy]] = []
    frozen: list[tuple[bytes, bytes | None]] | None = None
    for _ in range(150):
        dice = rng.random()
        if dice < 0.45:
            stored.apply([random_entry(rng, stored.reference) for _ in range(rng.randint(1, 6))])
        elif dice < 0.55 and frozen is None:
            frozen = list(stored.table.rotate().items())
        elif dice < 0.6 and frozen is not None:
            stored.write(iter(frozen))  # written, but the table has not been told yet
        elif dice < 0.65 and frozen is not None:
            stored.write(iter(frozen))
            stored.table.flushed()
            frozen = None
        elif dice < 0.75:
            held.append(stored.view())
        elif dice < 0.8 and held:
            held.pop(rng.randrange(len(held)))[0].close()
        elif held:
            bounds = (rng.choice([b"", random_key(rng)]), rng.choice([b"", random_key(rng)]))
            sizes = [(rng.randint(1, 5), rng.choice([0, 0, 1, 120])) for _ in range(3)]
            reverse, keys_only = rng.random() < 0.5, rng.random() < 0.2
            view, reference = rng.choice(held)
            assert pages(view, bounds, sizes, reverse, keys_only) == pages(reference, bounds, sizes, reverse, keys_only)
        stored.table.warm_cache(rng.randint(0, 2))
        key = random_key(rng)
        assert stored.table.get(key) == stored.reference.get(key)
    for view, reference in held:
        assert list(view.items()) == [(key, record.encode()) for key, record in reference.items()]
        view.close()


def test_closing_a_view_releases_it_once() -> None:
    class View(MemoryView):
        closed = 0

        def close(self) -> None:
            self.closed += 1

    store_view = View({})
    table = Table({}.get)
    with table.view(store_view) as view:
        assert view.is_open
    view.close()
    assert not view.is_open
    assert store_view.closed == 1


def test_views_of_one_revision_are_closed_one_by_one() -> None:
    stored = Stored()
    stored.apply([put(b"k", b"old")])
    first, reference = stored.view()
    second, _ = stored.view()
    second.close()
    stored.apply([put(b"k", b"new")])
    assert first.scan(b"", b"", 10, 0) == reference.scan(b"", b"", 10, 0)


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("bounds", [(b"b", b"a"), (b"b", b"b"), (b"c", b"d"), (b"zz", b"")])
def test_an_empty_range(bounds: Bounds, reverse: bool) -> None:
    stored = Stored()
    stored.apply([put(b"a"), put(b"b")])
    stored.flush()
    stored.apply([put(b"a", b"2"), put(b"bb")])
    with stored.view()[0] as view:
        assert view.scan(*bounds, 10, 0, reverse) == (b"", 0, b"", False)


def test_a_page_ends_with_the_item_that_fills_it() -> None:
    stored = Stored()
    stored.apply([put(b"%d" % number, bytes(59)) for number in range(5)])  # 100 bytes an item
    with stored.view()[0] as view:
        assert [view.scan(b"", b"", 10, limit_bytes)[1] for limit_bytes in (1, 100, 101, 200, 499, 500, 0)] == [
            1, 1, 2, 2, 5, 5, 5
        ]  # fmt: skip
        assert view.scan(b"", b"", 5, 0)[3] is False  # full, but nothing is left: the last page
        assert view.scan(b"", b"", 4, 0)[3] is True


def test_deleted_keys_do_not_appear_on_pages() -> None:
    stored = Stored()
    stored.apply([put(b"a"), put(b"b"), put(b"c")])
    stored.flush()
    stored.apply([delete(b"b"), delete(b"c")])
    with stored.view()[0] as view:
        page, count, last, more = view.scan(b"", b"", 1, 0)
        assert (len(page), count, last, more) == (8 + 32 + 1, 1, b"a", False)


def test_a_full_cache_takes_no_key_that_was_only_written() -> None:
    asked: list[bytes] = []
    table = Table(asked.append, cache_bytes=1 << 15)
    for keys in ([b"hot"], [b"%d" % number for number in range(2000)]):
        apply(table, [put(key) for key in keys])
        table.rotate()
        table.flushed()
        table.warm_cache(10_000)
    asked.clear()
    assert table.get(b"hot")
    table.get(b"999")
    assert asked == [b"999"]
