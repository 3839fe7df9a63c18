"""Lookup of a record that is in no memtable, which reads and writes of a large store wait for."""

from collections.abc import Iterator
from pathlib import Path

import lmdb
import pytest

from bench.micro.data import TableState, distinct_numbers, key
from bench.micro.measure import Measure
from fastkv._core.state.store.lmdb_search import LmdbSearch
from tests.sim.memory_store import MemoryView
from tests.storage.stores import checksums_of, trees_of

LOOKUPS = 1000


@pytest.fixture(scope="module")
def search(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LmdbSearch]:
    """Yield a search over a store file that contains every key."""
    directory: Path = tmp_path_factory.mktemp("store")
    with (
        TableState().table.view(MemoryView({})) as view,
        lmdb.open(str(directory), map_size=1 << 28, max_dbs=1) as store,
    ):
        data = store.open_db(b"data")
        with store.begin(write=True) as transaction, transaction.cursor(data) as cursor:
            cursor.putmulti(view.items(), append=True)
        search = LmdbSearch()
        trees_of(directory / "data.mdb", checksums_of(directory / "data.mdb")).attach(search)
        yield search
        search.close()


def bench_find(measure: Measure, search: LmdbSearch) -> None:
    """Look up records, returning each as an object. Time per record."""
    keys = [key(number) for number in distinct_numbers(LOOKUPS)]
    found = measure.repeat(lambda: [search(one) for one in keys], operations=LOOKUPS)
    assert None not in found
