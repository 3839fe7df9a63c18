"""A record that is not in the page cache is fetched in the background."""

import os
import resource
from itertools import islice
from pathlib import Path

import pytest

from fastkv._core.state.apply import Table
from fastkv._core.state.store.store_lookup import Span
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.lmdb.format import DATA_FILE
from tests.kv.machine import delete, segment
from tests.storage.stores import OpenStore


def evict(path: Path) -> None:
    """Have the kernel forget what it has of a file, but for pages that a process has looked at."""
    with path.open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@pytest.mark.parametrize(("count", "value_bytes"), [(9000, 100), (100, 300_000)])
def test_uncached_records_are_fetched(tmp_path: Path, count: int, value_bytes: int) -> None:
    keys = [b"%05d" % number for number in range(count)]
    wanted = [keys[0], keys[count // 2], keys[-1]]
    batch = segment(1, *map(delete, wanted)).batch
    with OpenStore(tmp_path) as opened:
        assert opened.checkpoint(dict.fromkeys(keys, bytes(32 + value_bytes)), StoreMeta(1, 1, 1, 0)) is None
        table = Table(opened.store.get, key_count=count)
        evict(next(tmp_path.rglob(DATA_FILE)))
        assert table.apply(batch, 0, 3, 1, blocking=False) == 0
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
        evict(tmp_path / DATA_FILE)
        assert not opened.store.is_warm(span)
        opened.store.fetch([span], lambda: None)
        opened.run_one()
        assert opened.store.is_warm(span)
        view = opened.store.view()
        waits = resource.getrusage(resource.RUSAGE_THREAD).ru_majflt
        assert sum(1 for _ in islice(view.range(*span[:3]), span.limit)) == span.limit
        assert resource.getrusage(resource.RUSAGE_THREAD).ru_majflt == waits
        view.close()


def test_headers_are_fetched_without_their_values(tmp_path):
    keys, span = [b"%03d" % number for number in range(400)], Span(b"0", b"", False, 400, 1 << 20, 32)
    with OpenStore(tmp_path) as opened:
        opened.write(dict.fromkeys(keys, bytes(100_000)), 1)
        evict(tmp_path / DATA_FILE)
        opened.store.get.fetch([span._replace(max_record_bytes=0)])
        blocks = resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
        opened.store.get.fetch([span])
        assert opened.store.is_warm(span)
        assert (resource.getrusage(resource.RUSAGE_THREAD).ru_inblock - blocks) * 512 <= 500 * resource.getpagesize()


@pytest.mark.parametrize("value_bytes", [1000, 6000])
def test_scattered_keys_are_fetched_without_the_pages_around_them(tmp_path, value_bytes):
    keys = [b"%05d" % number for number in range(6000)]
    wanted = keys[::15]
    with OpenStore(tmp_path) as opened:
        opened.write(dict.fromkeys(keys, bytes(value_bytes)), 1)
        evict(tmp_path / DATA_FILE)
        blocks = resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
        opened.store.get.fetch(wanted)
        assert all(opened.store.get(key) == bytes(value_bytes) for key in wanted)
        read_bytes = (resource.getrusage(resource.RUSAGE_THREAD).ru_inblock - blocks) * 512
    assert read_bytes <= 1.25 * len(wanted) * (value_bytes + resource.getpagesize())


@pytest.mark.parametrize("value_bytes", [1000, 20_000])
def test_a_checkpoint_reads_only_the_pages_that_it_replaces(tmp_path, value_bytes):
    keys = [b"%05d" % number for number in range(30_000_000 // value_bytes)]
    changed = keys[:: len(keys) // 200]
    with OpenStore(tmp_path, map_bytes=1 << 27) as opened:
        opened.write(dict.fromkeys(keys, bytes(value_bytes)), 1)
        evict(tmp_path / DATA_FILE)
        blocks = resource.getrusage(resource.RUSAGE_SELF).ru_inblock
        opened.store.fill(Changes(lambda: [(key, bytes(100)) for key in changed]), StoreMeta(2, 1, 2, len(keys)))
        read_bytes = (resource.getrusage(resource.RUSAGE_SELF).ru_inblock - blocks) * 512
    assert read_bytes <= (tmp_path / DATA_FILE).stat().st_size / 2


def test_a_store_closes_while_records_are_fetched(tmp_path: Path) -> None:
    with OpenStore(tmp_path) as opened:
        opened.write({b"k": bytes(100)}, 1)
        for _ in range(20):
            opened.store.fetch([b"k"] * 10_000, lambda: None)
        assert opened.store.get(b"k") == bytes(100)
    assert opened.store.get(b"k") is None, "the map is gone, and nobody looks there"
