"""Creates the data directory of a new cluster's node from a backup, a stopped node, a PostgreSQL schema or etcd.

All nodes of the new cluster are restored from the same source with the same options, so they start with identical
state. The new cluster has the old cluster's keys, but is separate from it:

* It has a different name unless the operator keeps the old one, so that old nodes cannot connect. It has new disk IDs,
  and the members listed in the configuration. Nodes that were restored differently refuse each other.
* Its log indexes and revisions start far above any that the old cluster can have issued. So a client never sees
  different data under a revision that it knows, and a session from the lost part of the old log is never mistaken for a
  new one. Sessions and idempotency keys in the backup are restored, so a write that it contains is not applied twice.

An etcd snapshot keeps its revision by default, because its clients continue where they stopped (`etcd_source`).

With a log archive (`storage.archive`), the regular state machine replays committed entries on top of the backup, up to
an index, a revision or a time. For a stopped node, it replays that node's whole log (`surviving_node`).

The directory is built under a temporary name and renamed once it is durable, so an interrupted restore leaves nothing
that a node would start from.
"""

from __future__ import annotations

import os
import queue
import shutil
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import lmdb
from xxhash import xxh3_64_intdigest

from fastkv._core.codes import LEASE_OWNER_MIN_VERSION, Kind
from fastkv.config import NodeConfig
from fastkv.errors import BadArchive, DirectoryInUse, NoDataDirectory, NoSpace, RestoreRefused, StorageError
from fastkv.file_kinds import BBOLT, identify_file
from fastkv.kv.state_machine import StateMachine
from fastkv.kv.store import StoreFull, StoreMeta
from fastkv.node.cluster_time import LAG_MARGIN_MS
from fastkv.node.members import initial_membership
from fastkv.node.versions import check_version_supported
from fastkv.offline.bootstrap_check import check_not_nested
from fastkv.offline.check import locked
from fastkv.offline.etcd_snapshot import open_snapshot
from fastkv.offline.etcd_source import EtcdSource
from fastkv.offline.postgres_source import PostgresSource, open_source
from fastkv.offline.surviving_node import SurvivingNode
from fastkv.raft import Membership
from fastkv.raft_log_types import Segment
from fastkv.storage.archive_read import ArchivedLog, find_runs
from fastkv.storage.backup_file import Backup, Progress, copy_state, no_progress, read_backup, verify_state
from fastkv.storage.directory import DataDirectory
from fastkv.storage.fsync import sync_directory, sync_file
from fastkv.storage.lmdb.errors import can_grow, is_io_error, is_no_space
from fastkv.storage.lmdb.format import DATA_FILE, count_user_keys, encode_identity
from fastkv.storage.lmdb.snapshot import READERS, read_key_counts, read_meta, reserve_lock_file, set_meta
from fastkv.storage.lmdb.store import LmdbStore
from fastkv.storage.restore_origin import RestoreOrigin, member_disks, write_origin
from fastkv.storage.time_lag import write_lag
from fastkv.storage.wal.wal import Wal

BUMP = 1_000_000_000
"""Added to the index and the revision: more writes than any cluster makes between its last backup and its loss."""


@dataclass(frozen=True, slots=True)
class RestoreTarget:
    """The point to restore to. Set at most one field; the default is the latest available state."""

    index: int | None = None
    revision: int | None = None
    time: float | None = None
    """Unix time, by the clock of the node that wrote the archive."""

    def __str__(self) -> str:
        if self.index is not None:
            return f"entry {self.index}"
        if self.revision is not None:
            return f"revision {self.revision}"
        return "the target time" if self.time is not None else "the end"


@dataclass(frozen=True, slots=True)
class Schema:
    """A node's schema in the PostgreSQL database of the configuration."""

    name: str

    def __str__(self) -> str:
        return f"schema {self.name}"


Source = Backup | SurvivingNode | PostgresSource | EtcdSource


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """What to restore, and how."""

    file: Path | Schema
    """A backup, an etcd snapshot, the data directory of a stopped node, or a node's schema."""
    config: NodeConfig
    archive: Path | None = None
    target: RestoreTarget = RestoreTarget()
    bump: int | None = None
    """The default is BUMP, except that an etcd snapshot keeps its revision."""
    keep_name: bool = False
    from_cluster: str = ""


def restore(
    plan: RestorePlan,
    progress: Progress = no_progress,
    confirm: Callable[[SurvivingNode], object] = lambda survivor: None,
) -> dict[str, Any]:
    """Create the node's data directory, and describe it as JSON-compatible values.

    If the source is a stopped node, `confirm` is called with it first, and may raise an exception to cancel.

    Raises BadBackup or BadArchive for an invalid source, RestoreRefused for an unsafe or inconsistent plan,
    NewerVersion if the node cannot use the source's protocol version, DirectoryInUse or NoSpace. In these cases nothing
    is changed or left behind. Raises OSError if a disk fails.
    """
    if isinstance(plan.file, Schema):
        with open_source(plan.config, plan.file.name) as source:
            return _restore(plan, source, progress)
    if not plan.file.is_dir() and identify_file(plan.file) is BBOLT:
        if plan.archive is not None or plan.keep_name or plan.from_cluster:
            raise RestoreRefused(
                f"{plan.file} is an etcd snapshot: --archive, --keep-name and --from-cluster do not apply to it"
            )
        with open_snapshot(plan.file, progress) as snapshot:
            described = snapshot.describe()
            done = _restore(plan, EtcdSource(snapshot, plan.config), progress)
        return done | {name: described[name] for name in ("compaction_revision", "leases", "warnings")}
    if not plan.file.is_dir():
        return _restore(plan, read_backup(plan.file), progress)
    if plan.file.resolve() == plan.config.data_dir.resolve():
        raise RestoreRefused(f"cannot restore {plan.file} in place: give the new cluster another data directory")
    with locked(plan.file):
        survivor = SurvivingNode(plan.file)
        _validate(plan, survivor, plan.config.data_dir)
        confirm(survivor)
        return _restore(plan, survivor, progress)


def _restore(plan: RestorePlan, source: Source, progress: Progress) -> dict[str, Any]:
    target = plan.config.data_dir
    _validate(plan, source, target)
    unfinished = target.with_name(f".{target.name}.restoring")
    try:
        target.parent.mkdir(parents=True, exist_ok=True)
        _remove_leftover(unfinished)
        directory = DataDirectory.open(unfinished, cluster=plan.config.cluster.name, node_id=plan.config.node_id)
        try:
            with directory:     # stays locked until it has its final name
                return _build_directory(plan, source, directory, target, progress)
        except lmdb.Error as error:
            if is_io_error(error) and not can_grow(directory.store_path / DATA_FILE):
                raise StoreFull(f"no space left for the store: {error}") from error     # a short write
            raise
        finally:
            shutil.rmtree(unfinished, ignore_errors=True)
    except (OSError, lmdb.Error, StoreFull) as error:
        if is_no_space(error) or isinstance(error, StoreFull):
            raise NoSpace(f"no space left to restore in {target.parent}; nothing was kept") from error
        if isinstance(error, lmdb.Error):
            raise StorageError(f"cannot write the restored store: {error}") from error
        raise


def _validate(plan: RestorePlan, source: Source, target: Path) -> None:
    old, new = source.cluster, plan.config.cluster.name
    what = "is a backup" if isinstance(source, Backup) else "has the data"
    if isinstance(source, SurvivingNode) and plan.archive is not None:
        raise RestoreRefused(f"{plan.file} has its own log: an archive can only be applied to a backup")
    if isinstance(source, PostgresSource) and plan.archive is not None:
        raise RestoreRefused(f"an archive continues a backup, and cannot be applied to {plan.file}")
    if plan.from_cluster and old != plan.from_cluster:
        raise RestoreRefused(f"{plan.file} {what} of cluster {old!r}, not of {plan.from_cluster!r}")
    if plan.keep_name and old != new:
        raise RestoreRefused(f"{plan.file} {what} of cluster {old!r}, but the configuration names {new!r}")
    if not plan.keep_name and old == new:
        raise RestoreRefused(
            f"{plan.file} {what} of cluster {old!r}, and the configuration gives the new cluster the same name: "
            "old nodes could connect to it. Set another cluster.name, or pass --keep-name if no old node is left"
        )
    _check_empty(target)
    check_not_nested(target)
    if plan.target != RestoreTarget() and plan.archive is None:
        raise RestoreRefused(f"restoring to {plan.target} requires the log archive: pass --archive")


def _check_empty(target: Path) -> None:
    if not target.exists():
        return
    if not target.is_dir() or any(target.iterdir()):
        _check_not_in_use(target, f"a node is running on {target}")
        raise RestoreRefused(f"{target} is not empty: restore into a new directory")


def _build_directory(
    plan: RestorePlan, source: Source, directory: DataDirectory, target: Path, progress: Progress
) -> dict[str, Any]:
    config, store = plan.config, directory.store_path
    cluster, node_id = config.cluster.name, config.node_id
    if isinstance(source, Backup):
        assert isinstance(plan.file, Path)
        _copy_store(plan.file, source, store, progress)
    else:
        source.copy_store(store)
    meta, _ = read_meta(store / DATA_FILE)
    _restored_membership(plan, meta)        # reject a newer protocol version before the replay loads its records
    set_meta(store, meta, encode_identity(cluster, node_id))
    if isinstance(source, SurvivingNode):
        meta = _Replay(plan, store).run(source, meta.applied_index + 1, source.last_index, None, progress)
    elif isinstance(source, Backup) and plan.archive is not None:
        meta = _replay(plan, source, meta, store, progress)
    from_postgres = isinstance(source, PostgresSource)
    disks = member_disks(meta) | ({source.disk} if isinstance(source, PostgresSource) else set())
    write_origin(directory.path, RestoreOrigin(meta.applied_index, meta.applied_term, sorted(disks), from_postgres))
    members = _restored_membership(plan, meta)
    index, revision = meta.applied_index, meta.revision
    bump = BUMP if plan.bump is None else plan.bump
    revision_bump = 0 if plan.bump is None and isinstance(source, EtcdSource) else bump
    meta = replace(meta, applied_index=index + bump, revision=revision + revision_bump, membership=members.encode())
    set_meta(store, meta, encode_identity(cluster, node_id))
    keys = count_user_keys(meta, read_key_counts(store / DATA_FILE))
    reserve_lock_file(store, READERS)
    sync_directory(store)
    Wal(
        directory.wal_path, cluster=cluster, node_id=node_id, segment_bytes=config.storage.segment_bytes,
        keep_above=meta.applied_index, restart_at=(meta.applied_index, meta.applied_term),
    ).close()  # fmt: skip
    if source.time_lag_ms > LAG_MARGIN_MS:      # a node without a lag file assumes this margin
        write_lag(directory.path, source.time_lag_ms)
    directory.record_restore(_fingerprint(cluster, meta))
    _check_empty(target)
    directory.path.rename(target)
    sync_directory(target.parent)
    return {
        "directory": str(target),
        "cluster": cluster,
        "node": node_id,
        "disk": f"{directory.disk:016x}",
        "restored": directory.restored,
        "members": [member.node_id for member in members.members],
        "from": {"file": str(plan.file), "cluster": source.cluster, "index": source.index, "revision": source.revision},
        "index": index,
        "revision": revision,
        "first_index": meta.applied_index + 1,
        "first_revision": meta.revision + 1,
        "keys": keys,
        "state_hash": f"{meta.state_hash:016x}",
    }


def _remove_leftover(unfinished: Path) -> None:
    """Remove the directory that a killed restore left. Raises RestoreRefused if that restore is still running."""
    if unfinished.exists():
        _check_not_in_use(unfinished, "another restore is in progress")
        shutil.rmtree(unfinished)


def _check_not_in_use(directory: Path, what: str) -> None:
    """Raise RestoreRefused if a process has locked the data directory."""
    try:
        with locked(directory):
            pass
    except DirectoryInUse as error:
        raise RestoreRefused(f"{what}: {error}") from None
    except NoDataDirectory:
        pass


def _restored_membership(plan: RestorePlan, meta: StoreMeta) -> Membership:
    """Return a membership in which all configured nodes are voters. Their disk IDs are learned when they connect.

    The old cluster's disk IDs are marked as removed, so its nodes are rejected even if the cluster keeps its name.
    Raises NewerVersion if the node does not support the protocol version that the state requires.
    """
    cluster, previous = plan.config.cluster, Membership.decode(meta.membership)
    members = replace(initial_membership(cluster), removed=previous.without(previous.members).removed)
    # Older releases cannot read the records of these versions. Below them, all releases must restore alike.
    if previous.version >= LEASE_OWNER_MIN_VERSION:
        members = replace(members, version=previous.version)
    check_version_supported(members, cluster.protocol_version, str(plan.file))
    return members


def _fingerprint(cluster: str, meta: StoreMeta) -> str:
    """Return a hash that is equal on identically restored nodes. Nodes refuse a peer with a different one."""
    ids = Membership.decode(meta.membership).voters
    fields = (cluster, ids, meta.applied_index, meta.applied_term, meta.revision, meta.state_hash)
    return f"{xxh3_64_intdigest(repr(fields).encode()):016x}"


def _copy_store(file: Path, backup: Backup, store: Path, progress: Progress) -> None:
    data = store / DATA_FILE
    copy = os.open(data, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644)
    try:
        copy_state(file, copy, backup, progress)
        sync_file(copy)
    finally:
        os.close(copy)
    verify_state(data, backup)


# -- point-in-time recovery --------------------------------------------------------------------------------------------


def _replay(plan: RestorePlan, backup: Backup, meta: StoreMeta, store: Path, progress: Progress) -> StoreMeta:
    """Apply the archived entries after the backup, up to the target, and return the resulting meta record."""
    assert plan.archive is not None
    archive = _choose_archive(plan.archive, backup, plan.target)
    last = _last_index(archive, backup, plan.target)
    if last == backup.index and plan.target.revision in (None, backup.revision):
        return meta
    return _Replay(plan, store).run(archive, backup.index + 1, last, plan.target.revision, progress)


def _choose_archive(directory: Path, backup: Backup, target: RestoreTarget) -> ArchivedLog:
    """Return the run that continues the backup the furthest. Raises BadArchive if there is none."""
    runs = find_runs(directory)
    if not runs:
        raise BadArchive(f"{directory} is not a log archive")
    found: list[ArchivedLog] = []
    problems: list[str] = []
    for run in runs:
        try:
            archive = ArchivedLog(run, backup.index)
        except BadArchive as error:
            problems.append(str(error))
            continue
        if archive.cluster != backup.cluster:
            problems.append(f"{run} is from cluster {archive.cluster!r}, but the backup is from {backup.cluster!r}")
        elif not archive.first - 1 <= backup.index <= archive.last:
            problems.append(
                f"{run} has entries {archive.first} to {archive.last}, but the backup ends at {backup.index}"
            )
        else:
            found.append(archive)
    if not found:
        raise BadArchive("no archive continues from the end of the backup: " + "; ".join(problems))
    if target.time is not None:
        dated = [archive for archive in found if archive.index_at(target.time) >= backup.index]
        return max(dated or found, key=lambda archive: archive.index_at(target.time or 0.0))
    return max(found, key=lambda archive: archive.last)


def _last_index(archive: ArchivedLog, backup: Backup, target: RestoreTarget) -> int:
    """Return the last entry to apply.

    Raises RestoreRefused if the target is before the backup, and BadArchive if it is after the end of the archive.
    """
    last = archive.last
    if target.index is not None:
        last = target.index
    elif target.time is not None:
        last = min(last, archive.index_at(target.time))
    elif target.revision is not None and target.revision < backup.revision:
        raise RestoreRefused(f"the backup is already at revision {backup.revision}; use an older backup")
    if last < backup.index:
        raise RestoreRefused(f"{target} is before the end of the backup (entry {backup.index}); use an older backup")
    if last > archive.last:
        raise BadArchive(f"the archive in {archive.path} ends with entry {archive.last}, before {target}")
    return last


class _Replay:
    """Runs the state machine on a private store, without an event loop. Callbacks from threads wait in a queue."""

    def __init__(self, plan: RestorePlan, path: Path) -> None:
        config = plan.config
        self._posted: queue.SimpleQueue[tuple[Callable[..., object], tuple[object, ...]]] = queue.SimpleQueue()
        self._store = LmdbStore(
            path,
            cluster=config.cluster.name,
            node_id=config.node_id,
            map_bytes=config.storage.lmdb_map_bytes,
            post_to_loop=lambda callback, *arguments: self._posted.put((callback, arguments)),
            verify_bytes=0,
        )
        self._machine = StateMachine(
            self._store,
            memtable_bytes=config.storage.memtable_bytes,
            checkpoint_log_bytes=config.storage.checkpoint_wal_bytes,
            checkpoint_age_ticks=1 << 62,
            retry_ticks=1 << 62,
            max_views=1,
            view_ttl_ticks=1,
            first_view_id=1,
        )

    def run(
        self, log: ArchivedLog | SurvivingNode, first: int, last: int, revision: int | None, progress: Progress
    ) -> StoreMeta:
        """Apply the entries, stopping at `revision` if it is given. Raises BadArchive if they end before it."""
        machine = self._machine
        try:
            for segment in log.entries(first, last):
                if revision is None:
                    self._apply(segment)
                else:
                    self._apply_until(segment, revision)
                self._maybe_checkpoint()
                progress(machine.applied_index - first + 1, last - first + 1)
                if machine.revision == revision:
                    break
            if revision is not None and machine.revision != revision:
                raise BadArchive(f"the archive in {log.path} ends with revision {machine.revision}")
            while machine.durable_applied_index < machine.applied_index:
                machine.checkpoint_soon(_raise)
                self._maybe_checkpoint()
                self._run_next_callback()
            return self._store.meta
        finally:
            machine.close()
            self._store.close()

    def _apply(self, segment: Segment) -> None:
        at = segment.first_index
        while at <= segment.last_index:
            at = self._machine.apply(segment, at, segment.last_index, None) + 1

    def _apply_until(self, segment: Segment, revision: int) -> None:
        """Apply entries up to a revision. Raises RestoreRefused if it is in the middle of an entry."""
        machine, at = self._machine, segment.first_index
        # Only an entry of Redis commands can add more than one to the revision.
        has_effects = any(entry.kind == Kind.ENTRY_EFFECTS for entry in segment.batch.entries())
        while at <= segment.last_index and (before := machine.revision) != revision:
            count = 1 if has_effects else revision - before
            at = machine.apply(segment, at, min(segment.last_index, at + count - 1), None) + 1
            if machine.revision > revision:
                raise RestoreRefused(
                    f"revision {revision} is one of several that Redis commands committed together in entry {at - 1}: "
                    f"pass --to-revision {before} or {machine.revision}"
                )

    def _maybe_checkpoint(self) -> None:
        if self._machine.checkpoint_due:
            self._machine.start_checkpoint()
        while self._machine.over_limit:
            self._run_next_callback()

    def _run_next_callback(self) -> None:
        callback, arguments = self._posted.get()
        callback(*arguments)
        error = self._machine.checkpoint_error
        if error is not None:
            raise error


def _raise(error: BaseException | None) -> None:
    if error is not None:
        raise error
