"""The levels of the key tree, on keys in a list."""

import asyncio
import random
from bisect import bisect_left
from fnmatch import fnmatchcase
from unittest.mock import AsyncMock

import pytest

from fastkv.codec import MAX_KEY_BYTES
from fastkv.service.diagnostics import key_tree
from fastkv.service.diagnostics.key_tree import KeySearch, Level, range_of
from fastkv.service.requests import slices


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


@pytest.mark.parametrize("seed", range(40))
def test_a_search_for_folders_finds_each_one_however_it_is_interrupted(monkeypatch, seed):
    async def list_folders(choose_part_s, *, only_folders):
        position, found = b"", []
        while position is not None:
            search = KeySearch(reader(keys, b"", drawn.randint(1, 9), []), part_s=choose_part_s())
            level = Level(b"", drawn.randint(1, 9), is_numbered=False, only_folders=only_folders)
            position = await search.fill(level, position)
            found += [entry for entry in level.result if entry.is_folder]
            assert not only_folders or all(entry.is_folder for entry in level.result)
        return found

    def keys_in(folders):
        ranges = [range_of(entry.prefix, is_numbered=entry.is_numbered) for entry in folders]
        return [key for start, end in ranges for key in keys if start <= key < end]

    monkeypatch.setattr(key_tree, "COUNTED_KEYS", 6)
    monkeypatch.setattr(key_tree, "MAX_SIMILAR_ENTRIES", 3)
    drawn = random.Random(seed)
    alphabet = drawn.sample(b"abcdefg09:/-_", drawn.randint(4, 13))
    keys = sorted({bytes(drawn.choices(alphabet, k=drawn.randint(1, 5))) for _ in range(300)})
    expected = keys_in(asyncio.run(list_folders(lambda: 60, only_folders=False)))
    assert keys_in(asyncio.run(list_folders(lambda: 60, only_folders=True))) == expected
    interrupted = keys_in(asyncio.run(list_folders(lambda: drawn.choice([0, 60]), only_folders=True)))
    assert len(interrupted) == len(set(interrupted))
    assert set(interrupted) >= set(expected)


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
    on_keys = AsyncMock()
    assert asyncio.run(KeySearch(reader(keys, b"", 100, []), b"*7*", part_s=60).visit(b"", on_keys)) is None
    assert [found[0] for found in on_keys.await_args.args[0]] == keys[-1:]
    assert pause.await_count == len(keys) - 1
