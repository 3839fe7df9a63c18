"""A set: the backups of all shards from one run of `fastkv shard backup`, in a directory of their own.

```
NAME.fkvbackup      one for each shard
shards.json         written last, and only if the files have each slot exactly once
incomplete.json     instead of it, until then: the files that were saved so far
```

Both JSON files are `{"shards": […]}`. Each element is a `Shard` with `backup`, as `fastkv snapshot save --json` prints
it, and `disks`, the disk IDs of its members.
"""

import json
import re
import secrets
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, NamedTuple
from urllib.parse import quote

from fastkv.errors import BadBackup, StorageError
from fastkv.model.shard_map import Shard, field, format_slots, missing_slots
from fastkv.offline.backup_files import SUFFIX, Received
from fastkv.offline.destinations import SET_PREFIX, Destination
from fastkv.storage.backup.backup_contents import Contents
from fastkv.storage.backup.lineage import Lineage

MANIFEST = "shards.json"
INCOMPLETE_MANIFEST = "incomplete.json"
TIME_FORMAT = "%Y%m%dT%H%M%SZ"
_ADVICE = "see `fastkv shard status`, and repeat the command"
_SET_NAME = re.compile(SET_PREFIX + r"\d{8}T\d{6}Z-[0-9a-f]{4}")

OnUnreadable = Callable[[StorageError], object]
"""Receives the error for a backup that object storage lists, but does not return."""


def file_name(shard: str) -> str:
    """Return the name of a shard's backup within a set."""
    return quote(shard, safe="") + SUFFIX


def new_set_name() -> str:
    """Return a name that sorts by time. Its random end keeps deployments apart that share a schedule."""
    return f"{SET_PREFIX}{datetime.now(UTC):{TIME_FORMAT}}-{secrets.token_hex(2)}"


class SavedShard(NamedTuple):
    """One shard's backup in a set."""

    shard: Shard
    """With the slots that the file has."""
    backup: dict[str, Any]
    contents: Contents

    def to_json(self) -> dict[str, Any]:
        """Return the element of a manifest."""
        disks = [f"{disk:016x}" for disk in sorted(self.contents.lineage.members)]
        return self.shard.to_json() | {"backup": self.backup, "disks": disks}

    @classmethod
    def from_json(cls, fields: object) -> SavedShard:
        """Parse the result of `to_json`. Raise ValueError if it is invalid."""
        shard, backup = Shard.from_json(fields), field(fields, "backup", dict)
        lineage = Lineage(shard.name, frozenset(int(str(disk), 16) for disk in field(fields, "disks", list)))
        return cls(shard, backup, Contents(lineage, field(backup, "revision", int), field(backup, "index", int)))

    def is_intact(self, folder: str, sizes: Mapping[str, int]) -> bool:
        """Return whether a listing has the file at its full size."""
        return sizes.get(folder + file_name(self.shard.name), -1) == self.backup.get("bytes")


class StoredSet(NamedTuple):
    """A set that was found in a destination."""

    name: str
    shards: list[SavedShard]
    """Without those whose file is missing or truncated."""
    is_complete: bool


def find_sets(destination: Destination, sizes: Mapping[str, int], on_unreadable: OnUnreadable) -> Iterator[StoredSet]:
    """Yield the sets with a generated name and a valid manifest, latest name first. Its date may be wrong."""
    for name in sorted({path.partition("/")[0] for path in sizes}, reverse=True):
        manifests = [each for each in (MANIFEST, INCOMPLETE_MANIFEST) if f"{name}/{each}" in sizes]
        if not manifests or not _SET_NAME.fullmatch(name):
            continue
        try:
            manifest = json.loads(destination.read(f"{name}/{manifests[0]}"))
            listed = [SavedShard.from_json(each) for each in field(manifest, "shards", list)]
        except (ValueError, FileNotFoundError, PermissionError):
            continue        # whose set it is cannot be known, so it is neither counted nor removed
        except StorageError as error:
            on_unreadable(error)
            continue
        intact = [each for each in listed if each.is_intact(f"{name}/", sizes)]
        yield StoredSet(name, intact, manifests[0] == MANIFEST and intact == listed)


class SetWriter:
    """Collects the backups of a set. Without a `name`, the destination itself is the set's directory."""

    def __init__(self, destination: Destination, name: str = "") -> None:
        self.name = name
        self.saved: list[SavedShard] = []
        """In slot order."""
        self._destination = destination
        self._folder = f"{name}/" if name else ""

    def name_for(self, shard: Shard, deployment: str, contents: Contents) -> str:
        """Return where to put a backup. Raises BadBackup unless it is this shard's."""
        record = contents.record
        if record is None or (record.own.name, record.deployment) != (shard.name, deployment):
            addresses = ",".join(shard.addresses)
            raise BadBackup(f"the cluster at {addresses} is not this shard; see `fastkv shard status`")
        return self._folder + file_name(shard.name)

    def add(self, shard: Shard, received: Received) -> None:
        """List a backup that has been put in its place."""
        record = received.contents.record
        assert record is not None
        saved = SavedShard(replace(record.own, nodes=shard.nodes), received.described, received.contents)
        shards = sorted([*self.saved, saved], key=lambda each: each.shard.slots & -each.shard.slots)
        self._write(INCOMPLETE_MANIFEST, shards)
        self.saved = shards

    @property
    def missing_slots(self) -> int:
        """The slots that no file has."""
        return missing_slots(each.shard for each in self.saved)

    def finish(self) -> None:
        """Mark the set as complete. Raises BadBackup if it is not."""
        if self.missing_slots:
            raise BadBackup(f"no shard's backup has slots {format_slots(self.missing_slots)}; {_ADVICE}")
        taken, sizes = 0, self._destination.sizes()
        for each in self.saved:
            if twice := taken & each.shard.slots:
                raise BadBackup(f"two shards have slots {format_slots(twice)}; {_ADVICE}")
            if not each.is_intact(self._folder, sizes):
                raise BadBackup(f"{each.backup['file']} was removed or changed meanwhile")
            taken |= each.shard.slots
        self._write(MANIFEST, self.saved)
        self._destination.remove(self._folder + INCOMPLETE_MANIFEST)

    def _write(self, manifest: str, shards: list[SavedShard]) -> None:
        document = {"shards": [each.to_json() for each in shards]}
        self._destination.write(self._folder + manifest, json.dumps(document, indent=2).encode() + b"\n")
