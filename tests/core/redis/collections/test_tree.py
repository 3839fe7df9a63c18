"""The counted B+tree against a Python list, and the format of its pages."""

import bisect
import random
import struct

import pytest

from fastkv._core.redis.collections.collection import MemoryPages
from fastkv._core.redis.collections.tree import open_tree
from fastkv._core.redis.collections.tree_node import CorruptCollection, PageStore

LEAF, INNER, LONG_RECORD, IS_LONG = 0x10, 0x20, 0x30, 0x8000
PAGE_BYTES, ROOM = 1900, 640


def number_at(data: bytes) -> int:
    return int.from_bytes(data[:6], "little")


class Stored:
    """A tree with its pages, and an independent decoder of their documented format."""

    def __init__(self, max_items=128):
        self.records = {}
        self.store = PageStore(MemoryPages(self.records), max_items)
        self.root = b""
        self.tree = open_tree(self.store, 0, self.root)

    def reopen(self):
        self.root = self.tree.flush(ROOM)
        self.tree = open_tree(self.store, 0, self.root)
        return self.tree

    def decode(self) -> list[tuple[bytes, bytes]]:
        """Return the items, and check that each page is used exactly once."""
        self.reopen()
        unused = {int.from_bytes(key[-8:], "big"): page for key, page in self.records.items()}

        def long_record(reference):
            page = unused.pop(number_at(reference))
            assert page[0] == LONG_RECORD
            return page[1:]

        def walk(page):
            assert page[0] in (LEAF, INNER)
            assert 1 < len(page) <= PAGE_BYTES
            items, at = [], 1
            while at < len(page):
                key_field, value_field = struct.unpack_from("<HH", page, at)
                middle = at + 4 + key_field % IS_LONG
                end = middle + value_field % IS_LONG
                key, value, at = page[at + 4 : middle], page[middle:end], end
                if page[0] == INNER:
                    below = walk(unused.pop(number_at(value)))
                    assert len(below) == number_at(value[6:])
                    items += below
                else:
                    key = long_record(key[58:]) if key_field & IS_LONG else key
                    items.append((key, long_record(value) if value_field & IS_LONG else value))
            return items

        items = walk(self.root if self.root[0] else unused.pop(number_at(self.root[1:]))) if self.root else []
        assert not unused
        return items


def random_value(rng) -> bytes:
    return rng.randbytes(rng.choice([0, 1, 8, 8, 30, 128, 640, 641, 3000]))


def random_key(rng) -> bytes:
    """Return a key that often shares a prefix with others, near the lengths at which keys are truncated."""
    prefix = rng.choice([b"", b"a", b"a" * 56, b"b" * 58, b"b" * 254, b"c" * 700])
    return prefix + bytes(rng.choices(b"\0ab\xff", k=rng.randrange(6)))


def random_range(rng, count, longest) -> tuple[int, int]:
    start = rng.choice([0, rng.randint(0, count), max(count - 1, 0)])
    return start, min(count, start + rng.randint(0, longest))


@pytest.mark.parametrize("max_items", [8, 16, 128])
@pytest.mark.parametrize("seed", range(2))
def test_keyed_operations_agree_with_a_sorted_list(seed, max_items):
    rng, stored, model = random.Random(seed), Stored(max_items), []
    for step in range(6000):
        tree = stored.reopen() if rng.random() < 0.3 else stored.tree
        key, value, choice = random_key(rng), random_value(rng), rng.random()
        growing = step % 3000 < 1800
        if model and not growing and rng.random() < 0.7:
            key = rng.choice(model)[0]
        at = bisect.bisect_left(model, (key,))
        found = at < len(model) and model[at][0] == key
        old = model[at][1] if found else None
        assert (tree.lower_bound(key), tree.find(key), tree.get(key)) == (at, at if found else -1, old)
        if choice < (0.9 if growing else 0.15):
            if found or rng.random() < 0.5:
                assert tree.put(key, value) == old
            else:
                tree.insert_at(at, key, value)
            model[at : at + found] = [(key, value)]
        elif choice < 0.99:
            assert tree.pop(key) == old
            del model[at : at + found]
        else:
            start, stop = random_range(rng, len(model), 60)
            tree.delete_range(start, stop)
            del model[start:stop]
        assert tree.count == len(model)
        if step % 300 == 0:
            assert tree.items(0, tree.count)[::2] == [key for key, _ in model]
            assert stored.decode() == model
    stored.tree.delete_range(0, len(model))
    assert (stored.decode(), stored.records) == ([], {})


@pytest.mark.parametrize("max_items", [8, 128])
@pytest.mark.parametrize("seed", range(2))
def test_positional_operations_agree_with_a_list(seed, max_items):
    rng, stored, model = random.Random(seed), Stored(max_items), []
    for step in range(6000):
        tree = stored.reopen() if rng.random() < 0.3 else stored.tree
        value, choice = random_value(rng), rng.random()
        if choice < (0.8 if step % 3000 < 2000 else 0.2) or not model:
            at = rng.choice([0, len(model), rng.randint(0, len(model))])
            tree.insert_at(at, b"", value)
            model.insert(at, value)
        elif choice < 0.88:
            at = rng.randrange(len(model))
            assert (tree.key_at(at), tree.value_at(at)) == (b"", model[at])
            tree.replace_at(at, value)
            model[at] = value
        else:
            start, stop = random_range(rng, len(model), 500 if rng.random() < 0.03 else 3)
            assert tree.items(start, stop)[1::2] == model[start:stop]
            tree.delete_range(start, stop)
            del model[start:stop]
        if step % 300 == 0:
            assert stored.decode() == [(b"", value) for value in model]
    assert stored.tree.items(0, len(model))[1::2] == model


@pytest.mark.parametrize("max_items", [8, 128])
@pytest.mark.parametrize("seed", range(2))
def test_edits_through_the_pool_write_the_same_pages_as_single_edits(seed, max_items):
    """Page numbers outgrow the pool, so nodes are evicted, also while they are on a path."""
    rng, pooled, single = random.Random(seed), Stored(max_items), Stored(max_items)
    for step in range(8000):
        key, value, is_added = random_key(rng), rng.randbytes(rng.choice([0, 30, 700])), step % 4000 < 2500
        start, stop = random_range(rng, pooled.tree.count, 40 if rng.random() < 0.02 else 1)
        for tree in (pooled.tree, single.tree):
            tree.put(key, value) if is_added else tree.delete_range(start, stop)
        open_tree(single.store, 1, b"").flush(ROOM)         # drops the pool, and leaves the root where it is
        if step % 500 == 499:
            assert (pooled.tree.flush(ROOM), pooled.records) == (single.tree.flush(ROOM), single.records)


def test_many_edits_of_a_page_write_it_once():
    stored = Stored()
    for number in range(5000):
        stored.tree.put(b"%08d" % number, b"old")
    tree, before = stored.reopen(), dict(stored.records)
    for number in range(5000):
        tree.put(b"%08d" % number, b"new")
    assert sum(page != before[key] for key, page in stored.records.items()) == 1       # before the pool was needed
    assert {value for _, value in stored.decode()} == {b"new"}


@pytest.mark.parametrize("at_front", [False, True])
def test_a_queue_has_full_pages_and_does_not_grow(at_front):
    stored, per_leaf = Stored(), (PAGE_BYTES - 1) // (4 + 128)
    tree = stored.tree
    for _ in range(20_000):
        tree.insert_at(0 if at_front else tree.count, b"", bytes(128))
        if tree.count > 100 * per_leaf:
            oldest = tree.count - 1 if at_front else 0
            tree.delete_range(oldest, oldest + 1)
        assert len(stored.records) <= 101 + 3


def test_a_tree_that_shrinks_merges_its_pages_and_returns_to_the_head():
    rng, stored = random.Random(1), Stored()
    keys = [b"%08d" % i for i in range(10_000)]
    for key in keys:
        stored.tree.put(key, b"value")
    rng.shuffle(keys)
    for left, most_pages in [(500, 20), (5, 0)]:
        while len(keys) > left:
            stored.reopen().pop(keys.pop())
        assert [key for key, _ in stored.decode()] == sorted(keys)
        assert len(stored.records) <= most_pages


def test_a_position_out_of_range_is_an_error():
    tree = Stored().tree
    tree.put(b"key", b"value")
    for method, *arguments in [
        (tree.key_at, 1), (tree.value_at, -1), (tree.items, 0, 2), (tree.insert_at, 2, b"", b""),
        (tree.replace_at, 1, b""), (tree.delete_range, -1, 1),
    ]:  # fmt: skip
        with pytest.raises(IndexError):
            method(*arguments)


def test_a_damaged_page_is_an_error_or_changes_only_contents():
    rng, stored = random.Random(1), Stored(8)
    for _ in range(60):
        stored.tree.put(random_key(rng), rng.randbytes(rng.choice([1, 700])))
    count, intact, detected = stored.reopen().count, dict(stored.records), 0
    nodes = [key for key, page in intact.items() if page[0] != LONG_RECORD]
    for _ in range(2000):
        key = rng.choice(nodes)
        page, at = intact[key], rng.randrange(len(intact[key]))
        stored.records[key] = page[:at] + rng.choice([b"", rng.randbytes(1) + page[at + 1 :]])
        tree = stored.reopen()
        try:
            tree.get(random_key(rng))
            assert len(tree.items(0, count)) == 2 * count
        except CorruptCollection:
            detected += 1
        stored.records[key] = page
    assert detected > 1000


def test_a_cycle_of_pages_is_an_error():
    link = (1).to_bytes(6, "little") * 2
    pages = MemoryPages({b"\xff\xffp" + struct.pack(">QQ", 0, 1): struct.pack("<BHH", INNER, 0, 12) + link})
    with pytest.raises(CorruptCollection, match="page 1 of the collection"):
        open_tree(PageStore(pages), 0, b"\0" + link).get(b"key")
