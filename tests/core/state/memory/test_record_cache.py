"""The record cache returns the latest value and stays within its budget."""

import random

import pytest

from fastkv._core.state.memory.record_cache import RecordCache

LONGEST = 2048


def test_cache_keeps_everything_that_fits() -> None:
    """More than the index has places for at first; and former records, shorter and longer, are gone."""
    cache, reference = RecordCache(8 << 20), {}
    rng = random.Random(1)
    for _ in range(40_000):
        key = b"%d" % rng.randrange(10_000)
        if rng.random() < 0.2:
            cache.set(key, None)
            reference.pop(key, None)
        else:
            reference[key] = rng.randbytes(rng.choice((0, 20, 20, 150)))
            cache.set(key, reference[key])
    assert all(cache.get(b"%d" % number) == reference.get(b"%d" % number) for number in range(10_000))
    assert cache.count == len(reference) > 5000


@pytest.mark.parametrize("limit_bytes", [1 << 15, 100_000, 1 << 20])
def test_the_oldest_records_are_evicted_first(limit_bytes: int) -> None:
    cache, reference = RecordCache(limit_bytes), {}
    rng = random.Random(limit_bytes)
    for number in range(30_000):
        key = b"%d" % (number if number % 2 else 2 * rng.randrange(number + 1))
        reference[key] = rng.randbytes(rng.choice((1, 60, 300, LONGEST, 2 * LONGEST)))
        cache.set(key, reference[key])
        assert cache.get(key) == (reference[key] if len(reference[key]) <= LONGEST else None)
        assert cache.nbytes <= limit_bytes
    kept = [key for key in reference if cache.get(key) is not None]
    assert all(cache.get(key) == reference[key] for key in kept)
    assert 10 < len(kept) == cache.count
    assert min(int(key) for key in kept if int(key) % 2) > 10_000


def test_short_lived_keys_do_not_make_the_cache_grow() -> None:
    cache, record = RecordCache(1 << 30), bytes(1000)
    for number in range(100_000):
        cache.set(b"%d" % number, record)
        if (number - 100) % 20:
            cache.set(b"%d" % (number - 100), None)
    assert cache.nbytes <= 30 << 20
    assert all(cache.get(b"%d" % number) == record for number in range(0, 100_000, 20))


def test_an_entry_larger_than_a_slab_is_not_cached() -> None:
    cache = RecordCache(1 << 15)
    cache.set(b"k" * 3000, bytes(LONGEST))
    assert (cache.count, cache.nbytes) == (0, 0)


def test_a_cache_without_capacity_is_empty() -> None:
    cache = RecordCache((1 << 15) - 1)
    cache.set(b"k", b"v")
    assert (cache.get(b"k"), cache.count, cache.nbytes) == (None, 0, 0)
    cache.set(b"k", None)


def test_nothing_is_lost_when_all_shards_have_outgrown_their_block() -> None:
    cache, keys = RecordCache(16 << 20), [b"%d" % number for number in range(100_000)]
    for key in keys:
        cache.set(key, key)
    assert [cache.get(key) for key in keys] == keys


def test_it_grows_only_as_far_as_it_is_allowed() -> None:
    cache = RecordCache(1 << 30)
    for allowed_bytes in (16 << 20, 24 << 20):
        cache.allow(allowed_bytes)
        for number in range(20_000):
            cache.set(b"%d of %d" % (number, allowed_bytes), bytes(LONGEST))
        assert cache.nbytes == allowed_bytes
