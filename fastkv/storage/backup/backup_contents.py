"""Reads whose backup a file is from its records, without the extension modules."""

from functools import partial
from pathlib import Path
from typing import NamedTuple

from fastkv.errors import BadBackup
from fastkv.model.shard_map import ShardRecord
from fastkv.storage.backup.lineage import Lineage
from fastkv.storage.backup.portable_backup import Read, read_content, read_exactly, read_record

# The system record of `_core/state/shards/shard_state.pyx`, which a client-only installation cannot import.
_SHARD_KEY = b"S"
_SHARD_HEADER_BYTES = 24


class Contents(NamedTuple):
    """The origin of a backup."""

    lineage: Lineage
    revision: int
    applied_index: int
    record: ShardRecord | None = None
    """None unless the cluster is sharded."""


def read_contents(read: Read, name: str) -> Contents:
    """Describe the backup that `read` returns. Raises BadBackup."""
    meta, _, cluster, _ = read_content(read, Path(name))
    stored = read_record(read, b"sessions", _SHARD_KEY)
    try:
        record = None if stored is None else ShardRecord.decode(stored[_SHARD_HEADER_BYTES:])
    except ValueError as error:
        raise BadBackup(f"{name} has an invalid shard record: {error}") from error
    return Contents(Lineage.of(cluster, meta.membership), meta.revision, meta.applied_index, record)


def read_file_contents(path: Path) -> Contents:
    """Describe a backup file. Raises BadBackup or OSError."""
    with path.open("rb") as file:
        return read_contents(partial(read_exactly, file), str(path))
