"""Read views: SCAN pages over memtables and the store, and the cost of an open view."""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import islice

import pytest

from bench.micro.data import KEYS, TableState, batches_of, distinct_numbers, key, no_store, numbers, put, statuses
from bench.micro.measure import ROUND_OPERATIONS, Measure
from fastkv._core.codes import Status
from fastkv._core.log.entry import EntryBatch
from fastkv._core.state.apply import Table
from fastkv._core.state.views.read_view import TableView

PAGE = 100
PAGES = 64


class StoredItems:
    """The cheapest possible store view: a sorted list."""

    def __init__(self, items: list[tuple[bytes, bytes]]) -> None:
        self._items = items

    def range(self, start: bytes, end: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        low = bisect_left(self._items, (start, b""))
        high = bisect_left(self._items, (end, b"")) if end else len(self._items)
        places = range(high - 1, low - 1, -1) if reverse else range(low, high)
        return (self._items[place] for place in places)

    def close(self) -> None:
        """Do nothing: the view holds only memory."""


EMPTY = StoredItems([])
STARTS = [key(number) for number in numbers(PAGES, below=KEYS - PAGE)]
ENDS = [key(number + PAGE) for number in numbers(PAGES, below=KEYS - PAGE)]


@pytest.fixture(scope="module")
def state() -> TableState:
    """Return a state with every key in the active memtable."""
    return TableState()


@pytest.mark.parametrize("options", ["forward", "reverse", "keys only"])
def bench_scan(measure: Measure, state: TableState, options: str) -> None:
    """Scan pages of 100 items from the active memtable. Time per item."""
    reverse, keys_only = options == "reverse", options == "keys only"
    ranges = [(b"", end) for end in ENDS] if reverse else [(start, b"") for start in STARTS]
    with state.table.view(EMPTY) as view:

        def scan() -> int:
            return sum(view.scan(start, end, PAGE, 0, reverse, keys_only)[1] for start, end in ranges)

        assert measure.repeat(scan, operations=PAGES * PAGE) == PAGES * PAGE


def bench_scan_of_stored_keys(measure: Measure, state: TableState) -> None:
    """Scan a merge of the store, which has all keys, and a memtable with a tenth of them. Time per item.

    The store is a sorted list, so the result is the overhead that the view adds to the store's own time.
    """
    with state.table.view(EMPTY) as view:
        store_view = StoredItems(list(view.items()))
    table = Table(no_store, KEYS, KEYS)
    TableState(table).apply(batches_of(map(put, distinct_numbers(KEYS // 10)), 1024))
    with table.view(store_view) as view:

        def scan() -> int:
            return sum(view.scan(start, b"", PAGE, 0)[1] for start in STARTS)

        assert measure.repeat(scan, operations=PAGES * PAGE) == PAGES * PAGE


def bench_items(measure: Measure, state: TableState) -> None:
    """Iterate over the whole state in order. Time per item."""
    with state.table.view(EMPTY) as view:

        def walk(view: TableView) -> int:
            return sum(1 for _ in view.items())

        assert measure.fresh(walk, lambda: view, operations=KEYS, rounds=3) == KEYS


def bench_open_and_close(measure: Measure, state: TableState) -> None:
    """Open and close a view, as the first page of every scan does."""

    def open_and_close() -> bool:
        with state.table.view(EMPTY) as view:
            pass
        return view.is_open

    assert measure.repeat(open_and_close) is False


def bench_overwrite_under_a_view(measure: Measure) -> None:
    """Overwrite a record that an open view still needs. Compare with `apply: overwrite`."""
    state = TableState()
    writes = iter(batches_of(map(put, distinct_numbers(20 * ROUND_OPERATIONS, seed=2)), 1024))
    opened: list[TableView] = []

    def setup() -> list[EntryBatch]:
        while opened:
            opened.pop().close()
        opened.append(state.table.view(EMPTY))
        return list(islice(writes, ROUND_OPERATIONS // 1024))

    results = measure.fresh(state.apply, setup, operations=ROUND_OPERATIONS, rounds=20)
    assert statuses(results) == {Status.OK: ROUND_OPERATIONS}
    assert opened.pop().revision == state.table.revision - ROUND_OPERATIONS
