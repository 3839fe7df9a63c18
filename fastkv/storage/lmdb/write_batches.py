"""Writes a checkpoint in small batches, so that it does not block the event loop."""

import resource
import time
from collections.abc import Callable, Iterator

import lmdb

from fastkv._core.state.store.lmdb_cursor import delete_keys, put_entries
from fastkv._core.state.store.lmdb_search import LmdbSearch
from fastkv._core.state.store.write_batches import take_batch
from fastkv.kv.store import Items

BATCH_ITEMS = 512
BATCH_BYTES = 256 << 10
BATCH_S = 0.001
BATCH_PAUSE_S = 0.0005
MAX_PAUSE_S = 0.01
BACKOFF_FACTOR = 8
"""A pause grows by this multiple of the time that the batch waited for a CPU or the GIL, which others then need."""
BUSY_PAUSE_S = 0.1
BUSY_SHARE = 0.08
"""A patient writer pauses for BUSY_PAUSE_S while the process' other threads use more than this share of a core."""
LOAD_INTERVAL_S = 0.2


class PathReader:
    """Verifies the pages of each batch before LMDB follows them, because it might crash on a corrupt one.

    For as long as batches need the disk, it also fetches them. Page faults would read them one after another.
    """

    def __init__(self, search: LmdbSearch) -> None:
        self._search = search
        self._blocks_read = -1

    def read(self, keys: list[bytes]) -> int:
        """Read the pages that lead to these keys, and return the number of leaves."""
        before, self._blocks_read = self._blocks_read, resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
        if self._blocks_read != before:
            self._search.fetch_paths(keys)
        return self._search.verify_paths(keys)


class _Load:
    """The CPU time of the process' other threads."""

    def __init__(self) -> None:
        self._at_s, self._used_s, self._share = time.monotonic(), time.process_time() - time.thread_time(), 0.0

    def measure(self) -> float:
        """Return the share of a core that they have used recently."""
        if (now_s := time.monotonic()) - self._at_s >= LOAD_INTERVAL_S:
            used_s = time.process_time() - time.thread_time()
            self._at_s, self._used_s, self._share = now_s, used_s, (used_s - self._used_s) / (now_s - self._at_s)
        return self._share


def write_entries(cursor: lmdb.Cursor[bytes], written: list[tuple[bytes, bytes]], deleted: list[bytes]) -> None:
    """Write and delete entries of one tree."""
    put_entries(cursor, written)
    delete_keys(cursor, deleted)


def throttled_batches(
    items: Items, urgent: Callable[[], bool], *, is_patient: bool = False
) -> Iterator[tuple[list[tuple[bytes, bytes]], list[bytes]]]:
    """Yield batches of (written items, deleted keys), pausing after each `BATCH_S` of work.

    A batch is limited in items and, except for a single large record, in bytes.

    The code that copies the items holds the GIL. A continuously running thread can be preempted by another process at
    any time. If it holds the GIL then, the event loop stalls until the thread runs again: tens of milliseconds on a
    busy machine. A thread that has just slept is allowed to finish a batch that is shorter than its time slice.

    With `is_patient`, it takes only a small share of the CPU from a busy node. `urgent` must then enforce a deadline.
    """
    remaining, load = iter(items), _Load()
    began, used = time.monotonic(), time.thread_time()
    while any(batch := take_batch(remaining, BATCH_ITEMS, BATCH_BYTES)):
        yield batch
        if (took_s := time.monotonic() - began) >= BATCH_S:
            if not urgent():
                waited_s = max(0.0, took_s - (time.thread_time() - used))
                pause_s = min(BATCH_PAUSE_S + BACKOFF_FACTOR * waited_s, MAX_PAUSE_S)
                time.sleep(BUSY_PAUSE_S if is_patient and load.measure() > BUSY_SHARE else pause_s)
            began, used = time.monotonic(), time.thread_time()
