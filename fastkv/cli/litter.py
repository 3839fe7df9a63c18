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
from fastkv.cli.progress import Report, progress
from fastkv.client import AsyncClient

PREFIX = b"key-"
NAME = re.compile(rb"key-[0-9]+")
BATCH = 1000
TIMEOUT_S = 30.0


@contextlib.contextmanager
def removed(endpoints: str, *, quiet: bool) -> Iterator[None]:
    """On exit, delete the benchmark keys created inside the block, even after Ctrl-C or SIGTERM."""
    since = asyncio.run(_revision(endpoints))
    before = signal.signal(signal.SIGTERM, _end)
    try:
        yield
    except (KeyboardInterrupt, SystemExit):     # after any other error, the cleanup would fail too
        _remove(endpoints, since, quiet=quiet)
        raise
    finally:
        signal.signal(signal.SIGTERM, before)
    _remove(endpoints, since, quiet=quiet)


def _end(number: int, _frame: FrameType | None) -> None:
    sys.exit(128 + number)


def _remove(endpoints: str, since: int, *, quiet: bool) -> None:
    with progress("remove the keys", quiet=quiet) as report:
        asyncio.run(_delete(endpoints, since, report))


async def _revision(endpoints: str) -> int:
    """Return the cluster's current revision. Keys created from now on have a higher one."""
    async with async_client(endpoints, timeout=TIMEOUT_S) as kv:
        scan = kv.scan(limit=1, keys_only=True)
        await scan.next_page()
        return scan.revision or 0


async def _delete(endpoints: str, since: int, report: Report) -> None:
    async with async_client(endpoints, timeout=TIMEOUT_S) as kv:
        # Repeat until none is left: an interrupted run has writes in flight that can commit after the first scan.
        while keys := await _created(kv, since):
            for begin in range(0, len(keys), BATCH):
                report(begin, len(keys))
                await asyncio.gather(*map(kv.delete, keys[begin : begin + BATCH]))


async def _created(kv: AsyncClient, since: int) -> list[bytes]:
    items = [item async for item in kv.scan(PREFIX, keys_only=True) if item.create_revision > since]
    return [item.key for item in items if NAME.fullmatch(item.key)]
