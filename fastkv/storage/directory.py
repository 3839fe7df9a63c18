"""A node's data directory: one process at a time, one node for ever.

```
LOCK            held (flock) while a process uses the directory; contains its process id, for people
identity.json   whose data this is: see `identity`
time_lag        how far the cluster's time lags the wall clock, if that is significant: see `time_lag`
wal/            the write-ahead log
store/          the state machine's store
```

A log under the wrong name is worse than none: a node that votes with another node's log can undo what was acknowledged.
So the identity is written before anything else, checked at each start, and never guessed for a directory that already
has something in it. A start believes the names that it finds; whoever gave them may have been killed before it had
synced them, so they are synced first of all.

`disk` is a random number of this very directory: a node that comes back with another one has lost what it acknowledged
under the old, and the others do not take it for the same member (see `node.peer_identities`). `joins` and `restored`
say how it began: by joining a cluster, or from a backup.
"""

from __future__ import annotations

import fcntl
import os
from pathlib import Path
from types import TracebackType
from typing import Self

from fastkv.errors import DirectoryInUse, StorageError, WrongDirectory
from fastkv.storage.file_permissions import check_readable
from fastkv.storage.format_versions import check_format_versions
from fastkv.storage.fsync import NO_SPACE, sync_directory
from fastkv.storage.identity import FORMAT, IDENTITY_FILE, generate_disk_id, read_identity, write_identity
from fastkv.storage.lmdb.prepare import check_lmdb_version

LOCK_NAME = "LOCK"
AWAITS_SNAPSHOT_FILE = "awaits_snapshot"
"""In the directory of a store: it takes the place of a damaged one, and goes with the log only once a snapshot is here.

It goes with this directory, when the snapshot's takes its place."""


class DataDirectory:
    """An open data directory. Close it, or use it as a context manager."""

    def __init__(self, path: Path, lock_fd: int) -> None:
        self.path = path
        self.wal_path = path / "wal"
        self.store_path = path / "store"
        self.disk = 0
        """The number of this directory; never 0 once it is open."""
        self.restored = ""
        """Which restore it was made by, the same for all nodes of a cluster; empty where by none."""
        self.joins = False
        """Whether its node was told that it is none of a cluster's founders: see `record_join`."""
        self._lock_fd = lock_fd

    @classmethod
    def open(cls, path: Path, *, cluster: str, node_id: str) -> DataDirectory:
        """Take the directory, which is made where there is none.

        DirectoryInUse while another process has it, WrongDirectory where it belongs to another node or cluster,
        NotReadable where a part of it is closed to this user, NewerVersion for one that a newer release has written:
        nothing is changed then but the process id in LOCK. Other StorageErrors for one that cannot be used. OSError
        where the disk fails or is full.
        """
        check_lmdb_version()
        _mkdir_durably(path)
        directory = cls(path, _lock(path / LOCK_NAME))
        try:
            check_readable(path)
            check_format_versions(path)
            _sync_parents(path)
            directory._remove_leftovers()
            directory._check_identity(cluster, node_id)
            _mkdir_durably(directory.wal_path)
            _mkdir_durably(directory.store_path)
        except BaseException:
            directory.close()
            raise
        return directory

    @property
    def awaits_snapshot(self) -> bool:
        """Whether a repair has set the store aside, and none has taken its place yet."""
        return (self.store_path / AWAITS_SNAPSHOT_FILE).exists()

    def close(self) -> None:
        """Release the directory. Idempotent."""
        if self._lock_fd >= 0:
            os.close(self._lock_fd)     # and with it goes the lock
            self._lock_fd = -1

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _remove_leftovers(self) -> None:
        """Remove what a crash left half written, and make durable the names that it left unsynced."""
        for path in self.path.glob("*.tmp"):
            path.unlink()
        sync_directory(self.path)

    def _check_identity(self, cluster: str, node_id: str) -> None:
        path = self.path / IDENTITY_FILE
        new_disk_id = generate_disk_id()
        expected: dict[str, object] = {"format": FORMAT, "cluster": cluster, "node_id": node_id, "disk": new_disk_id}
        if not path.exists():
            if self.wal_path.exists() or self.store_path.exists():
                raise StorageError(f"{self.path} has data but no identity.json, so its node and cluster are unknown")
            write_identity(path, expected)
            self.disk = new_disk_id
            return
        stored = read_identity(path)
        for name, what in (("node_id", "node"), ("cluster", "cluster")):
            if stored[name] != expected[name]:
                raise WrongDirectory(
                    f"{self.path} belongs to {what} {stored[name]!r}, not to {what} {expected[name]!r}"
                )
        if "disk" not in stored:        # made by a version that did not draw one
            stored["disk"] = new_disk_id
            write_identity(path, stored)
        disk = stored["disk"]
        if not isinstance(disk, int) or disk <= 0:
            raise StorageError(f"{path} has an invalid disk ID: {disk!r}")
        self.disk = disk
        self.joins = stored.get("joins") is True
        self.restored = str(stored.get("restored", ""))

    def record_restore(self, restored: str) -> None:
        """Remember which restore has made this directory."""
        path = self.path / IDENTITY_FILE
        write_identity(path, {**read_identity(path), "restored": restored})
        self.restored = restored

    def record_join(self) -> None:
        """Remember that this directory's node founds no cluster: others have told it that it is no founder."""
        path = self.path / IDENTITY_FILE
        write_identity(path, {**read_identity(path), "joins": True})
        self.joins = True


def _mkdir_durably(path: Path) -> None:
    """Make a directory, durably, and those above it."""
    if path.is_dir():
        return
    _mkdir_durably(path.parent)
    path.mkdir(exist_ok=True)
    sync_directory(path.parent)


def _sync_parents(path: Path) -> None:
    """Make the directory's own name durable, and those of the directories above it that a node can have made."""
    path = path.resolve()
    device = path.stat().st_dev
    for parent in path.parents:
        if parent.stat().st_dev != device or not os.access(parent, os.R_OK | os.W_OK):
            return
        sync_directory(parent)


def _lock(path: Path) -> int:
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.pread(fd, 32, 0).decode(errors="replace").strip()
        os.close(fd)
        raise DirectoryInUse(f"{path.parent} is in use by process {holder or 'unknown'}") from None
    try:
        os.pwrite(fd, b"%-31d\n" % os.getpid(), 0)      # over what is there: a full disk has room for that
    except OSError as error:
        if error.errno not in NO_SPACE:
            os.close(fd)
            raise
        # It is for people only.
    return fd
