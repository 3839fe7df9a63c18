"""Writes imported entries to the cluster in batches, skips unchanged keys, and counts the results."""

import asyncio
import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Literal

from fastkv.client import AsyncClient, Item
from fastkv.codec import PRIVATE_DB
from fastkv.errors import PreconditionFailed, RequestError
from fastkv.import_export.collections.collection_writer import CollectionWriter
from fastkv.import_export.collections.small_collections import NEW, NO_DEADLINE, create_missing, is_small
from fastkv.import_export.conditional_puts import ConditionalPuts
from fastkv.import_export.lost_keys import LostKeys
from fastkv.import_export.records import Entry, Refused, refused_key
from fastkv.import_export.redis.resp_client import RespClient
from fastkv.rdb.lost_keys import Divergence
from fastkv.wire.resp import ReplyError
from fastkv.wire.transactions import LONGEST_TTL_MS

BATCH_ENTRIES = 1000
BATCH_BYTES = 4 << 20
BATCH_FILES = 32
"""Each collection of several chunks keeps a temporary file open."""
MAX_REPORTED_REFUSALS = 10
"""The number of refused entries that are reported individually. The rest are only counted."""
MAX_WARNINGS = 100
MAX_ATTEMPTS = 100
"""How often an entry is tried while other clients keep writing its key."""
SAME_DEADLINE_S = 2.0
"""Deadlines this close count as equal, if that is also within 5% of the TTL: a write takes time to be applied."""
RECIPE_HOLDER = re.compile(rb"fastkv/(?:(?:lock|semaphore|election|barrier)/[^#]+#|queue/[^#]+#taken/)")
"""Keys that the client's recipes always attach to a lease. Exports of earlier releases do not record that."""
RECIPE_TTL_S = 10.0

EXPIRED = "skipped: already expired"
SUPERSEDED = "skipped: a later entry has the same key"
EXPIRES_EARLIER = "the stored key has the same value, and less time left; --replace restarts its TTL"
LEASE_UNKNOWN = (
    "the key has a lease whose remaining time is not in the file; "
    "pass --lease-ttl TIME, --leased skip or --leased permanent"
)
LEASE_IN_STORE = "the stored key is attached to a lease and has another value; delete the key first to replace it"
DB_TOO_HIGH = f"fastkv has no database above {PRIVATE_DB - 1}; import this one with --source-db and --db"
CONTENDED = f"another client changed the key during each of {MAX_ATTEMPTS} attempts; stop it and import again"

Leased = Literal["expire", "skip", "permanent"]


@dataclass(frozen=True, slots=True)
class Policy:
    """The options that decide what is written."""

    dry_run: bool = False
    replace: bool = False
    """Whether to overwrite what differs from the source."""
    leased: Leased = "expire"
    lease_ttl_s: float | None = None
    """The TTL of a leased key whose remaining time is unknown."""
    divergence: Divergence | None = None
    """Set if the source has the keys that a promotion of this cluster has lost."""
    assume_new: bool = False
    """Whether to add a lost key that the cluster may have created and deleted since."""


@dataclass
class ImportSummary:
    """Counts of the entries so far: `new`, `replaced`, `unchanged`, `refused` and `skipped`."""

    counts: Counter[str] = field(default_factory=Counter)
    refused: list[Refused] = field(default_factory=list)
    """The first refused entries."""
    max_refused: int = MAX_REPORTED_REFUSALS
    warnings: Counter[str] = field(default_factory=Counter)
    """Each warning, with the number of entries that it applies to."""
    notes: list[str] = field(default_factory=list)
    """Warnings about the source or the store as a whole."""
    conflicts: int = 0
    """The number of entries that were refused only because the stored key differs."""
    deleted: int = 0
    extra: int = 0
    """The number of stored keys without a lease that are not in the source, and were kept."""

    @property
    def total(self) -> int:
        """The number of entries processed."""
        return sum(self.counts.values())

    def refuse(self, refused: Refused) -> None:
        """Count an entry that cannot be stored."""
        self.counts["refused"] += 1
        if len(self.refused) < self.max_refused:
            self.refused.append(refused)

    def warn(self, *warnings: str) -> None:
        """Count the warnings of one entry."""
        for warning in warnings:
            known = warning in self.warnings or len(self.warnings) < MAX_WARNINGS
            self.warnings[warning if known else "other warnings"] += 1


async def store(
    client_of: Callable[[int], AsyncClient],
    resp: RespClient,
    entries: Iterable[Entry | Refused],
    outcome: ImportSummary,
    report: Callable[[int, int | None], None],
    total: int,
    policy: Policy,
) -> None:
    """Store the entries in order, in batches, and count them in `outcome`. `client_of` is called once per database.

    If the cluster refuses one entry, such as a value that is too large, it is counted and the import continues. Any
    other error is raised; earlier batches are then stored, and the last two may be partly stored.
    """
    collections = CollectionWriter(resp, replace=policy.replace)
    writer_of = cache(lambda db: _Writer(client_of(db), collections, policy, outcome))

    async def store_each(batch: Iterable[Entry]) -> None:
        for result in await asyncio.gather(*(writer_of(entry.db).store(entry) for entry in batch)):
            if isinstance(result, Refused):
                outcome.refuse(result)
            else:
                outcome.counts[result] += 1
        report(outcome.total, total)

    groups: list[_Group] = []
    for batch in _batches(entries, outcome):
        for group in groups:        # they were written while this batch was read, and may have the same keys
            await store_each(await group.remaining(outcome))
        small, others = _find_small_collections(batch.values())
        groups = [_Group(resp, db, found, policy) for db, found in small.items()]
        await store_each(others)
    for group in groups:
        await store_each(await group.remaining(outcome))


def _find_small_collections(
    batch: Iterable[Entry],
) -> tuple[dict[int, list[tuple[Entry, float | None]]], list[Entry]]:
    """Return the small collections that need no warning, by database and with their TTL, and the other entries."""
    small: defaultdict[int, list[tuple[Entry, float | None]]] = defaultdict(list)
    others = []
    for entry in batch:
        left_s = _left_s(entry)
        is_special = entry.warnings or entry.leased or entry.lost or RECIPE_HOLDER.match(entry.key)
        if is_small(entry) and not is_special and (left_s is None or left_s > 0):
            small[entry.db].append((entry, left_s))
        else:
            others.append(entry)
    return small, others


class _Group:
    """Small collections of one database, which another thread creates or compares in one request."""

    def __init__(self, resp: RespClient, db: int, entries: list[tuple[Entry, float | None]], policy: Policy) -> None:
        self._entries = entries
        self._results = None if resp.shards else create_missing(resp, db, entries, dry_run=policy.dry_run)

    async def remaining(self, outcome: ImportSummary) -> list[Entry]:
        """Count the new and the unchanged entries, and return those that must be stored one by one."""
        if self._results is None:       # on a shard, a script has one hash slot
            return [entry for entry, _ in self._entries]
        try:
            results = await asyncio.wrap_future(self._results)
        except ReplyError:      # only the entries that cause it must be refused
            return [entry for entry, _ in self._entries]
        remaining = []
        for (entry, left_s), result in zip(self._entries, results, strict=True):
            if result == NEW:
                outcome.counts["new"] += 1
            elif _is_unchanged(result, left_s):
                outcome.counts["unchanged"] += 1
            else:
                remaining.append(entry)
        return remaining


def _is_unchanged(result: int, left_s: float | None) -> bool:
    if left_s is None:
        return result == NO_DEADLINE
    return result >= 0 and _is_close(result / 1000, left_s)


def _batches(entries: Iterable[Entry | Refused], outcome: ImportSummary) -> Iterator[dict[tuple[int, bytes], Entry]]:
    """Yield batches of distinct keys that can be written concurrently. A repeated key starts a new batch."""
    batch: dict[tuple[int, bytes], Entry] = {}
    size = files = 0
    for entry in entries:
        if isinstance(entry, Refused):
            outcome.refuse(entry)
            continue
        if entry.is_superseded:
            outcome.counts["skipped"] += 1
            outcome.warn(SUPERSEDED)
            continue
        if entry.db >= PRIVATE_DB:
            outcome.refuse(refused_key(entry.line, entry.key, DB_TOO_HIGH, entry.db))
            continue
        if (entry.db, entry.key) in batch or len(batch) == BATCH_ENTRIES or size > BATCH_BYTES or files == BATCH_FILES:
            yield batch
            batch, size, files = {}, 0, 0
        batch[entry.db, entry.key] = entry
        size += len(entry.key) + len(entry.value) + (entry.elements.nbytes if entry.elements else 0)
        files += entry.elements is not None and entry.elements.chunk_count > 1
    if batch:
        yield batch


class _Writer:
    """Compares entries with the store, and writes those that are missing or may be replaced."""

    def __init__(self, kv: AsyncClient, collections: CollectionWriter, policy: Policy, outcome: ImportSummary) -> None:
        self._kv = kv
        self._puts = ConditionalPuts(kv)
        self._collections = collections
        self._policy = policy
        self._outcome = outcome
        self._lost = policy.divergence and LostKeys(kv, policy.divergence, assume_new=policy.assume_new)
        self._offset_s: float | None = None
        self._offset_lock = asyncio.Lock()

    async def store(self, entry: Entry) -> str | Refused:
        """Store one entry, and return the name under which it is counted."""
        self._outcome.warn(*entry.warnings)
        if entry.leased or (_left_s(entry) is None and RECIPE_HOLDER.match(entry.key)):
            if self._policy.leased == "skip":
                return "skipped"
            resolved = self._without_lease(entry)
            if isinstance(resolved, Refused):
                return resolved
            entry = resolved
        for _ in range(MAX_ATTEMPTS):
            try:
                return await self._write(entry, await self._kv.get(entry.key))
            except PreconditionFailed:
                continue        # the key changed after it was read, and may have a lease now
            except (RequestError, ReplyError) as error:
                return refused_key(entry.line, entry.key, error, entry.db)
        return refused_key(entry.line, entry.key, CONTENDED, entry.db)

    def _without_lease(self, entry: Entry) -> Entry | Refused:
        """Replace the entry's lease by a TTL, because no client would keep the lease alive in this cluster."""
        if self._policy.leased == "permanent":
            return replace(entry, ttl_s=None, expires_at=None)
        if _left_s(entry) is not None:
            self._outcome.warn("the lease is not imported; the key expires when the lease would have")
            return entry
        if self._policy.lease_ttl_s is not None:
            return replace(entry, ttl_s=self._policy.lease_ttl_s)
        if RECIPE_HOLDER.match(entry.key):
            self._outcome.warn(f"a lock or similar key has no TTL in the file, and expires in {RECIPE_TTL_S:g} s")
            return replace(entry, ttl_s=RECIPE_TTL_S)
        return refused_key(entry.line, entry.key, LEASE_UNKNOWN, entry.db)

    async def _write(self, entry: Entry, current: Item) -> str | Refused:
        left_s = _left_s(entry)
        if left_s is not None and left_s <= 0:
            self._outcome.warn(EXPIRED)
            return "skipped"
        is_same_value = await self._same_value(entry, current)
        if current.lease:     # a put would detach the key from its lease, and take a lock from its holder
            if not is_same_value:
                return refused_key(entry.line, entry.key, LEASE_IN_STORE, entry.db)
            self._outcome.warn("the stored key has the same value, and stays attached to its lease")
            return "unchanged"
        if is_same_value and await self._same_expiry(left_s, current):
            return "unchanged"
        if self._lost and entry.lost and not self._policy.replace:
            if why := await self._lost.find_conflict(entry, current):
                return refused_key(entry.line, entry.key, why, entry.db)
        elif current.exists and not self._policy.replace:
            if is_same_value and await self._has_counted_down(entry, current):
                self._outcome.warn(EXPIRES_EARLIER)
                return "unchanged"
            self._outcome.conflicts += 1
            what = "expiry" if is_same_value else "value" if current.type == entry.type else "type"
            why = f"the stored {current.type} has another {what}; pass --replace to overwrite it"
            return refused_key(entry.line, entry.key, why, entry.db)
        if self._policy.dry_run:
            pass
        elif entry.elements is None:
            await self._puts.put(entry.key, entry.value, current.revision, left_s)
        else:
            await self._collections.put(entry, lambda: _left_s(entry), current.revision)
        if current.exists and current.type != entry.type:
            self._outcome.warn(f"the stored key was a {current.type}, and becomes a {entry.type}")
        if current.deadline_ms and left_s is None:
            self._outcome.warn("the stored key had a TTL and the source has none, so the key becomes permanent")
        return "replaced" if current.exists else "new"

    async def _same_value(self, entry: Entry, current: Item) -> bool:
        if entry.elements is None:
            return (current.type, current.value) == (entry.type, entry.value)
        return current.type == entry.type and await self._collections.is_stored(entry)

    async def _same_expiry(self, left_s: float | None, current: Item) -> bool:
        if left_s is None or not current.deadline_ms:
            return left_s is None and not current.deadline_ms
        return _is_close(await self._stored_left_s(current), left_s)

    async def _has_counted_down(self, entry: Entry, current: Item) -> bool:
        """Return whether an earlier run may have started the entry's TTL, which counts from the time of the import."""
        if entry.ttl_s is None or not current.deadline_ms:
            return False
        is_relative = entry.expires_at is None or entry.expires_at - time.time() > entry.ttl_s
        return is_relative and await self._stored_left_s(current) < entry.ttl_s

    async def _stored_left_s(self, current: Item) -> float:
        return current.deadline_ms / 1000 - await self._cluster_offset_s() - time.time()

    async def _cluster_offset_s(self) -> float:
        """Return how far cluster time is ahead of this machine's clock; 0 if the user may not read it."""
        async with self._offset_lock:
            if self._offset_s is None:
                try:
                    self._offset_s = (await self._kv.leases()).time_ms / 1000 - time.time()
                except RequestError:
                    self._offset_s = 0.0
            return self._offset_s


def _is_close(stored_s: float, wanted_s: float) -> bool:
    """Return whether two TTLs count as equal."""
    if wanted_s == LONGEST_TTL_MS // 1000:      # a capped deadline moves with every import
        return stored_s > wanted_s * 0.99
    return abs(stored_s - wanted_s) <= min(SAME_DEADLINE_S, wanted_s / 20)


def _left_s(entry: Entry) -> float | None:
    """Return the seconds from now until the entry expires, or None if it is permanent."""
    left_s = entry.ttl_s
    if entry.expires_at is not None:
        until_s = entry.expires_at - time.time()
        left_s = until_s if left_s is None else min(left_s, until_s)
    return None if left_s is None else min(left_s, LONGEST_TTL_MS // 1000)
