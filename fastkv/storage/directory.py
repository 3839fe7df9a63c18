"""A node's data directory. One process uses it at a time, and it belongs to one node permanently.

```
LOCK            locked (flock) while a process uses the directory; contains the process ID, for error messages
identity.json   the owner of the data: see `identity`
last_backup     when a backup of the cluster was last reported: see `service.reports.backup_reports`
last_corruption  empty; its time is when the store was last found corrupt: see `offline.self_repair`
time_lag        how far the cluster's time lags the wall clock, if that is significant: see `time_lag`
shard_trial.json  the requests that a first split would break: see `server.connections.trial_recorder`
rejoin          a marker: the next start empties the directory; see `offline.rejoin`
reverted/       a marker: the next start moves the data into it; see `offline.reverted`
secured         a marker: the node has run with `auth.enabled`; see `server.secured_data`
certified       a marker: likewise, with `tls.verify_clients`
rejected-DISK   why the node must not start: see `server.rejection`
wal/            the write-ahead log
store/          the state machine's store
history/        past changes, if they are kept on disk
```

Using the wrong log is worse than having none: a node that votes with another node's log can undo acknowledged writes.
So the identity is written first, checked at each start, and never guessed for a directory that already has data.
Startup trusts the directory entries that it finds, so it syncs them first: the process that created them may have been
killed before its own sync.

`disk` is a random ID of this directory. A node that returns with a different ID has lost what it acknowledged, and its
peers do not accept it as the same member (see `node.cluster.peer_identities`). `joins` and `restored` record whether
the node started by joining a cluster or from a restore.
"""

import fcntl
import os
from pathlib import Path
from types import TracebackType
from typing import Self

from fastkv.errors import DirectoryInUse, StorageError, WrongDirectory
from fastkv.storage.file_permissions import check_readable, make_private
from fastkv.storage.format_versions import check_format_versions
from fastkv.storage.identity import FORMAT, IDENTITY_FILE, generate_disk_id, read_identity, write_identity
from fastkv.storage.lmdb.prepare import check_lmdb_version
from fastkv.support.fsync import NO_SPACE, sync_directory

HISTORY_NAME = "history"
LOCK_NAME = "LOCK"
CERTIFIED_FILE = "certified"
REJOIN_FILE = "rejoin"
SECURED_FILE = "secured"
LAST_CORRUPTION_FILE = "last_corruption"
AWAITS_SNAPSHOT_FILE = "awaits_snapshot"
"""A marker in a store directory that replaces a corrupt one: the store does not match the log until a snapshot is
installed.

Installing the snapshot replaces the directory, which removes the marker.
"""


class DataDirectory:
    """An open data directory. Close it, or use it as a context manager."""

    def __init__(self, path: Path, lock_fd: int) -> None:
        self.path = path
        self.wal_path = path / "wal"
        self.store_path = path / "store"
        self.history_path = path / HISTORY_NAME
        self.disk = 0
        """The random ID of this directory; never 0 once it is open."""
        self.restored = ""
        """The fingerprint of the restore that created it, the same on all nodes; empty if it was not restored."""
        self.joins = False
        """Whether the node must join a cluster instead of bootstrapping one; see `record_join`."""
        self._lock_fd = lock_fd

    @classmethod
    def open(cls, path: Path, *, cluster: str, node_id: str) -> DataDirectory:
        """Lock and open the directory, creating it if necessary, and make it private.

        Raises DirectoryInUse if another process has locked it, WrongDirectory if it belongs to another node or cluster,
        NotReadable if this user cannot read part of it, and NewerVersion if a newer release wrote it. In these cases
        only the process ID in LOCK may change. Raises StorageError if it is unusable for another reason, and OSError if
        the disk fails or is full.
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
            make_private(path)
        except BaseException:
            directory.close()
            raise
        return directory

    @property
    def awaits_snapshot(self) -> bool:
        """Whether a repair has quarantined the store, and no snapshot has replaced it yet."""
        return (self.store_path / AWAITS_SNAPSHOT_FILE).exists()

    @property
    def last_corruption_at(self) -> float:
        """When the node last had to replace a corrupt store, in seconds since the Unix epoch; 0 if never."""
        marker = self.path / LAST_CORRUPTION_FILE
        return marker.stat().st_mtime if marker.exists() else 0.0

    def close(self) -> None:
        """Release the directory. Idempotent."""
        if self._lock_fd >= 0:
            os.close(self._lock_fd)     # releases the lock
            self._lock_fd = -1

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _remove_leftovers(self) -> None:
        """Remove the temporary files that a crash left, and sync the directory entries."""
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
        if "disk" not in stored:        # created by a release without disk IDs
            stored["disk"] = new_disk_id
            write_identity(path, stored)
        disk = stored["disk"]
        if not isinstance(disk, int) or disk <= 0:
            raise StorageError(f"{path} has an invalid disk ID: {disk!r}")
        self.disk = disk
        self.joins = stored.get("joins") is True
        self.restored = str(stored.get("restored", ""))

    def create_history(self) -> None:
        """Create the history's directory, unless it exists."""
        _mkdir_durably(self.history_path)

    def record_restore(self, restored: str) -> None:
        """Record the fingerprint of the restore that created this directory."""
        path = self.path / IDENTITY_FILE
        write_identity(path, {**read_identity(path), "restored": restored})
        self.restored = restored

    def record_join(self) -> None:
        """Record that this node must join an existing cluster, and never bootstrap one."""
        path = self.path / IDENTITY_FILE
        write_identity(path, {**read_identity(path), "joins": True})
        self.joins = True


def _mkdir_durably(path: Path) -> None:
    """Create a directory and its parents durably."""
    if path.is_dir():
        return
    _mkdir_durably(path.parent)
    path.mkdir(exist_ok=True)
    sync_directory(path.parent)


def _sync_parents(path: Path) -> None:
    """Sync the directory's own entry, and those of all parents that a node could have created."""
    path = path.resolve()
    device = path.stat().st_dev
    for parent in path.parents:
        if parent.stat().st_dev != device or not os.access(parent, os.R_OK | os.W_OK):
            return
        sync_directory(parent)


def _lock(path: Path) -> int:
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.pread(fd, 32, 0).decode(errors="replace").strip()
        os.close(fd)
        raise DirectoryInUse(f"{path.parent} is in use by process {holder or 'unknown'}") from None
    try:
        os.pwrite(fd, b"%-31d\n" % os.getpid(), 0)      # overwriting in place works on a full disk
    except OSError as error:
        if error.errno not in NO_SPACE:
            os.close(fd)
            raise
        # The process ID is informational only.
    return fd
