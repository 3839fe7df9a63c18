"""The keys that a load leaves behind, and how they go again: those it has created, and none that were there before."""

from __future__ import annotations

import asyncio
import contextlib
import re
import signal
import sys
from collections.abc import Iterator
from types import FrameType

from fastkv.cli.client_factory import async_client
from fastkv.cli.progress import ProgressCallback, progress_bar
from fastkv.client import AsyncClient

KEY_PREFIX = b"key-"
KEY_PATTERN = re.compile(rb"key-[0-9]+")
DELETE_BATCH = 1000
CLEANUP_TIMEOUT_S = 30.0


@contextlib.contextmanager
def deleting_created_keys(endpoints: str, *, quiet: bool) -> Iterator[None]:
    """On exit, delete the benchmark keys created inside the block, even after Ctrl-C or SIGTERM."""
    since = asyncio.run(_current_revision(endpoints))
    before = signal.signal(signal.SIGTERM, _exit_on_signal)
    try:
        yield
    except (KeyboardInterrupt, SystemExit):     # after any other error, the cleanup would fail too
        _clean_up(endpoints, since, quiet=quiet)
        raise
    finally:
        signal.signal(signal.SIGTERM, before)
    _clean_up(endpoints, since, quiet=quiet)


def _exit_on_signal(number: int, _frame: FrameType | None) -> None:
    sys.exit(128 + number)


def _clean_up(endpoints: str, since: int, *, quiet: bool) -> None:
    with progress_bar("remove the keys", quiet=quiet) as report:
        asyncio.run(_delete_keys(endpoints, since, report))


async def _current_revision(endpoints: str) -> int:
    """Return the cluster's current revision. Keys created from now on have a higher one."""
    async with async_client(endpoints, timeout=CLEANUP_TIMEOUT_S) as kv:
        scan = kv.scan(limit=1, keys_only=True)
        await scan.next_page()
        return scan.revision or 0


async def _delete_keys(endpoints: str, since: int, report: ProgressCallback) -> None:
    async with async_client(endpoints, timeout=CLEANUP_TIMEOUT_S) as kv:
        # Repeat until none is left: an interrupted run has writes in flight that can commit after the first scan.
        while keys := await _keys_created_after(kv, since):
            for begin in range(0, len(keys), DELETE_BATCH):
                report(begin, len(keys))
                await asyncio.gather(*map(kv.delete, keys[begin : begin + DELETE_BATCH]))


async def _keys_created_after(kv: AsyncClient, since: int) -> list[bytes]:
    items = [item async for item in kv.scan(KEY_PREFIX, keys_only=True) if item.create_revision > since]
    return [item.key for item in items if KEY_PATTERN.fullmatch(item.key)]
