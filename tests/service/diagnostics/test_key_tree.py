"""The levels of the key tree, on keys in a list."""

from __future__ import annotations

import asyncio
import random
from bisect import bisect_left
from fnmatch import fnmatchcase
from unittest.mock import AsyncMock

import pytest

from fastkv.codec import MAX_KEY_BYTES
from fastkv.service import slices
from fastkv.service.diagnostics import key_tree
from fastkv.service.diagnostics.key_tree import KeySearch, Level, range_of


def reader(keys, end, step, examined):
    async def read(start):
        first = bisect_left(keys, start)
        found = [key for key in keys[first : first + step] if not end or key < end]
        examined.extend(found)
        return [(key, 0, 0, 0, 1, 0, 0) for key in found]

    return read


@pytest.mark.parametrize("seed", range(40))
def test_every_matching_key_is_in_the_tree_once(monkeypatch, seed):
    async def walk(prefix, is_numbered):
        (position, end), found = range_of(prefix, is_numbered=is_numbered), []
        while position is not None:
            search = KeySearch(reader(keys, end, drawn.randint(1, 9), []), pattern, part_s=drawn.choice([0, 60]))
            level = Level(prefix, drawn.randint(1, 9), is_numbered=is_numbered)
            position = await search.fill(level, position)
            for entry in level.entries:
                is_folder = entry.count > 1 or entry.has_more
                inside = await walk(entry.prefix, entry.is_numbered) if is_folder else [entry.first[0]]
                assert entry.count <= len(inside) if entry.has_more else entry.count == len(inside)
                found += inside
        return found

    monkeypatch.setattr(key_tree, "COUNTED_KEYS", 6)
    monkeypatch.setattr(key_tree, "MAX_SIMILAR_ENTRIES", 3)
    drawn = random.Random(seed)
    alphabet, pattern = drawn.sample(b"ab09:/-._\0\xff", drawn.randint(3, 11)), drawn.choice([b"*", b"*[a0:]?"])
    keys = sorted({bytes(drawn.choices(alphabet, k=drawn.randint(1, 6))) for _ in range(600)})
    assert asyncio.run(walk(b"", False)) == [key for key in keys if fnmatchcase(key, pattern)]


def test_a_level_seeks_past_large_folders():
    keys = sorted([b"wait", *(form % number for form in (b"%d", b"task-%x", b"user:%d") for number in range(30_000))])
    level, examined = Level(b"", 100, is_numbered=False), []
    assert asyncio.run(KeySearch(reader(keys, b"", 100, examined), part_s=60).fill(level, b"")) is None
    assert [entry.prefix or entry.first[0] for entry in level.entries] == [b"0", b"task-", b"user:", b"wait"]
    assert len(examined) < 2000


def test_a_search_may_pause_after_each_long_key(monkeypatch):
    pause = AsyncMock()
    monkeypatch.setattr(slices, "pause", pause)
    keys = [b"%*d" % (MAX_KEY_BYTES, number) for number in range(8)]
    assert asyncio.run(KeySearch(reader(keys, b"", 100, []), b"*7*", part_s=60).count(b"")) == (1, None)
    assert pause.await_count == len(keys) - 1
