"""The trailer and naming of backup files: the part of `backup_file` that needs neither Linux nor the extensions."""

import errno
import json
import os
import struct
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import asdict, dataclass
from pathlib import Path

from xxhash import xxh3_64_intdigest

from fastkv.errors import BackupExists, BadBackup
from fastkv.kv.store import StoreMeta
from fastkv.storage.lmdb.format import KIND
from fastkv.support.file_kinds import HEAD_BYTES, STORE, identify

MAGIC = b"fkvback1"
VERSION = 2
OLD_VERSION = 1
"""Only read. It has the same layout, with a store of an older format."""
TRAILER_BYTES = 4096
DIGEST_BYTES = 32
"""A backup saved by an etcd client also ends with a SHA-256 digest, which that client requires and fastkv ignores."""
_EXPORT_STARTS = (b'{"key', b"key,value", b'\xef\xbb\xbf"=""key')
_HEAD = struct.Struct("<8sII")
_CHECKSUM_BYTES = 8
_LAG = struct.Struct("<q")
"""Stored after the JSON, where older releases write zeros and read nothing. They would reject an unknown JSON field."""
_NO_LINKS = (errno.EPERM, errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL)
"""What Linux, macOS and Windows report for a file system without hard links."""

Progress = Callable[[int, int], None]
"""Called with the amount done and the total."""
Stage = Callable[[str], AbstractContextManager[Progress]]
"""Announces one step of a long command by its name, for the duration of a block."""


def no_progress(done: int, total: int) -> None:
    """Report no progress."""


def silent_stage(name: str) -> AbstractContextManager[Progress]:
    """Announce nothing."""
    return nullcontext(no_progress)


@dataclass(frozen=True, slots=True)
class Backup:
    """The description of a backup, stored in its trailer."""

    cluster: str
    node: str
    """The node that the backup was taken from."""
    index: int
    """The last log entry included."""
    term: int
    """The term of that entry."""
    revision: int
    keys: int
    """In all databases, without the private records."""
    state_hash: str
    """The same on every node at that index."""
    image_bytes: int
    image_checksum: str
    """The xxh3_64 of the image."""
    kind: str
    made_at: str
    """In UTC, by the clock of the client that requested the backup."""
    time_lag_ms: int = 0
    """The most that the cluster's time lagged the wall clock; 0 if unknown."""
    version: int = VERSION
    """The format of the file."""

    @property
    def identity(self) -> str:
        """Text that is equal for two backups only if they hold the same state."""
        return f"cluster {self.cluster!r} at entry {self.index} of term {self.term}, state hash {self.state_hash}"

    @property
    def file_bytes(self) -> int:
        """The size of the file, including the trailer."""
        return self.image_bytes + TRAILER_BYTES


def encode_trailer(backup: Backup) -> bytes:
    """Encode the trailer that follows the snapshot."""
    fields = asdict(backup)
    lag = _LAG.pack(fields.pop("time_lag_ms"))
    version = fields.pop("version")
    encoded = json.dumps(fields, sort_keys=True).encode()
    body = _HEAD.pack(MAGIC, version, len(encoded)) + encoded + lag
    body += bytes(TRAILER_BYTES - _CHECKSUM_BYTES - len(body))
    return body + xxh3_64_intdigest(body).to_bytes(_CHECKSUM_BYTES, "little")


def read_backup(path: Path) -> Backup:
    """Read a backup's trailer, without verifying the snapshot. Raises BadBackup or OSError."""
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
        nbytes = file.seek(0, os.SEEK_END)
        if nbytes % TRAILER_BYTES == DIGEST_BYTES:
            nbytes -= DIGEST_BYTES
        file.seek(max(0, nbytes - TRAILER_BYTES))
        page = file.read(TRAILER_BYTES)
    if len(page) < TRAILER_BYTES or page[:8] != MAGIC:
        truncated = f"{path} is not a fastkv backup, or is truncated ({nbytes} bytes)"
        raise BadBackup(describe_other_file(str(path), head) or truncated)
    if xxh3_64_intdigest(page[:-_CHECKSUM_BYTES]).to_bytes(_CHECKSUM_BYTES, "little") != page[-_CHECKSUM_BYTES:]:
        raise BadBackup(f"{path} is corrupt: trailer checksum mismatch")
    _, version, length = _HEAD.unpack_from(page)
    if version not in (OLD_VERSION, VERSION):
        raise BadBackup(f"{path} has unsupported format {version}; this release reads formats up to {VERSION}")
    try:
        end = _HEAD.size + length
        (lag_ms,) = _LAG.unpack_from(page, end)
        backup = Backup(**json.loads(page[_HEAD.size : end]), time_lag_ms=lag_ms, version=version)
    except (TypeError, ValueError, struct.error) as error:
        raise BadBackup(f"{path} has an invalid trailer: {error}") from None
    if nbytes != backup.file_bytes:
        raise BadBackup(f"{path} is corrupt: it has {nbytes} bytes, expected {backup.file_bytes}")
    return backup


def describe_other_file(name: str, head: bytes) -> str:
    """Return the error message for a file that starts with `head`; empty unless it is of another known kind."""
    kind = identify(head)
    if kind is not None and kind is not STORE:
        piped = f"decompress it, or use `{kind.decompressor} FILE | fastkv snapshot restore -`"
        return f"{name} is not a fastkv backup; it is {kind.name}: {piped if kind.decompressor else kind.advice}"
    if head.startswith(_EXPORT_STARTS):
        return f"{name} is not a fastkv backup; it is an export: load it with `fastkv import`"
    return ""


@dataclass(frozen=True, slots=True)
class StreamInfo:
    """Describes a backup stream: a copy of the store at a checkpoint."""

    applied_index: int
    applied_term: int
    nbytes: int
    state_hash: int
    """The hash of the content. A checksum of the bytes is not known until they are sent."""
    kind: str
    """The storage format."""
    time_lag_ms: int = 0
    """See `Backup`."""


def check_kind(info: StreamInfo) -> None:
    """Raise BadBackup unless this release supports the stream's storage format."""
    if info.kind != KIND:
        raise BadBackup(f"the node sent a snapshot of unsupported kind {info.kind!r}; this release supports {KIND!r}")


def describe_state(
    info: StreamInfo, meta: StoreMeta, keys: int, cluster: str, node: str, checksum: int, made_at: str
) -> Backup:
    """Describe a received state. Raises BadBackup if it is not the announced one."""
    announced = (info.applied_index, info.applied_term, info.state_hash)
    if (meta.applied_index, meta.applied_term, meta.state_hash) != announced:
        raise BadBackup("the received snapshot does not match the announced index, term and state hash")
    return Backup(
        cluster, node, meta.applied_index, meta.applied_term, meta.revision, keys,
        f"{meta.state_hash:016x}", info.nbytes, f"{checksum:016x}", info.kind, made_at, info.time_lag_ms,
    )  # fmt: skip


def rename_no_replace(unfinished: Path, final: Path) -> None:
    """Give a file its final name; the caller removes the old name. Raises BackupExists if the name is taken."""
    try:
        os.link(unfinished, final)      # unlike rename, link never replaces a file
    except FileExistsError:
        raise BackupExists(f"{final} already exists and was not overwritten") from None
    except OSError as error:
        if error.errno not in _NO_LINKS:
            raise
        if final.exists():              # the file system has no hard links
            raise BackupExists(f"{final} already exists and was not overwritten") from None
        unfinished.rename(final)
