"""Verifies a stopped node's data directory, without changing it.

Everything is read: each log record, each page of the store and its snapshots, and their content, which must match the
stored hash. Each corruption names the affected part, because that determines the repair:

* `identity`, `log`: the node's votes and acknowledged entries. Without them it cannot rejoin as the same member.
* `store`: the state derived from the log. Other members have the same state.
* `copy`: a snapshot that is being sent or received, or the history. The current state does not depend on it.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from fastkv.errors import DirectoryInUse, NoDataDirectory, NotReadable, StorageError
from fastkv.storage.backup.backup_format import Stage, silent_stage
from fastkv.storage.directory import AWAITS_SNAPSHOT_FILE, HISTORY_NAME, LOCK_NAME
from fastkv.storage.file_permissions import check_readable, chown_to_owner, owner_hint
from fastkv.storage.format_versions import check_format_versions
from fastkv.storage.history_segment import decode_segment, list_segments, segment_name
from fastkv.storage.identity import IDENTITY_FILE, read_identity
from fastkv.storage.lmdb.format import DATA_FILE, encode_identity
from fastkv.storage.lmdb.verify import NO_LIMIT, StoreReport, check_store
from fastkv.storage.wal.check import LogReport, check_log
from fastkv.storage.wal.format import log_identity

IDENTITY, LOG, STORE, COPY = "identity", "log", "store", "copy"


class Corruption(NamedTuple):
    """One corruption: `what` describes it, and `means` gives its consequence."""

    part: str
    path: Path
    offset: int
    what: str
    means: str


class SnapshotFile(NamedTuple):
    """A snapshot next to the store: kept for serving, being received, or ready to install."""

    path: Path
    nbytes: int
    applied_index: int
    """0 if it is unknown or the file is incomplete."""
    state: str


@dataclass(slots=True)
class CheckReport:
    """The result of checking a data directory."""

    path: Path
    identity: dict[str, object] = field(default_factory=dict)
    """The content of identity.json; empty if it cannot be read."""
    log: LogReport = field(default_factory=LogReport)
    store: StoreReport = field(default_factory=StoreReport)
    awaits_snapshot: bool = False
    snapshots: list[SnapshotFile] = field(default_factory=list)
    corruptions: list[Corruption] = field(default_factory=list)

    @property
    def corrupt_parts(self) -> set[str]:
        """The parts that have at least one corruption."""
        return {corruption.part for corruption in self.corruptions}

    @property
    def membership(self) -> bytes:
        """The newest membership in the log or the store; empty if neither has one."""
        return self.log.membership or (self.store.meta.membership if self.store.meta else b"")


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """Lock a data directory for the duration of the block.

    Raises NoDataDirectory if it is not a data directory, DirectoryInUse if a node is running on it, and NotReadable if
    this user cannot access part of it.
    """
    check_readable(path)
    if not any((path / name).exists() for name in (IDENTITY_FILE, "wal", "store")):
        raise NoDataDirectory(f"{path} is not a node's data directory: {IDENTITY_FILE} not found")
    lock = path / LOCK_NAME
    try:
        fd = os.open(lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        chown_to_owner(path, lock)
    except PermissionError as error:
        raise NotReadable(f"cannot write {lock}: {error.strerror}. {owner_hint(path)}") from None
    except OSError as error:
        raise StorageError(f"cannot open {lock}: {error.strerror}") from error
    try:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = os.pread(fd, 32, 0).decode(errors="replace").strip()
            raise DirectoryInUse(f"{path} is in use by process {holder or 'unknown'}: stop the node first") from None
        yield
    finally:
        os.close(fd)


def check(path: Path, stage: Stage = silent_stage) -> CheckReport:
    """Check a data directory that is `locked`. Raises NewerVersion if a newer release wrote it."""
    check_format_versions(path)
    report = CheckReport(path)
    _check_identity(report)
    identity = report.identity
    known = (str(identity["cluster"]), str(identity["node_id"])) if identity else None
    with stage("checking the log"):
        report.log = check_log(path / "wal", log_identity(*known) if known else None)
    for problem in report.log.corruptions:
        report.corruptions.append(Corruption(LOG, problem.path, problem.offset, problem.what, problem.means))
    report.awaits_snapshot = (path / "store" / AWAITS_SNAPSHOT_FILE).exists()
    with stage("checking the store"):
        report.store = _check_store_file(report, path / "store" / DATA_FILE, STORE) or StoreReport()
    if known and report.store.identity not in (b"", encode_identity(*known)):
        owner = report.store.identity.decode(errors="replace").replace("\0", " / ")
        what = f"it is the store of {owner}"
        report.corruptions.append(Corruption(STORE, path / "store" / DATA_FILE, 0, what, "the file is misplaced"))
    with stage("checking the snapshots"):
        _check_snapshots(report)
    if (path / HISTORY_NAME).is_dir():
        with stage("checking the history"):
            _check_history(report)
    _check_log_matches_store(report)
    return report


def _check_identity(report: CheckReport) -> None:
    path = report.path / IDENTITY_FILE
    try:
        report.identity = read_identity(path)
    except FileNotFoundError:
        means = "the node and cluster are unknown"
        report.corruptions.append(Corruption(IDENTITY, path, 0, "the file is missing", means))
    except (OSError, StorageError) as error:
        report.corruptions.append(Corruption(IDENTITY, path, 0, str(error), "the node and cluster are unknown"))


def _check_store_file(report: CheckReport, path: Path, part: str) -> StoreReport | None:
    """Check a store or snapshot file. Return None if it is missing or unreadable."""
    if not path.exists():
        return None
    means = {
        STORE: "the store is corrupt; it can be rebuilt from the log or from another member",
        COPY: "the snapshot is unusable; a new one will be created or fetched",
    }[part]
    try:
        found = check_store(path, content_limit_bytes=NO_LIMIT)
    except MemoryError as error:        # says nothing about the file
        raise StorageError(f"out of memory while checking {path}: raise the memory limit") from error
    except (OSError, StorageError) as error:
        report.corruptions.append(Corruption(part, path, 0, str(error), means))
        return None
    report.corruptions += [Corruption(part, path, offset, what, means) for offset, what in found.corruptions]
    return found


def _check_snapshots(report: CheckReport) -> None:
    path = report.path
    served = sorted((path / "snapshots").glob("*.image"))
    for file, state in [*((image, "to be served") for image in served), (path / "store.ready" / DATA_FILE, "ready")]:
        found = _check_store_file(report, file, COPY)
        if found is not None:
            index = found.meta.applied_index if found.meta else 0
            report.snapshots.append(SnapshotFile(file, found.nbytes, index, state))
    part = path / "store.part" / DATA_FILE
    if part.exists():
        report.snapshots.append(SnapshotFile(part, part.stat().st_size, 0, "on its way here"))


def _check_history(report: CheckReport) -> None:
    """Check the segments that were complete at the last checkpoint. A crash may have torn the later ones."""
    directory, revision = report.path / HISTORY_NAME, report.store.meta.revision if report.store.meta else 0
    for after, last in pairwise(each for each in list_segments(directory) if each <= revision):
        file = directory / segment_name(after)
        try:
            decode_segment(file.read_bytes(), after, last)
        except (OSError, ValueError) as error:
            means = f"the history up to revision {last} is unusable; the node copies it from any member that has it"
            report.corruptions.append(Corruption(COPY, file, 0, str(error), means))


def _check_log_matches_store(report: CheckReport) -> None:
    """Check that the log and the store are consistent with each other, if both are intact."""
    if report.corrupt_parts & {LOG, STORE}:
        return
    log, path = report.log, report.path
    applied = report.store.meta.applied_index if report.store.meta else 0
    ready = [file for file in report.snapshots if file.state == "ready" and file.applied_index > applied]
    if applied > log.last_index and not ready:
        what = f"the log ends at entry {log.last_index}, but the store has applied entries up to {applied}"
        report.corruptions.append(Corruption(LOG, path / "wal", 0, what, "the end of the log is lost"))
    elif applied < log.base_index and not report.awaits_snapshot and not ready:
        what = f"the store has applied entries up to {applied}, but the log starts at {log.base_index + 1}"
        means = "the store is lost or outdated"
        report.corruptions.append(Corruption(STORE, path / "store" / DATA_FILE, 0, what, means))
