"""The apply loop: the cost of a committed entry on every node. The common case is a memtable overwrite."""

from collections.abc import Callable, Iterator
from itertools import cycle, islice

import pytest

from bench.micro.data import (
    KEYS,
    SIZES,
    VALUE_BYTES,
    TableState,
    batches_of,
    distinct_numbers,
    endless_keys,
    endless_puts,
    key,
    numbers,
    put,
    statuses,
)
from bench.micro.measure import ROUND_OPERATIONS, Measure
from fastkv._core.codes import CompareTarget, Kind, Opcode, Relation, Status
from fastkv._core.frontend.replies import count_results
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.apply import Table
from fastkv.wire.transactions import Compare, encode_transaction, get_step, write_step
from tests.sim.memory_store import MemoryView

ROUNDS = 20
"""The number of rounds for benchmarks that consume keys, limited by the keys available."""


def supply(bodies: Iterator[bytes], size: int, kind: int = Kind.ENTRY_PUT) -> Callable[[], list[EntryBatch]]:
    """Return a function that builds fresh batches for each round, since a node applies each batch only once."""
    return lambda: batches_of(islice(bodies, ROUND_OPERATIONS), size, kind)


@pytest.fixture(scope="module")
def state() -> TableState:
    """Return a state shared by the benchmarks that neither add nor delete keys."""
    return TableState()


@pytest.mark.parametrize("size", SIZES)
def bench_overwrite(measure: Measure, state: TableState, size: int) -> None:
    """Overwrite and produce results, as on the node that the clients are connected to."""
    results = measure.fresh(state.apply, supply(endless_puts(), size), operations=ROUND_OPERATIONS)
    assert statuses(results) == {Status.OK: ROUND_OPERATIONS}
    assert state.table.key_count == KEYS


@pytest.mark.parametrize("size", SIZES)
def bench_overwrite_without_results(measure: Measure, state: TableState, size: int) -> None:
    """Overwrite without producing results, as on a follower without waiting clients."""

    def apply(batches: list[EntryBatch]) -> int:
        before = state.table.revision
        for batch in batches:
            state.table.apply(batch, 0, batch.count, state.index + 1)
            state.index += batch.count
        return state.table.revision - before

    changes = measure.fresh(apply, supply(endless_puts(), size), operations=ROUND_OPERATIONS)
    assert changes == ROUND_OPERATIONS


@pytest.mark.parametrize("order", ["ascending", "random"])
def bench_insert(measure: Measure, order: str) -> None:
    """Insert new keys into a table of 100,000."""
    state = TableState()
    count = ROUNDS * ROUND_OPERATIONS
    new = range(KEYS, KEYS + count) if order == "ascending" else distinct_numbers(count, first=KEYS)
    results = measure.fresh(state.apply, supply(map(put, new), 1024), operations=ROUND_OPERATIONS, rounds=ROUNDS)
    assert statuses(results) == {Status.OK: ROUND_OPERATIONS}
    assert state.table.key_count > KEYS


def bench_delete(measure: Measure) -> None:
    """Replace records with tombstones."""
    state = TableState()
    bodies = (encode_command(Kind.ENTRY_DELETE, key(number)) for number in distinct_numbers(KEYS))
    deletes = supply(bodies, 1024, Kind.ENTRY_DELETE)
    results = measure.fresh(state.apply, deletes, operations=ROUND_OPERATIONS, rounds=ROUNDS)
    assert statuses(results) == {Status.OK: ROUND_OPERATIONS}
    assert state.table.key_count < KEYS


def bench_compare_and_set(measure: Measure) -> None:
    """Overwrite with a revision condition that holds."""
    state = TableState()
    chosen = distinct_numbers(KEYS, seed=2)
    records = {number: state.table.get(key(number)) or b"" for number in chosen}
    bodies = (put(number, compare=int.from_bytes(records[number][:8], "little")) for number in chosen)
    results = measure.fresh(state.apply, supply(bodies, 1024), operations=ROUND_OPERATIONS, rounds=ROUNDS)
    assert statuses(results) == {Status.OK: ROUND_OPERATIONS}


def bench_compare_and_set_mismatch(measure: Measure, state: TableState) -> None:
    """Overwrite with a revision condition that fails."""
    refused = (put(number, compare=1 << 60) for number in numbers(50 * ROUND_OPERATIONS))
    results = measure.fresh(state.apply, supply(refused, 1024), operations=ROUND_OPERATIONS)
    assert statuses(results) == {Status.PRECONDITION_FAILED: ROUND_OPERATIONS}


@pytest.fixture(scope="module")
def stored(state: TableState) -> dict[bytes, bytes]:
    """Return all records in a dictionary, the cheapest possible store."""
    with state.table.view(MemoryView({})) as view:
        return dict(view.items())


def bench_overwrite_of_stored_keys(measure: Measure, state: TableState, stored: dict[bytes, bytes]) -> None:
    """Write keys that are in no memtable, which requires a store lookup and a new slot.

    The store is a dictionary, so the result is the overhead that the table adds to the store's own time.
    """
    fresh = TableState(Table(stored.get, state.table.revision, KEYS, state.table.state_hash))
    writes = supply(map(put, distinct_numbers(KEYS)), 1024)
    results = measure.fresh(fresh.apply, writes, operations=ROUND_OPERATIONS, rounds=ROUNDS)
    assert fresh.table.key_count == KEYS
    assert statuses(results) == {Status.OK: ROUND_OPERATIONS}


def bench_get(measure: Measure, state: TableState) -> None:
    """Get a record from the active memtable as bytes."""
    named, get = endless_keys(), state.table.get
    records = measure.repeat(lambda: list(map(get, islice(named, ROUND_OPERATIONS))), operations=ROUND_OPERATIONS)
    assert None not in records


def bench_get_of_stored_keys(measure: Measure, stored: dict[bytes, bytes]) -> None:
    """Get a record that is in no memtable."""
    named, get = endless_keys(), Table(stored.get, KEYS, KEYS).get
    records = measure.repeat(lambda: list(map(get, islice(named, ROUND_OPERATIONS))), operations=ROUND_OPERATIONS)
    assert None not in records


def bench_transaction(measure: Measure, state: TableState) -> None:
    """Apply transactions of one comparison, two PUTs and a GET. Time per transaction."""
    chosen = cycle(distinct_numbers(KEYS - 1))

    def transaction(number: int) -> bytes:
        compare = Compare(key(number), CompareTarget.VERSION_OF, Relation.GREATER, 0)
        steps = [write_step(Opcode.PUT, key(number + more), b"a" * VALUE_BYTES) for more in (0, 1)]
        return encode_command(
            Kind.ENTRY_TXN, b"", encode_transaction([compare], [*steps, get_step(key(number))])
        )

    def setup() -> list[EntryBatch]:
        return batches_of(map(transaction, islice(chosen, ROUND_OPERATIONS)), 1024, Kind.ENTRY_TXN)

    results = measure.fresh(state.apply, setup, operations=ROUND_OPERATIONS, rounds=ROUNDS)
    assert sum(map(count_results, results)) == ROUND_OPERATIONS
