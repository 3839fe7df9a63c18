"""A record that is not in the page cache is fetched in the background."""

import resource
from itertools import islice
from pathlib import Path

import pytest

from fastkv._core.state.apply import Table
from fastkv._core.state.store.store_lookup import Span
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.lmdb.format import DATA_FILE
from fastkv.storage.lmdb.store import FETCHES_OF_A_START
from tests.framework.cluster import eventually
from tests.framework.page_cache import cached_bytes, evict
from tests.kv.machine import delete, segment
from tests.storage.page_cache import evict_store
from tests.storage.stores import OpenStore


@pytest.mark.parametrize(("count", "value_bytes"), [(9000, 100), (100, 300_000)])
def test_uncached_records_are_fetched(tmp_path: Path, count: int, value_bytes: int) -> None:
    keys = [b"%05d" % number for number in range(count)]
    wanted = [keys[0], keys[count // 2], keys[-1]]
    batch = segment(1, *map(delete, wanted)).batch
    with OpenStore(tmp_path) as opened:
        assert opened.checkpoint(dict.fromkeys(keys, bytes(32 + value_bytes)), StoreMeta(1, 1, 1, 0)) is None
        table = Table(opened.store.get, key_count=count)
        evict_store(opened.store)
        assert table.apply(batch, 0, 3, 1, blocking=False) == 0
        assert table.queue_reads(batch, 1, 10) == 3
        awaited = table.take_fetch_queue()
        assert set(awaited) == set(wanted)
        done: list[bool] = []
        opened.store.fetch(awaited, lambda: done.append(True))
        opened.run_one()
        assert done
        assert table.apply(batch, 0, 3, 1, blocking=False) == 3
        assert table.key_count == count - 3


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize(("count", "value_bytes"), [(9000, 1000), (120, 300_000)])
def test_a_span_that_was_fetched_is_read_without_the_disk(
    tmp_path: Path, count: int, value_bytes: int, reverse: bool
) -> None:
    keys = [b"%05d" % number for number in range(count)]
    span = Span(keys[count // 10], keys[-count // 10], reverse, count // 2, 1 << 30)
    with OpenStore(tmp_path) as opened:
        assert opened.store.is_warm(span), "there is nothing"
        opened.write(dict.fromkeys(keys, bytes(32 + value_bytes)), 1)
        evict_store(opened.store)
        assert not opened.store.is_warm(span)
        opened.store.fetch([span], lambda: None)
        opened.run_one()
        assert opened.store.is_warm(span)
        view = opened.store.view()
        waits = resource.getrusage(resource.RUSAGE_THREAD).ru_majflt
        assert sum(1 for _ in islice(view.range(*span[:3]), span.limit)) == span.limit
        assert resource.getrusage(resource.RUSAGE_THREAD).ru_majflt == waits
        view.close()


@pytest.mark.parametrize("fits_in_memory", [False, True])
def test_only_a_store_that_fits_in_memory_maps_what_it_writes(tmp_path, fits_in_memory):
    keys = [b"%05d" % number for number in range(9000)]
    with OpenStore(tmp_path, resident_bytes=1 << 30 if fits_in_memory else 0) as opened:
        opened.write({b"first": bytes(32)}, 1)
        opened.write(dict.fromkeys(keys, bytes(1000)), 2)
        evict(tmp_path / DATA_FILE)
        assert opened.store.is_warm(Span(keys[0], b"", False, len(keys), 1 << 30)) == fits_in_memory


@pytest.mark.parametrize("fits_in_memory", [False, True])
def test_fetches_load_all_of_a_store_only_if_it_fits_in_memory(tmp_path, fits_in_memory):
    keys, file = [b"%05d" % number for number in range(9000)], tmp_path / DATA_FILE
    with OpenStore(tmp_path, resident_bytes=1 << 30 if fits_in_memory else 0) as opened:
        for index in 1, 2:      # the second leaves as many pages unused
            opened.write(dict.fromkeys(keys, bytes(1000 + index)), index)
        evict_store(opened.store)
        cached = []
        for _ in range(200):
            opened.store.fetch([keys[0]], lambda: None)
            opened.run_one()
            cached.append(cached_bytes(file) / opened.store.used_bytes)
        assert cached[FETCHES_OF_A_START - 1] < 0.01
        assert cached[FETCHES_OF_A_START] < 0.2
        if fits_in_memory:
            eventually(lambda: opened.store.is_warm(Span(keys[0], b"", False, len(keys), 1 << 30)))
        assert cached_bytes(file) / opened.store.used_bytes < (1.2 if fits_in_memory else 0.01)


def test_headers_are_fetched_without_their_values(tmp_path):
    keys, span = [b"%03d" % number for number in range(400)], Span(b"0", b"", False, 400, 1 << 20, 32)
    with OpenStore(tmp_path) as opened:
        opened.write(dict.fromkeys(keys, bytes(100_000)), 1)
        evict_store(opened.store)
        opened.store.get.fetch([span._replace(max_record_bytes=0)])
        blocks = resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
        opened.store.get.fetch([span])
        assert opened.store.is_warm(span)
        assert (resource.getrusage(resource.RUSAGE_THREAD).ru_inblock - blocks) * 512 <= 500 * resource.getpagesize()


@pytest.mark.parametrize("value_bytes", [1000, 6000])
def test_scattered_keys_are_fetched_without_the_pages_around_them(tmp_path, value_bytes):
    keys = [b"%05d" % number for number in range(6000)]
    wanted = keys[::15]
    with OpenStore(tmp_path, resident_bytes=0) as opened:
        opened.write(dict.fromkeys(keys, bytes(value_bytes)), 1)
        evict_store(opened.store)
        blocks = resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
        opened.store.get.fetch(wanted)
        assert all(opened.store.get(key) == bytes(value_bytes) for key in wanted)
        read_bytes = (resource.getrusage(resource.RUSAGE_THREAD).ru_inblock - blocks) * 512
    assert 0 < read_bytes <= 1.25 * len(wanted) * (value_bytes + resource.getpagesize())


@pytest.mark.parametrize("value_bytes", [1000, 20_000])
def test_a_checkpoint_reads_only_the_pages_that_it_replaces(tmp_path, value_bytes):
    keys = [b"%05d" % number for number in range(30_000_000 // value_bytes)]
    changed = keys[:: len(keys) // 200]
    with OpenStore(tmp_path, map_bytes=1 << 27, resident_bytes=0) as opened:
        opened.write(dict.fromkeys(keys, bytes(value_bytes)), 1)
        evict_store(opened.store)
        blocks = resource.getrusage(resource.RUSAGE_SELF).ru_inblock
        opened.store.fill(Changes(lambda: [(key, bytes(100)) for key in changed]), StoreMeta(2, 1, 2, len(keys)))
        read_bytes = (resource.getrusage(resource.RUSAGE_SELF).ru_inblock - blocks) * 512
    assert 0 < read_bytes <= (tmp_path / DATA_FILE).stat().st_size / 2


def test_a_short_span_reads_only_its_pages_and_a_long_one_waits_rarely(tmp_path):
    keys = [b"%05d" % number for number in range(9000)]
    with OpenStore(tmp_path) as opened:
        opened.write(dict.fromkeys(keys, bytes(1000)), 1)
        evict_store(opened.store)
        before = resource.getrusage(resource.RUSAGE_THREAD)
        opened.store.get.fetch([Span(keys[4000], b"", False, 4, 1 << 20)])
        after_short = resource.getrusage(resource.RUSAGE_THREAD)
        opened.store.get.fetch([Span(keys[0], b"", False, len(keys), 1 << 30)])
        after_long = resource.getrusage(resource.RUSAGE_THREAD)
    assert 0 < (after_short.ru_inblock - before.ru_inblock) * 512 <= 8 * resource.getpagesize()
    assert after_long.ru_majflt - after_short.ru_majflt <= len(keys) // 30      # a leaf has three keys


def test_a_page_is_not_assumed_resident_after_many_reads_from_disk(tmp_path):
    keys = [b"%05d" % number for number in range(6000)]
    first = Span(keys[0], keys[1], False, 1, 1 << 20)
    with OpenStore(tmp_path) as opened:
        opened.write(dict.fromkeys(keys, bytes(1000)), 1)
        assert opened.store.is_warm(first)
        evict_store(opened.store)
        opened.store.get.fetch(keys[1000:])
        assert not opened.store.is_warm(first)


def test_a_store_closes_while_records_are_fetched(tmp_path: Path) -> None:
    with OpenStore(tmp_path) as opened:
        opened.write({b"k": bytes(100)}, 1)
        for _ in range(20):
            opened.store.fetch([b"k"] * 10_000, lambda: None)
        assert opened.store.get(b"k") == bytes(100)
    assert opened.store.get(b"k") is None, "the map is gone, and nobody looks there"
