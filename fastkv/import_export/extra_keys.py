"""Finds the stored keys that an import's source does not have, and reports or deletes them."""

import asyncio
import time
from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass

from xxhash import xxh3_64_intdigest

from fastkv.client import AsyncClient, Item
from fastkv.codec import PRIVATE_DB, prefix_end
from fastkv.errors import InvalidDatabase, PermissionDenied, PreconditionFailed, RequestError
from fastkv.import_export.bulk_load import ImportSummary
from fastkv.import_export.records import Entry, Refused, name_key, refused_key

ALL_DATABASES = range(PRIVATE_DB)
PAGE_KEYS = 1000
NAMED_KEYS = 3
"""The number of keys that a warning names."""


class SourceKeys:
    """The keys of a source, as 8-byte hashes. A collision can only keep a key, never delete one."""

    def __init__(self) -> None:
        self._hashes: defaultdict[int, array[int]] = defaultdict(lambda: array("Q"))
        """Grouped by their top byte, so that sorting a group needs little memory."""
        self.databases: set[int] = set()
        self.has_collections = False
        self.complete = True
        """False if the key of a refused entry is unknown."""

    def record(self, entries: Iterable[Entry | Refused]) -> Iterator[Entry | Refused]:
        """Yield the entries. Once they are exhausted, `has` knows their keys."""
        for entry in entries:
            if entry.key is None or entry.db is None:
                self.complete = False
            elif not _has_expired(entry):
                digest = xxh3_64_intdigest(entry.key, seed=entry.db)
                self._hashes[digest >> 56].append(digest)
            if isinstance(entry, Entry):
                self.databases.add(entry.db)
                self.has_collections |= entry.elements is not None
            yield entry
        for top, group in self._hashes.items():
            self._hashes[top] = array("Q", sorted(group))

    def has(self, db: int, key: bytes) -> bool:
        """Return whether the source has a key."""
        digest = xxh3_64_intdigest(key, seed=db)
        group = self._hashes[digest >> 56]
        position = bisect_left(group, digest)
        return position < len(group) and group[position] == digest


def _has_expired(entry: Entry | Refused) -> bool:
    return isinstance(entry, Entry) and not entry.leased and (entry.expires_at or float("inf")) <= time.time()


@dataclass
class ExtraKeys:
    """Compares the store with a source that has been imported, and counts the differences in `outcome`."""

    kv: AsyncClient
    client_of: Callable[[int], AsyncClient]
    source: SourceKeys
    outcome: ImportSummary

    async def report(self, databases: Iterable[int]) -> None:
        """Warn about the stored keys that the source does not have."""
        found = _Sample()
        async for db, items in self._pages(databases, b"", []):
            for item in items:
                if not item.lease:
                    found.add(db, item.key)
        self.outcome.extra = found.count
        if found.count:
            self.outcome.notes.append(
                f"stored keys that are not in the source were kept ({found}). If the source has deleted or emptied "
                "them, pass --delete, which deletes all such keys; --dry-run previews it"
            )

    async def delete(self, databases: Iterable[int], prefix: bytes, *, dry_run: bool) -> None:
        """Delete the stored keys with a prefix that the source does not have, except those with a lease."""
        if not self.source.complete:
            self.outcome.notes.append("no key was deleted, because the keys of some refused entries are unknown")
            return
        if self.outcome.conflicts:      # the cluster may be in use, and newer than the source
            self.outcome.notes.append("no key was deleted, because some stored keys differ and --replace is missing")
            return
        found, leased = _Sample(), _Sample()
        denied: list[int] = []
        async for db, items in self._pages(databases, prefix, denied):
            for item in items:
                (leased if item.lease else found).add(db, item.key)
            if not dry_run:
                await asyncio.gather(*(self._delete(db, item) for item in items if not item.lease))
        if dry_run and found.count:
            self.outcome.deleted = found.count
            self.outcome.notes.append(f"stored keys that are not in the source would be deleted ({found})")
        self.outcome.extra = found.count - self.outcome.deleted
        if leased.count:
            self.outcome.notes.append(f"stored keys that are not in the source have a lease, and were kept ({leased})")
        if denied:
            where = f"database{'s' * (len(denied) > 1)} {', '.join(map(str, denied))}"
            remedy = "select the keys that this user may read with --source-db or --delete-prefix"
            self.outcome.refuse(Refused(0, f"no key was deleted in {where}: permission denied; {remedy}"))

    async def _delete(self, db: int, item: Item) -> None:
        try:
            await self.client_of(db).delete(item.key, if_revision=item.revision)
        except PreconditionFailed:
            if await self.client_of(db).get(item.key):      # otherwise it has expired or was deleted meanwhile
                self.outcome.refuse(refused_key(0, item.key, "not deleted, because another client has changed it", db))
                return
        except RequestError as error:
            self.outcome.refuse(refused_key(0, item.key, f"not deleted: {error}", db))
            return
        self.outcome.deleted += 1

    async def _pages(
        self, databases: Iterable[int], prefix: bytes, denied: list[int]
    ) -> AsyncIterator[tuple[int, list[Item]]]:
        """Yield the stored keys that the source does not have. Append the databases that are unreadable to `denied`."""
        for db in databases:
            try:
                async for page in self._scan(db, prefix):
                    yield db, [item for item in page if not self.source.has(db, item.key)]
            except InvalidDatabase:      # the cluster has neither this database nor a higher one
                return
            except PermissionDenied:
                denied.append(db)

    async def _scan(self, db: int, prefix: bytes) -> AsyncIterator[list[Item]]:
        """Yield a database's keys. Each page is a scan of its own, because many deletions would expire one view."""
        last = None
        while True:
            scan = self.kv.scan(
                start=last or prefix or None, end=prefix_end(prefix) or None, limit=PAGE_KEYS, keys_only=True, db=db
            )
            page = [item async for item in scan]
            yield [item for item in page if item.key != last]
            if len(page) < PAGE_KEYS:
                return
            last = page[-1].key


class _Sample:
    """Counts keys, and names the first ones."""

    def __init__(self) -> None:
        self.count = 0
        self._names: list[str] = []

    def add(self, db: int, key: bytes) -> None:
        self.count += 1
        if len(self._names) < NAMED_KEYS:
            self._names.append(name_key(key, db))

    def __str__(self) -> str:
        more = f" and {self.count - NAMED_KEYS:,} more" if self.count > NAMED_KEYS else ""
        return ", ".join(self._names) + more
