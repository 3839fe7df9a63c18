"""Records the source of a restored data directory in `restored_from.json`.

A restored cluster has new members and skips log indexes, so its state does not show how much of the old cluster's log
it contains. A node needs to know that before it replaces the old cluster's tables in PostgreSQL. The shard commands
ask each node which backup it holds.
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from fastkv.kv.store import StoreMeta
from fastkv.support.fsync import write_durably

ORIGIN_FILE = "restored_from.json"


def member_disks(meta: StoreMeta) -> set[int]:
    """Return the known disk IDs of the members in `meta`."""
    members = json.loads(meta.membership)["members"] if meta.membership else []
    return {member["disk"] for member in members} - {0}


@dataclass(frozen=True, slots=True)
class RestoreOrigin:
    """The last restored entry of the old cluster's log, and that cluster's disk IDs."""

    index: int
    term: int
    disks: list[int]
    from_postgres: bool
    backup: str = ""
    """The `Backup.identity` of the source, if that is a backup."""
    revision: int = 0
    """The new cluster's revision before its first write, without the revision clock."""

    def contains(self, disk: int, meta: StoreMeta) -> bool:
        """Return whether the restore included everything in the state `meta` of the data directory `disk`."""
        same_log = not member_disks(meta).isdisjoint(self.disks) or disk in self.disks
        return same_log and meta.applied_index <= self.index and meta.applied_term <= self.term


def write_origin(directory: Path, origin: RestoreOrigin) -> None:
    """Record the origin durably."""
    write_durably(directory / ORIGIN_FILE, json.dumps(asdict(origin)).encode() + b"\n")


def read_origin(directory: Path) -> RestoreOrigin | None:
    """Return the origin; None if the file is missing or corrupt, which only makes the node keep more rows."""
    try:
        return RestoreOrigin(**json.loads((directory / ORIGIN_FILE).read_bytes()))
    except (FileNotFoundError, ValueError, TypeError):
        return None
