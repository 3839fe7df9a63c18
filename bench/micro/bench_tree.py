"""The counted B+tree of a collection. Each round starts with pages that are not decoded yet, as a batch does."""

import random
from collections.abc import Callable

import pytest

from bench.micro.data import key, value
from bench.micro.measure import Measure
from fastkv._core.redis.collections.collection import MemoryPages
from fastkv._core.redis.collections.tree import Tree, open_tree
from fastkv._core.redis.collections.tree_node import PageStore

ITEMS = 10_000
BATCH = 256
ROOT_BYTES = 640
CHOSEN = random.Random(1).sample(range(ITEMS), BATCH)


@pytest.fixture
def stored() -> Callable[[], Tree]:
    """Return a function that restores the pages of a tree with the even keys, and opens it."""
    records: dict[bytes, bytes] = {}
    store = PageStore(MemoryPages(records))
    tree = open_tree(store, 0, b"")
    for number in range(ITEMS):
        tree.put(key(2 * number), value(number))
    root, saved = tree.flush(ROOT_BYTES), dict(records)

    def reopen() -> Tree:
        records.clear()
        records.update(saved)
        return open_tree(store, 0, root)

    return reopen


def bench_get(measure: Measure, stored: Callable[[], Tree]) -> None:
    """Look up random keys. Time per key."""
    keys = [key(2 * number) for number in CHOSEN]
    assert all(measure.fresh(lambda tree: list(map(tree.get, keys)), stored, operations=BATCH))


def bench_put(measure: Measure, stored: Callable[[], Tree]) -> None:
    """Insert random keys, and write the changed pages. Time per key."""
    items = [(key(2 * number + 1), value(number)) for number in CHOSEN]

    def put(tree: Tree) -> int:
        for item in items:
            tree.put(*item)
        tree.flush(ROOT_BYTES)
        return tree.count

    assert measure.fresh(put, stored, operations=BATCH) == ITEMS + BATCH


def bench_delete_first(measure: Measure, stored: Callable[[], Tree]) -> None:
    """Delete the first item repeatedly, as pops do, and write the changed pages. Time per item."""

    def delete(tree: Tree) -> int:
        for _ in range(BATCH):
            tree.delete_range(0, 1)
        tree.flush(ROOT_BYTES)
        return tree.count

    assert measure.fresh(delete, stored, operations=BATCH) == ITEMS - BATCH


def bench_items(measure: Measure, stored: Callable[[], Tree]) -> None:
    """Read all items in order. Time per item."""
    assert len(measure.fresh(lambda tree: tree.items(0, ITEMS), stored, operations=ITEMS)) == 2 * ITEMS
