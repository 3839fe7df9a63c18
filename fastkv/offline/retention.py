"""Removes old backups, and the archived log that only they needed.

Only files and sets with generated names are considered, and only those of the clusters that were just backed up.
Other clusters may share the destination and the archive, even under the same name (`storage.backup.lineage`).
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from fastkv.errors import BadBackup, StorageError
from fastkv.model.shard_map import ALL_SLOTS
from fastkv.offline.backup_files import Received, file_prefix
from fastkv.offline.backup_sets import INCOMPLETE_MANIFEST, MANIFEST, TIME_FORMAT, OnUnreadable, StoredSet, find_sets
from fastkv.offline.destinations import UNVERIFIED_SUFFIX, Destination, Remote
from fastkv.storage.backup.backup_contents import Contents

ABANDONED_AFTER = timedelta(days=1)
"""No upload takes this long."""
_FILE_NAME = re.compile(r"(?P<prefix>[^/]+)-(?P<time>\d{8}T\d{6}Z)(?P<index>-\d+)?\.fkvbackup")


class Stored(NamedTuple):
    """A file or a set."""

    name: str
    backups: dict[str, Contents]
    """By cluster name."""
    is_set: bool = False
    is_complete: bool = False
    """Whether it is known to have all keys."""

    @classmethod
    def of_file(cls, name: str, contents: Contents) -> Stored:
        """Describe a file."""
        is_complete = contents.record is None or contents.record.own.slots == ALL_SLOTS
        return cls(name, {contents.lineage.cluster: contents}, is_complete=is_complete)

    @classmethod
    def of_set(cls, found: StoredSet) -> Stored:
        """Describe a set."""
        backups = {each.shard.name: each.contents for each in found.shards}
        return cls(found.name, backups, is_set=True, is_complete=found.is_complete)


class Policy(NamedTuple):
    """What to keep."""

    keep: int
    archive: Path | None
    warn: Callable[[str], None]
    owner: str = ""
    """If set, the only cluster whose single files may be removed. The others' jobs may have higher limits."""


def select_expired(newest: Stored, older: list[Stored], clusters: Collection[str], keep: int) -> list[Stored]:
    """Return what is neither among the newest `keep` backups of one of the clusters, nor the last with all keys.

    Backups are ordered by revision, because clocks can be wrong. `newest` always counts, even if it is stale.
    """
    kept: set[str] = set()
    for cluster in clusters:
        backups = {each.name: each.backups[cluster] for each in older if cluster in each.backups}
        ranked = sorted((backup.revision, backup.applied_index, name) for name, backup in backups.items())
        count = keep - 1 if cluster in newest.backups else keep
        kept.update(name for _, _, name in ranked[::-1][:count])
    if not newest.is_complete:
        files = [each for each in older if not each.is_set]
        if complete := [each for each in older if each.is_set and each.is_complete]:
            kept.add(max(complete, key=lambda each: (_positions(each, clusters), each.name)).name)
        # A file from before a split may be the only backup of the missing slots.
        if newest.is_set:
            kept.update(each.name for each in files)
        elif whole := [each for each in files if each.is_complete]:
            kept.add(max(whole, key=lambda each: max(backup.revision for backup in each.backups.values())).name)
    return [each for each in older if each.name not in kept]


def _positions(stored: Stored, clusters: Collection[str]) -> list[tuple[int, int]]:
    """Return each cluster's revision and index. In a later set, none is lower."""
    backups = map(stored.backups.get, sorted(clusters))
    return [(0, 0) if backup is None else (backup.revision, backup.applied_index) for backup in backups]


def apply_to_file(destination: Destination, received: Received, policy: Policy) -> list[str]:
    """Apply the limit after a cluster's backup, and return what was removed. Raises StorageError or OSError."""
    newest = Stored.of_file(received.name, received.contents)
    return _apply(destination, newest, newest.backups.keys(), policy)


def apply_to_set(destination: Destination, stored: StoredSet, shards: Collection[str], policy: Policy) -> list[str]:
    """Do the same after a set. `shards` includes those whose backup has failed."""
    return _apply(destination, Stored.of_set(stored), shards, policy)


def _apply(destination: Destination, newest: Stored, clusters: Collection[str], policy: Policy) -> list[str]:
    sizes, unreadable = destination.sizes(), list[StorageError]()
    found = list(_find_files(destination, sizes, newest.backups, unreadable.append))
    found += map(Stored.of_set, find_sets(destination, sizes, unreadable.append))
    older = [each for each in found if each.name != newest.name and _is_own(each, newest)]
    removable = [each for each in older if _is_removable(each, newest, policy)]
    expired = select_expired(newest, removable, clusters, policy.keep)
    for each in expired:
        for name in _files_of(each, sizes):
            destination.remove(name)
    removed = [destination.locate(each.name) for each in expired]
    for name in _abandoned_uploads(sizes, clusters):
        destination.remove(name)
    if unreadable:      # as in an archival storage class. It may need the archived log
        consequence = "" if policy.archive is None else ", and so is the log archive"
        policy.warn(f"{len(unreadable):,} older backups cannot be read, and are kept{consequence}: {unreadable[0]}")
    elif policy.archive is not None:
        removed += _prune_archive(policy.archive, newest, older, expired)
    return removed


def _is_removable(stored: Stored, newest: Stored, policy: Policy) -> bool:
    if stored.is_set:       # one cluster's backup does not replace the other shards' backups in a set
        return newest.is_set or len(stored.backups) == 1
    return not policy.owner or policy.owner in stored.backups


def _is_own(stored: Stored, newest: Stored) -> bool:
    shared = stored.backups.keys() & newest.backups.keys()
    return any(newest.backups[name].lineage.descends_from(stored.backups[name].lineage) for name in shared)


def _find_files(
    destination: Destination, sizes: Mapping[str, int], clusters: Collection[str], on_unreadable: OnUnreadable
) -> Iterator[Stored]:
    prefixes = set(map(file_prefix, clusters))
    for name in sorted(sizes):
        match = _FILE_NAME.fullmatch(name)
        if match is None or match["prefix"] not in prefixes:
            continue
        if not match["index"] and not isinstance(destination, Remote):      # only the chart of 0.5 omitted the index
            continue
        try:
            contents = destination.read_contents(name)
        except (BadBackup, FileNotFoundError):
            continue        # it must not count as a backup, and may be another cluster's
        except StorageError as error:
            on_unreadable(error)
            continue
        yield Stored.of_file(name, contents)


def _files_of(stored: Stored, sizes: Mapping[str, int]) -> list[str]:
    """List the files to remove. A set's manifest is last, so that the next run finishes an interrupted removal."""
    if not stored.is_set:
        return [stored.name]
    names = [name for name in sizes if name.startswith(f"{stored.name}/")]
    return sorted(names, key=lambda name: name.endswith((MANIFEST, INCOMPLETE_MANIFEST)))


def _abandoned_uploads(sizes: Mapping[str, int], clusters: Collection[str]) -> Iterator[str]:
    prefixes = set(map(file_prefix, clusters))
    earliest = f"{datetime.now(UTC) - ABANDONED_AFTER:{TIME_FORMAT}}"
    latest = f"{datetime.now(UTC) + ABANDONED_AFTER:{TIME_FORMAT}}"       # a later one was named by a wrong clock
    for name in sizes:
        match = _FILE_NAME.fullmatch(name.removesuffix(UNVERIFIED_SUFFIX))
        if match is None or not name.endswith(UNVERIFIED_SUFFIX) or match["prefix"] not in prefixes:
            continue
        if not earliest <= match["time"] <= latest:
            yield name


def _prune_archive(archive: Path, newest: Stored, older: list[Stored], expired: list[Stored]) -> list[str]:
    from fastkv.storage.backup.archive_read import prune  # needs the server

    removed = []
    for cluster in newest.backups:
        own = [each for each in (newest, *older) if cluster in each.backups]
        index = min(each.backups[cluster].applied_index for each in own if each not in expired)
        removed += prune(archive, index, [each.backups[cluster].lineage for each in own])
    return [str(path) for path in removed]
