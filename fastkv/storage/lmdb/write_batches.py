"""Writing what a checkpoint has without keeping the event loop from running."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

import lmdb

from fastkv._core.state.write_batches import take_batch
from fastkv.kv.store import Items

BATCH_ITEMS = 64
BATCH_BYTES = 256 << 10
BATCH_S = 0.001
BATCH_PAUSE_S = 0.0005
MAX_PAUSE_S = 0.01
BACKOFF_FACTOR = 8
"""A rest is longer by so many times what the burst had to wait, for a processor or the lock: others need them."""
BATCHES_PER_WRITE_BACK = 2048
"""LMDB hands the pages of a large transaction to the kernel before its commit. If gigabytes of them pile up there, the
kernel holds up whoever writes, the log included."""


def write_in_batches(
    cursor: lmdb.Cursor[bytes], items: Items, urgent: Callable[[], bool], write_back: Callable[[], None] = lambda: None
) -> None:
    """Put and delete, with rests in between unless it is urgent.

    The package holds the interpreter's lock (GIL) around each item, and so does whoever copies the items. A thread that
    works on and on is taken off its CPU at any moment, by another process, and if it holds the lock then, the event
    loop stands still until it has its turn again: tens of milliseconds on a busy machine. One that has slept is let
    finish a burst shorter than its time slice.
    """
    for number, (written, deleted) in enumerate(throttled_batches(items, urgent), 1):
        if number % BATCHES_PER_WRITE_BACK == 0:
            write_back()
        cursor.putmulti(written)
        for key in deleted:
            if cursor.set_key(key):
                cursor.delete()


def throttled_batches(
    items: Items, urgent: Callable[[], bool]
) -> Iterator[tuple[list[tuple[bytes, bytes]], list[bytes]]]:
    """The items in bursts of (what is written, keys that are deleted), with a rest behind each that has taken long.

    A burst is short in number and, but for a single long record, in bytes.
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
