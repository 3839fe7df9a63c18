"""Reads the current keys, revisions and leases from a snapshot of etcd 3.4 to 3.6.

`etcdctl snapshot save` writes a bbolt file followed by its SHA-256; a member's `member/snap/db` has no checksum. The
bucket `key` holds every uncompacted change under its revision, so a key's state is its last change. A temporary SQLite
file finds these changes and sorts them by key, in bounded memory.
"""

import contextlib
import fcntl
import hashlib
import os
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from fastkv._core.codes import (
    MAX_KEY_BYTES,
)
from fastkv._core.limits import Limit, RequestLimits, maximum_of
from fastkv.codec.record import Record
from fastkv.config import Limits
from fastkv.errors import BadBackup, StorageError
from fastkv.offline.bbolt import BboltError, BboltFile, Span
from fastkv.storage.backup.backup_format import Progress, Stage, silent_stage

LEASED_KEY_BYTES = 1024
"""A generous estimate of the memory for deleting one key of a lease."""
MAX_TTL_S = 3_162_240_000
"""MAX_TTL_MS of `_core/state/leases.pxd`. etcd allows almost three times as much."""
MAX_NAMED = 10
"""The maximum number of keys, leases or users that one message names."""

_HASH_BYTES, _SECTOR_BYTES, _CHUNK_BYTES = 32, 512, 1 << 20
_REVISION_BYTES = 17
"""`u64 revision | _ | u64 position in its transaction`, big-endian. A deletion has the suffix `t`."""
_CORRUPT_ALARM = 2
_KEY_VALUE = (bytes, int, int, int, bytes, int)
"""The fields of etcd's KeyValue: key, create revision, mod revision, version, value, lease."""


class EtcdSnapshot:
    """A verified snapshot, valid within `open_snapshot`."""

    def __init__(self, path: Path, file: BinaryIO, index: sqlite3.Connection, stage: Stage) -> None:
        self.path, self._index = path, index
        self.nbytes = os.fstat(file.fileno()).st_size
        self._bolt = bolt = BboltFile(file)
        with stage("verifying the checksum") as progress:
            self.sha256 = self._verify_checksum(progress)
            """Empty if the file has no checksum."""
        if not (bolt.has_bucket(b"key") and bolt.has_bucket(b"meta")):
            raise BadBackup(f"{path} is a bbolt file, but not an etcd snapshot: it lacks the buckets 'key' and 'meta'")
        meta = dict(bolt.items(b"meta"))
        self.compaction_revision = max(
            _revision(bolt.read(meta[name])) if name in meta else 0
            for name in (b"scheduledCompactRev", b"finishedCompactRev")
        )
        self.leases = self._read_leases()
        """The TTL of each lease in seconds, by ID."""
        with stage("sorting the keys") as progress:
            last_revision = self._index_keys(progress)
        # A compaction may have removed the newest changes, if they were deletions. An empty etcd is at revision 1.
        self.revision = max(last_revision, self.compaction_revision, 1)
        self.keys: int = index.execute("SELECT count(*) FROM keys").fetchone()[0]

    def records(self) -> Iterator[tuple[bytes, Record]]:
        """Yield the live keys in order. A key whose lease does not exist has none; it never expires in etcd either."""
        for offset, nbytes in self._index.execute("SELECT offset, nbytes FROM keys ORDER BY key"):
            key, created, modified, version, value, lease = self._decode(Span(offset, nbytes), _KEY_VALUE)
            yield key, Record(modified, created, version, lease if lease in self.leases else 0, value)

    @property
    def requires_auth(self) -> bool:
        """Whether etcd's authentication was enabled."""
        bolt = self._bolt
        return any(key == b"authEnabled" and bolt.read(value) == b"\1" for key, value in bolt.items(b"auth"))

    def find_obstacles(self, limits: Limits) -> list[str]:
        """Describe everything that exceeds fastkv's limits, and so prevents a restore."""
        select, value_limit_bytes = self._index.execute, limits.value_bytes
        max_keys = limits.request_memory_bytes // LEASED_KEY_BYTES
        long_keys = select("SELECT key FROM keys WHERE length(key) > ? ORDER BY key", (MAX_KEY_BYTES,))
        large = select("SELECT key, value_bytes FROM keys WHERE value_bytes > ? ORDER BY key", (value_limit_bytes,))
        crowded = select("SELECT lease FROM keys WHERE lease GROUP BY lease HAVING count(*) > ?", (max_keys,))
        max_leases = maximum_of(RequestLimits(limits.request_memory_bytes), Limit.LEASE_COUNT)
        too_many = f"more than {max_leases:,} leases. Raise limits.request_memory_bytes, or revoke some in etcd"
        return [
            *([too_many] if len(self.leases) > max_leases else []),
            *_report(
                f"keys longer than {MAX_KEY_BYTES:,} bytes",
                (f"{_quote(key)} ({len(key):,} bytes)" for (key,) in long_keys),
                "Delete them in etcd",
            ),
            *_report(
                f"values larger than limits.value_bytes ({value_limit_bytes:,})",
                (f"{_quote(key)} ({nbytes:,} bytes)" for key, nbytes in large),
                "Raise that limit, or delete them in etcd",
            ),
            *_report(
                f"leases with more than {max_keys:,} keys",
                (f"{lease:x}" for (lease,) in crowded if lease in self.leases),
                "Raise limits.request_memory_bytes, or move some of their keys to other leases in etcd",
            ),
            *_report("leases with a negative ID", (f"{n:x}" for n in self.leases if n < 0), "Revoke them in etcd"),
        ]

    def find_warnings(self) -> list[str]:
        """Describe everything that a restore omits, changes or cannot verify."""
        bolt = self._bolt
        leased = self._index.execute("SELECT key, lease FROM keys WHERE lease ORDER BY key")
        warnings = [
            *_report(
                "etcd users are not migrated", (_quote(name) for name, _ in bolt.items(b"authUsers")),
                "Create them with `fastkv user set`",
            ),
            *_report(
                "etcd roles are not migrated", (_quote(name) for name, _ in bolt.items(b"authRoles")),
                "Create them with `fastkv role set`",
            ),
            *_report(
                "keys whose lease does not exist", (_quote(key) for key, lease in leased if lease not in self.leases),
                "They are restored without a lease",
            ),
            *_report(
                "leases of more than 100 years", (f"{n:x}" for n, ttl_s in self.leases.items() if ttl_s > MAX_TTL_S),
                "They are shortened to 100 years",
            ),
        ]  # fmt: skip
        if self.requires_auth:
            warnings.append(
                "etcd required authentication, so the new cluster does too, unless auth.enabled is false. Create its "
                "administrator with `fastkv user init`"
            )
        for key, value in bolt.items(b"alarm"):
            if self._decode(Span(value.offset - len(key), len(key)), (int, int))[1] == _CORRUPT_ALARM:
                warnings.append("etcd had raised a CORRUPT alarm, so its members may have had different data")
                break
        if not self.sha256:
            warnings.append(
                "the file has no checksum, so a corrupt value cannot be detected. If it is a member's database, it "
                "lacks the last writes unless etcd was stopped cleanly; prefer `etcdctl snapshot save`"
            )
        return warnings

    def describe(self) -> dict[str, Any]:
        """Return a description as JSON-compatible values."""
        return {
            "file": str(self.path), "kind": "etcd", "bytes": self.nbytes, "sha256": self.sha256,
            "revision": self.revision, "compaction_revision": self.compaction_revision, "keys": self.keys,
            "leases": len(self.leases), "warnings": self.find_warnings(),
        }  # fmt: skip

    def _verify_checksum(self, progress: Progress) -> str:
        """Return the trailing SHA-256 after verifying it, or an empty string if the file has only whole pages."""
        extra = self.nbytes % _SECTOR_BYTES
        if not extra:
            return ""
        if extra != _HASH_BYTES:
            raise BboltError(f"is truncated or corrupt: it has {extra} bytes after its last page, expected a SHA-256")
        digest, total = hashlib.sha256(), self.nbytes - extra
        for offset in range(0, total, _CHUNK_BYTES):
            digest.update(self._bolt.read(Span(offset, min(_CHUNK_BYTES, total - offset))))
            progress(min(offset + _CHUNK_BYTES, total), total)
        if digest.digest() != self._bolt.read(Span(total, extra)):
            raise BboltError("is corrupt: SHA-256 checksum mismatch")
        return digest.hexdigest()

    def _read_leases(self) -> dict[int, int]:
        leases: dict[int, int] = {}
        for _, value in self._bolt.items(b"lease"):
            lease_id, ttl_s = self._decode(value, (int, int))
            if not lease_id:
                raise BboltError(f"is corrupt: a lease has no ID at byte {value.offset:,}")
            leases[lease_id] = max(ttl_s, 1)
        return leases

    def _index_keys(self, progress: Progress) -> int:
        """Record the last change of each live key in the index, and return the last revision."""
        execute, revision, done = self._index.execute, 0, 0
        execute("CREATE TABLE keys (key BLOB PRIMARY KEY, offset, nbytes, value_bytes, lease) WITHOUT ROWID")
        for name, span in self._bolt.items(b"key"):
            revision = _revision(name)
            if not span.nbytes:     # it only marks a revision, as after `etcdutl snapshot restore --bump-revision`
                continue
            if done // _CHUNK_BYTES != (done + span.nbytes) // _CHUNK_BYTES:
                progress(done, self.nbytes)
            done += span.nbytes
            key, created, modified, version, value, lease = self._decode(span, _KEY_VALUE)
            if key and name[_REVISION_BYTES:] == b"t":
                execute("DELETE FROM keys WHERE key = ?", (key,))
            elif key and 0 < created <= modified == revision and 0 < version < 1 << 56:
                execute("REPLACE INTO keys VALUES (?, ?, ?, ?, ?)", (key, *span, len(value), lease))
            else:
                raise BboltError(f"is corrupt: invalid key at revision {revision}")
        return revision

    def _decode(self, span: Span, types: tuple[type, ...]) -> list[Any]:
        """Return the first fields of a protobuf message, each of which is bytes or an int64."""
        values = [kind() for kind in types]
        try:
            fields: Any = UnknownFieldSet(Empty.FromString(self._bolt.read(span)))
        except DecodeError:
            raise BboltError(f"is corrupt: invalid record at byte {span.offset:,}") from None
        for field in fields:
            at, data = field.field_number - 1, field.data
            if at < len(types):
                if not isinstance(data, types[at]):
                    raise BboltError(f"is corrupt: invalid record at byte {span.offset:,}")
                values[at] = data - (1 << 64) if isinstance(data, int) and data >> 63 else data
        return values


@contextlib.contextmanager
def open_snapshot(path: Path, stage: Stage = silent_stage) -> Iterator[EtcdSnapshot]:
    """Verify and yield a snapshot. Raises BadBackup, StorageError if the temporary file fails, or OSError."""
    with path.open("rb") as file, contextlib.closing(sqlite3.connect("")) as index:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            raise BadBackup(f"{path} is in use by a running etcd: stop it, or run `etcdctl snapshot save`") from None
        try:
            yield EtcdSnapshot(path, file, index, stage)
        except BboltError as error:
            raise BadBackup(f"{path} looks like an etcd snapshot, but {error}") from None
        except sqlite3.OperationalError as error:
            raise StorageError(f"cannot sort the keys of {path} in a temporary file: {error}; set TMPDIR") from error


def _revision(name: bytes) -> int:
    if name[8:9] != b"_" or len(name) < _REVISION_BYTES or name[_REVISION_BYTES:] not in (b"", b"t") or name[0] >> 6:
        raise BboltError(f"is corrupt: invalid revision {name[:32].hex()}")
    return int.from_bytes(name[:8], "big")


def _quote(name: bytes) -> str:
    return repr(name[:100])[1:] + ("…" if len(name) > 100 else "")


def _report(what: str, names: Iterator[str], advice: str) -> list[str]:
    """Return one message that counts the names and lists the first ones, or none if there are no names."""
    first, count = [], 0
    for count, name in enumerate(names, 1):
        if count <= MAX_NAMED:
            first.append(name)
    rest = f" and {count - len(first):,} more" if count > len(first) else ""
    return [f"{what}: {', '.join(first)}{rest}. {advice}"] if first else []
