"""Writes a checkpoint in small batches, so that it does not block the event loop."""

import resource
import time
from collections.abc import Callable, Iterator

import lmdb

from fastkv._core.state.store.lmdb_search import LmdbSearch
from fastkv._core.state.store.write_batches import take_batch
from fastkv.kv.store import Items

BATCH_ITEMS = 64
BATCH_BYTES = 256 << 10
BATCH_S = 0.001
BATCH_PAUSE_S = 0.0005
MAX_PAUSE_S = 0.01
BACKOFF_FACTOR = 8
"""A pause grows by this multiple of the time that the batch waited for a CPU or the GIL, which others then need."""
BATCHES_PER_WRITE_BACK = 2048
"""LMDB spills the pages of a large transaction to the kernel before it commits. If gigabytes of dirty pages accumulate,
the kernel throttles all writers, including the log.
"""

WriteBatch = Callable[[list[tuple[bytes, bytes]], list[bytes]], None]


def write_in_batches(
    write: WriteBatch,
    items: Items,
    urgent: Callable[[], bool],
    write_back: Callable[[], None] = lambda: None,
) -> None:
    """Call `write(written items, deleted keys)` for each batch, with pauses unless `urgent()`.

    The lmdb package holds the GIL for each item, and so does the code that copies the items. A continuously running
    thread can be preempted by another process at any time. If it holds the GIL then, the event loop stalls until the
    thread runs again: tens of milliseconds on a busy machine. A thread that has just slept is allowed to finish a batch
    that is shorter than its time slice.
    """
    for number, (written, deleted) in enumerate(throttled_batches(items, urgent), 1):
        if number % BATCHES_PER_WRITE_BACK == 0:
            write_back()
        write(written, deleted)


def reading_first(write: WriteBatch, search: LmdbSearch) -> WriteBatch:
    """Return a `write` that first verifies the pages of each batch, because LMDB might crash on a corrupt one.

    For as long as batches need the disk, it also fetches them. A page fault would read the pages one after another,
    each with all pages around it.
    """
    blocks_read = -1

    def read_and_write(written: list[tuple[bytes, bytes]], deleted: list[bytes]) -> None:
        nonlocal blocks_read
        keys = [key for key, _ in written] + deleted
        before, blocks_read = blocks_read, resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
        if blocks_read != before:
            search.fetch_paths(keys)
        search.verify_paths(keys)
        write(written, deleted)

    return read_and_write


def write_entries(cursor: lmdb.Cursor[bytes], written: list[tuple[bytes, bytes]], deleted: list[bytes]) -> None:
    """Write and delete entries of one tree."""
    cursor.putmulti(written)
    for key in deleted:
        if cursor.set_key(key):
            cursor.delete()


def throttled_batches(
    items: Items, urgent: Callable[[], bool]
) -> Iterator[tuple[list[tuple[bytes, bytes]], list[bytes]]]:
    """Yield batches of (written items, deleted keys), pausing after each `BATCH_S` of work.

    A batch is limited in items and, except for a single large record, in bytes.
    """
    remaining = iter(items)
    began, used = time.monotonic(), time.thread_time()
    while any(batch := take_batch(remaining, BATCH_ITEMS, BATCH_BYTES)):
        yield batch
        if (took_s := time.monotonic() - began) >= BATCH_S:
            if not urgent():
                waited_s = max(0.0, took_s - (time.thread_time() - used))
                time.sleep(min(BATCH_PAUSE_S + BACKOFF_FACTOR * waited_s, MAX_PAUSE_S))
            began, used = time.monotonic(), time.thread_time()
