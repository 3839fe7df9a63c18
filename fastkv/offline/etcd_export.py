"""Converts a backup into a snapshot that `etcdutl snapshot restore` accepts. `etcd_snapshot` describes that format.

The snapshot has each key of database 0 under its last revision, and is compacted at the backup's revision.
"""

import contextlib
import hashlib
import math
import os
import sqlite3
import struct
import time
from collections import Counter
from collections.abc import Callable, Iterator
from io import BufferedRandom
from itertools import count, groupby
from pathlib import Path
from typing import Any

from fastkv._core.codes import PRIVATE_DB
from fastkv._core.internal_key import internal_key, split_key
from fastkv._core.state.leases import Leases
from fastkv.codec.items import TYPE_NAMES, TYPES_WITH_VALUES
from fastkv.codec.record import TTL_FLAG, Record, decode_record
from fastkv.errors import BackupExists, NoSpace, RestoreRefused, StorageError
from fastkv.kv.auth import AuthDocument
from fastkv.model.shard_map import ALL_SLOTS
from fastkv.offline.bbolt_writer import write_bbolt
from fastkv.storage.backup.backup_contents import read_file_contents
from fastkv.storage.backup.backup_file import PART_SUFFIX, verify_backup
from fastkv.storage.backup.backup_format import Backup, Progress, Stage, rename_no_replace, silent_stage
from fastkv.storage.lmdb.views import read_image
from fastkv.support.fsync import is_disk_full, sync_directory, sync_file

_EMPTY_BUCKETS = (b"alarm", b"auth", b"authRoles", b"authUsers", b"cluster", b"members", b"members_removed")
_PROGRESS_KEYS = 1000

ReadRange = Callable[[bytes, bytes], Iterator[tuple[bytes, bytes]]]


def convert_to_etcd(source: Path, target: Path, *, is_partial: bool, stage: Stage = silent_stage) -> dict[str, Any]:
    """Write the snapshot, and describe it as JSON-compatible values.

    Unless `is_partial`, raises RestoreRefused if etcd cannot hold all keys. Also raises BadBackup, BackupExists,
    NoSpace, StorageError or OSError. No file is left after an error.
    """
    if target.exists():
        raise BackupExists(f"{target} already exists; choose another name")
    backup = verify_backup(source, stage)
    warnings = _warn_of_other_shards(source)
    try:
        with _open_image(source) as (read, system), contextlib.closing(sqlite3.connect("")) as index:
            export = _Export(backup, read, system, index)
            with stage("sorting the keys") as progress:
                export.index_keys(progress)
            if export.omitted and not is_partial:
                raise RestoreRefused(f"etcd cannot hold {export.describe_omitted()}; pass --partial to leave them out")
            with stage("writing the snapshot") as progress, _new_file(target) as file:
                write_bbolt(file, export.buckets(progress))
                file.seek(0)
                file.write(hashlib.file_digest(file, "sha256").digest())
    except sqlite3.OperationalError as error:
        raise StorageError(f"cannot sort the keys of {source} in a temporary file: {error}; set TMPDIR") from error
    return {
        "file": str(target), "bytes": target.stat().st_size, "revision": export.revision, "keys": export.keys,
        "leases": len(export.ttls_s), "warnings": warnings + export.find_warnings(),
    }  # fmt: skip


def _warn_of_other_shards(source: Path) -> list[str]:
    record = read_file_contents(source).record
    if record is None or record.own.slots == ALL_SLOTS:
        return []
    shard = record.own
    return [f"the backup has only the slots {shard.slots_text} of shard {shard.name}, and no keys of other shards"]


@contextlib.contextmanager
def _open_image(path: Path) -> Iterator[tuple[ReadRange, dict[bytes, bytes]]]:
    """Yield a reader of a backup's keys, and its system records."""
    with read_image(path) as trees:
        typed = (pair for pair in trees.system.entries() if len(pair[0]) != 8)      # not a session's random ID
        yield trees.range, {key: record for key, record in typed if key[:1] in (b"A", b"L")}


@contextlib.contextmanager
def _new_file(path: Path) -> Iterator[BufferedRandom]:
    """Yield a file that gets its name only if the block succeeds."""
    unfinished = path.with_name(f".{path.name}.{os.getpid()}{PART_SUFFIX}")
    try:
        with open(unfinished, "x+b", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            yield file
            file.flush()
            sync_file(file.fileno())
        rename_no_replace(unfinished, path)
        sync_directory(path.parent)
    except OSError as error:
        if is_disk_full(error):
            raise NoSpace(f"no space left for {path}; nothing was kept") from error
        raise
    finally:
        unfinished.unlink(missing_ok=True)


class _Export:
    def __init__(self, backup: Backup, read: ReadRange, system: dict[bytes, bytes], index: sqlite3.Connection) -> None:
        self._backup, self._read, self._index = backup, read, index
        self._auth = AuthDocument.decode(system.pop(b"A", b"")[8:])
        leases = Leases()
        leases.load(system.items())
        self.ttls_s = {lease_id: math.ceil(ttl_ms / 1000) for lease_id, ttl_ms, _, _ in leases.list_leases()}
        self._free_ids = (lease_id for lease_id in count(1 << 62) if lease_id not in self.ttls_s)
        self._lease_by_ttl: dict[int, int] = {}
        self._now_ms = time.time_ns() // 1_000_000 - backup.time_lag_ms
        self.revision = max(backup.revision, 1)
        self.keys = self._expired = 0
        self.omitted: Counter[str] = Counter()

    def index_keys(self, progress: Progress) -> None:
        """Note each key that etcd can hold with its revision and lease, and count the others."""
        self._index.execute("CREATE TABLE keys (revision, key BLOB, lease, PRIMARY KEY (revision, key)) WITHOUT ROWID")
        for done, (internal, encoded) in enumerate(self._read(b"", internal_key(PRIVATE_DB, b""))):
            if not done % _PROGRESS_KEYS:
                progress(done, self._backup.keys)
            (db, key), record = split_key(internal), decode_record(encoded)
            if db or TYPE_NAMES[record.key_type] not in TYPES_WITH_VALUES:
                self.omitted["keys in other databases than 0" if db else "Redis collections"] += 1
            elif (lease := self._lease_of(record)) is None:
                self._expired += 1
            else:
                self._index.execute("INSERT INTO keys VALUES (?, ?, ?)", (record.mod_revision, key, lease))
                self.keys += 1

    def _lease_of(self, record: Record) -> int | None:
        """Return a key's lease, or None if it has expired. Keys with a TTL share a new lease for each second."""
        if not record.lease & TTL_FLAG:
            return record.lease
        if (ttl_s := math.ceil((record.lease - TTL_FLAG - self._now_ms) / 1000)) <= 0:
            return None
        if ttl_s not in self._lease_by_ttl:
            self._lease_by_ttl[ttl_s] = lease_id = next(self._free_ids)
            self.ttls_s[lease_id] = ttl_s
        return self._lease_by_ttl[ttl_s]

    def buckets(self, progress: Progress) -> dict[bytes, Iterator[tuple[bytes, bytes]]]:
        """Return the items of each bucket, in order."""
        compacted = _revision_key(self.revision, 0)
        meta = {b"consistent_index": bytes(8), b"finishedCompactRev": compacted, b"scheduledCompactRev": compacted}
        leases = ((lease_id.to_bytes(8), _message(lease_id, ttl_s)) for lease_id, ttl_s in sorted(self.ttls_s.items()))
        empty = {name: iter(()) for name in _EMPTY_BUCKETS}
        return {**empty, b"key": self._changes(progress), b"lease": leases, b"meta": iter(meta.items())}

    def _changes(self, progress: Progress) -> Iterator[tuple[bytes, bytes]]:
        rows, done = self._index.execute("SELECT revision, key, lease FROM keys ORDER BY revision, key"), count()
        revision = 0
        for revision, group in groupby(rows, key=lambda row: row[0]):
            for position, (_, key, lease) in enumerate(group):
                if not (number := next(done)) % _PROGRESS_KEYS:
                    progress(number, self.keys)
                ((_, encoded),) = self._read(internal_key(0, key), internal_key(0, key) + b"\0")
                record = decode_record(encoded)
                fields = key, record.create_revision, revision, record.version, record.value, lease
                yield _revision_key(revision, position), _message(*fields)
        if revision < self.revision:
            # etcdutl takes the revision from the last change. This one deletes the empty key, which no client can see.
            yield _revision_key(self.revision, 0) + b"t", b""

    def describe_omitted(self) -> str:
        """Count the keys that etcd cannot hold."""
        return " and ".join(f"the {what} ({number:,})" for what, number in sorted(self.omitted.items()))

    def find_warnings(self) -> list[str]:
        """Describe everything that the snapshot omits or changes."""
        warnings = [f"left out {self.describe_omitted()}"] if self.omitted else []
        if self._lease_by_ttl:
            warnings.append("keys with their own TTL have leases instead, which start when etcd does")
        if self._expired:
            warnings.append(f"left out the keys whose TTL has expired since the backup ({self._expired:,})")
        if self._auth.users or self._auth.roles:
            warnings.append("users and roles are not converted; create them with etcdctl, and enable authentication")
        return warnings


def _revision_key(revision: int, position: int) -> bytes:
    return struct.pack(">QcQ", revision, b"_", position)


def _message(*fields: int | bytes) -> bytes:
    """Encode a protobuf message whose fields are numbered from 1."""
    parts = []
    for number, value in enumerate(fields, 1):
        if isinstance(value, bytes):
            parts += [_varint(number << 3 | 2), _varint(len(value)), value] if value else []
        elif value:
            parts += [_varint(number << 3), _varint(value)]
    return b"".join(parts)


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(encoded) + bytes([number])
