"""Entries of a file into the cluster: many at a time, only what differs, and a count of what became of them."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from fastkv.cli.progress import Report
from fastkv.cli.transfer.entries import Entry, Refused, refused_key
from fastkv.client import AsyncClient
from fastkv.errors import RequestError
from fastkv.wire.transactions import LONGEST_TTL_MS

BATCH_ENTRIES = 1000
BATCH_BYTES = 4 << 20
NAMED = 10
"""Refused entries that are named with their cause; the others are counted."""


@dataclass
class Outcome:
    """What became of the entries so far: `new`, `replaced`, `unchanged` (stored so already) and `refused`."""

    counts: Counter[str] = field(default_factory=Counter)
    refused: list[Refused] = field(default_factory=list)
    """The first refused ones."""

    @property
    def total(self) -> int:
        """How many entries have been dealt with."""
        return sum(self.counts.values())

    def refuse(self, refused: Refused) -> None:
        """Count an entry that cannot be stored."""
        self.counts["refused"] += 1
        if len(self.refused) < NAMED:
            self.refused.append(refused)


async def store(
    kv: AsyncClient, entries: Iterable[Entry | Refused], outcome: Outcome, report: Report, total: int, *, dry_run: bool
) -> None:
    """Store the entries in their order, batch by batch, and count them in `outcome`.

    An entry that the cluster refuses for its own sake, such as a value that is too large, is counted, and the others go
    on. Every other error ends it; the batches before are stored, and some of the last one may be.
    """
    for batch in _batches(entries, outcome):
        for became in await asyncio.gather(*(_store_one(kv, entry, dry_run=dry_run) for entry in batch.values())):
            if isinstance(became, Refused):
                outcome.refuse(became)
            else:
                outcome.counts[became] += 1
        report(outcome.total, total)


def _batches(entries: Iterable[Entry | Refused], outcome: Outcome) -> Iterator[dict[bytes, Entry]]:
    """Entries of different keys, to be stored side by side. A key that comes again begins the next batch."""
    batch: dict[bytes, Entry] = {}
    size = 0
    for entry in entries:
        if isinstance(entry, Refused):
            outcome.refuse(entry)
            continue
        if entry.key in batch or len(batch) == BATCH_ENTRIES or size > BATCH_BYTES:
            yield batch
            batch, size = {}, 0
        batch[entry.key] = entry
        size += len(entry.value)
    if batch:
        yield batch


async def _store_one(kv: AsyncClient, entry: Entry, *, dry_run: bool) -> str | Refused:
    try:
        there = await kv.get(entry.key)
        if there.value == entry.value and (entry.ttl_s is None or there.deadline_ms):
            return "unchanged"
        if not dry_run:
            await kv.put(entry.key, entry.value, ttl=entry.ttl_s and min(entry.ttl_s, LONGEST_TTL_MS // 1000))
    except RequestError as error:
        return refused_key(entry.line, entry.key, error)
    return "replaced" if there.exists else "new"
