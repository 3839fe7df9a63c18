"""Creates the data directory of a new cluster's node from a backup, a stopped node, a PostgreSQL schema or etcd.

All nodes of the new cluster are restored from the same source with the same options, so they start with identical
state. The new cluster has the old cluster's keys, but is separate from it:

* It has a different name unless the operator keeps the old one, so that old nodes cannot connect. It has new disk IDs,
  and the members listed in the configuration. Nodes that were restored differently refuse each other.
* Its log indexes and revisions start far above the old cluster's (`model/revision_jumps.py`). So a client never
  sees different data under a revision that it knows, and no fencing token is issued twice. Sessions and idempotency
  keys in the backup are restored, so a write that it contains is not applied twice.

With a log archive (`storage.backup.archive`), the regular state machine replays committed entries on top of the backup,
up to an index, a revision or a time. For a stopped node, it replays that node's whole log (`surviving_node`).

The directory is built under a temporary name and renamed once it is durable, so an interrupted restore leaves nothing
that a node would start from.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from operator import attrgetter, methodcaller
from pathlib import Path
from typing import Any

import lmdb
from xxhash import xxh3_64_intdigest

from fastkv._core.state import auth_state
from fastkv.config import NodeConfig
from fastkv.errors import BadArchive, DirectoryInUse, NoDataDirectory, NoSpace, RestoreRefused, StorageError
from fastkv.kv.auth import AuthDocument
from fastkv.kv.store import StoreFull, StoreMeta
from fastkv.model.capabilities import capabilities_of
from fastkv.model.raft_log_types import Segment
from fastkv.model.revision_jumps import restored_revision
from fastkv.model.shard_map import ShardStage
from fastkv.model.sites import timeline_of
from fastkv.node.clocks.cluster_time import LAG_MARGIN_MS
from fastkv.node.cluster.members import initial_membership
from fastkv.node.cluster.versions import check_version_supported
from fastkv.offline.bootstrap_check import check_not_nested
from fastkv.offline.check import locked
from fastkv.offline.etcd_snapshot import open_snapshot
from fastkv.offline.etcd_source import EtcdSource
from fastkv.offline.pipe import Pipe
from fastkv.offline.postgres_source import PostgresSource, open_source
from fastkv.offline.repeated_restore import check_unused, confirm_repetition, restored_backup
from fastkv.offline.replay import Replay
from fastkv.offline.shard_restore import mark_restored
from fastkv.offline.surviving_node import SurvivingNode
from fastkv.raft import Membership
from fastkv.storage.backup.archive_read import ArchivedLog, find_runs, may_extend
from fastkv.storage.backup.backup_file import copy_state, verify_backup, verify_state
from fastkv.storage.backup.backup_format import Backup, Stage, read_backup, silent_stage
from fastkv.storage.backup.lineage import Lineage
from fastkv.storage.backup.restore_origin import RestoreOrigin, member_disks, write_origin
from fastkv.storage.directory import SECURED_FILE, DataDirectory
from fastkv.storage.file_permissions import chown_for_node, create_for_node
from fastkv.storage.identity import IDENTITY_FILE
from fastkv.storage.lmdb.errors import can_grow, is_io_error, is_no_space
from fastkv.storage.lmdb.format import DATA_FILE, count_user_keys, encode_identity
from fastkv.storage.lmdb.snapshot import (
    READERS,
    edit_system_records,
    read_key_counts,
    read_meta,
    reserve_lock_file,
    set_meta,
)
from fastkv.storage.time_lag import write_lag
from fastkv.storage.wal.wal import Wal
from fastkv.support.file_kinds import BBOLT, identify_file
from fastkv.support.fsync import sync_directory, sync_file, write_durably

INDEX_BUMP = 1_000_000_000
"""Added to the log index, which names a session below protocol version 3, and a lease below version 11."""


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

    file: Path | Pipe | Schema
    """A backup, an etcd snapshot, the data directory of a stopped node, or a node's schema."""
    config: NodeConfig
    archive: Path | None = None
    target: RestoreTarget = RestoreTarget()
    bump: int | None = None
    """The exact number of revisions to skip, instead of the usual ones."""
    keep_name: bool = False
    from_cluster: str = ""
    standby: bool = False
    """Whether the new cluster continues the log of a shard that is splitting. It keeps the revision."""


def restore(
    plan: RestorePlan,
    stage: Stage = silent_stage,
    confirm: Callable[[SurvivingNode], object] = lambda survivor: None,
) -> dict[str, Any]:
    """Create the node's data directory, and describe it as JSON-compatible values.

    If the source is a stopped node, `confirm` is called with it first, and may raise an exception to cancel.

    Raises BadBackup or BadArchive for an invalid source, RestoreRefused for an unsafe or inconsistent plan,
    NewerVersion if the node cannot use the source's protocol version, DirectoryInUse or NoSpace. In these cases nothing
    is changed or left behind. Raises OSError if a disk fails.
    """
    if isinstance(plan.file, Pipe):
        return _restore_pipe(plan, plan.file, stage)
    with _open_source(plan, plan.file, stage) as source:
        _check_source(plan, source)
        _check_target(plan)
        if isinstance(source, SurvivingNode):
            confirm(source)
        with _new_directory(plan.config) as directory:
            _create_store(plan, source, directory.store_path, stage)
            return _finish_directory(plan, source, directory, stage)


def _restore_pipe(plan: RestorePlan, pipe: Pipe, stage: Stage) -> dict[str, Any]:
    """Receive the file into the new directory, where a backup becomes the store without another copy."""
    _check_target(plan)
    with _new_directory(plan.config) as directory:
        received, store = directory.path / "received", directory.store_path
        received.touch()
        with pipe.saved_to(received, stage), _open_source(plan, received, stage) as source:
            _check_source(plan, source)
            if isinstance(source, Backup):
                verify_backup(received, stage)
                with received.open("r+b") as file:
                    file.truncate(source.image_bytes)
                    sync_file(file.fileno())
                received.rename(store / DATA_FILE)
            else:
                received.unlink()       # the snapshot is open
                _create_store(plan, source, store, stage)
            return _finish_directory(plan, source, directory, stage)


@contextmanager
def _open_source(plan: RestorePlan, file: Path | Schema, stage: Stage) -> Iterator[Source]:
    if isinstance(file, Schema):
        with open_source(plan.config, file.name, stage) as source:
            yield source
    elif file.is_dir():
        if file.resolve() == plan.config.data_dir.resolve():
            raise RestoreRefused(f"cannot restore {file} in place: give the new cluster another data directory")
        if not (file / IDENTITY_FILE).exists() and any(file.glob("*.fkvbackup")):
            raise RestoreRefused(
                f"{file} is a directory of backups: pass one of them, or restore all shards with `fastkv shard restore`"
            )
        with locked(file):
            yield SurvivingNode(file, stage)
    elif identify_file(file) is BBOLT:
        if plan.archive is not None or plan.keep_name or plan.from_cluster:
            raise RestoreRefused(
                f"{file} is an etcd snapshot: --archive, --keep-name and --from-cluster do not apply to it"
            )
        with open_snapshot(file, stage) as snapshot:
            yield EtcdSource(snapshot, plan.config)
    else:
        yield read_backup(file)


@contextmanager
def _new_directory(config: NodeConfig) -> Iterator[DataDirectory]:
    """Yield a locked data directory with a temporary name, and remove it unless the block renames it."""
    target = config.data_dir
    unfinished = target.with_name(f".{target.name}.restoring")
    try:
        create_for_node(target.parent)
        _remove_leftover(unfinished)
        directory = DataDirectory.open(unfinished, cluster=config.cluster.name, node_id=config.node_id)
        try:
            with directory:     # stays locked until it has its final name
                yield directory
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


def _check_source(plan: RestorePlan, source: Source) -> None:
    old, new = source.cluster, plan.config.cluster.name
    what = "is a backup" if isinstance(source, Backup) else "has the data"
    if isinstance(source, SurvivingNode) and plan.archive is not None:
        raise RestoreRefused(f"{plan.file} has its own log: an archive can only be applied to a backup")
    if isinstance(source, PostgresSource) and plan.archive is not None:
        raise RestoreRefused(f"an archive continues a backup, and cannot be applied to {plan.file}")
    if plan.standby and not isinstance(source, Backup):
        raise RestoreRefused(f"--standby needs a backup, which {plan.file} is not: run `fastkv snapshot save`")
    if plan.from_cluster and old != plan.from_cluster:
        raise RestoreRefused(f"{plan.file} {what} of cluster {old!r}, not of {plan.from_cluster!r}")
    if plan.keep_name and old != new:
        raise RestoreRefused(f"{plan.file} {what} of cluster {old!r}, but the configuration names {new!r}")
    if not plan.keep_name and old == new:
        raise RestoreRefused(
            f"{plan.file} {what} of cluster {old!r}, and the configuration gives the new cluster the same name: "
            "old nodes could connect to it. Set another cluster.name, or pass --keep-name if no old node is left"
        )


def _check_target(plan: RestorePlan) -> None:
    if restored_backup(plan.config) is None:
        _check_empty(plan.config.data_dir)
    else:
        _check_not_in_use(plan.config.data_dir, f"a node is running on {plan.config.data_dir}")
        if not plan.standby:        # a standby is meant to continue from the backup
            check_unused(plan.config)
    check_not_nested(plan.config.data_dir)
    if plan.target != RestoreTarget() and plan.archive is None:
        raise RestoreRefused(f"restoring to {plan.target} requires the log archive: pass --archive")


def _check_empty(target: Path) -> None:
    if not target.exists():
        return
    if target.is_mount():
        raise RestoreRefused(f"{target} is a mount point: to restore, mount the volume at {target.parent}")
    if not target.is_dir() or any(target.iterdir()):
        _check_not_in_use(target, f"a node is running on {target}")
        raise RestoreRefused(f"{target} is not empty: restore into a new directory")


def _create_store(plan: RestorePlan, source: Source, store: Path, stage: Stage) -> None:
    if isinstance(source, Backup):
        assert isinstance(plan.file, Path)
        _copy_backup(plan.file, source, store, stage)
    else:
        with stage("writing the store") as progress:
            source.copy_store(store, progress)


def _finish_directory(plan: RestorePlan, source: Source, directory: DataDirectory, stage: Stage) -> dict[str, Any]:
    """Replay any log into the directory's store, make it the new cluster's, and give the directory its final name."""
    config, store, target = plan.config, directory.store_path, plan.config.data_dir
    cluster, node_id = config.cluster.name, config.node_id
    details = source.describe() if isinstance(source, EtcdSource) else {}
    meta, _ = read_meta(store / DATA_FILE)
    _restored_membership(plan, meta)        # reject a newer protocol version before the replay loads its records
    set_meta(store, meta, encode_identity(cluster, node_id))
    if isinstance(source, SurvivingNode):
        meta = _replay(plan, store, source.entries(meta.applied_index + 1, source.last_index), source.last_index, stage)
    elif isinstance(source, Backup) and plan.archive is not None:
        meta = _replay_archive(plan, source, meta, store, stage)
    _keep_authentication(plan, directory)
    members = _restored_membership(plan, meta)
    index, revision = meta.applied_index, meta.revision
    new_revision = _new_revision(plan, meta)
    write_origin(directory.path, _describe_origin(source, meta, new_revision - members.revision_clock))
    if (shard := mark_restored(store, cluster, index if plan.standby else 0)) is not None:
        details["shard"] = {"name": shard.own.name, "slots": shard.own.slots_text, "standby": plan.standby}
        details["shard"]["splitting"] = shard.stage is ShardStage.SPLITTING
    new_index = index + (plan.bump or INDEX_BUMP)
    meta = replace(meta, applied_index=new_index, revision=new_revision, membership=members.encode())
    set_meta(store, meta, encode_identity(cluster, node_id))
    keys = count_user_keys(meta, read_key_counts(store / DATA_FILE))
    reserve_lock_file(store, READERS)
    sync_directory(store)
    Wal(
        directory.wal_path, cluster=cluster, node_id=node_id, segment_bytes=config.storage.segment_bytes,
        keep_above=meta.applied_index, restart_at=(meta.applied_index, meta.applied_term),
    ).close()  # fmt: skip
    if not 0 <= source.time_lag_ms <= LAG_MARGIN_MS:      # a node without a lag file assumes this margin
        write_lag(directory.path, source.time_lag_ms)
    directory.record_restore(_fingerprint(cluster, meta))
    if is_repeated := restored_backup(config) is not None:
        disk = confirm_repetition(target, directory, may_have_run=plan.standby)
    else:
        disk = directory.disk
        _check_empty(target)
        chown_for_node(directory.path, target)
        directory.path.rename(target)
    sync_directory(target.parent)
    return {
        "directory": str(target),
        "cluster": cluster,
        "node": node_id,
        "disk": f"{disk:016x}",
        "repeated": is_repeated,
        "restored": directory.restored,
        "members": [member.node_id for member in members.members],
        "from": {"file": str(plan.file), "cluster": source.cluster, "index": source.index, "revision": source.revision},
        "index": index,
        "revision": revision,
        "first_index": meta.applied_index + 1,
        "first_revision": meta.revision + 1,
        "keys": keys,
        "state_hash": f"{meta.state_hash:016x}",
        **details,
    }


def _keep_authentication(plan: RestorePlan, directory: DataDirectory) -> None:
    """Record `auth.enabled`. Raises RestoreRefused if it is unset, and the source may have required it (ADR 161)."""
    if plan.config.auth.enabled:
        write_durably(directory.path / SECURED_FILE, b"")
    elif plan.config.auth.enabled is None:
        with edit_system_records(directory.store_path) as records:
            access = AuthDocument.decode(records.get(auth_state.KEY, b"")[8:])
        # Protocol version 12 writes both fields together, so a document with explicit channels tells the setting.
        if access.users and not (access.is_required or access.is_secured or access.has_explicit_channels):
            raise RestoreRefused(
                f"{plan.file} has users from before protocol version 12, and does not record whether it required "
                "authentication: set auth.enabled in the configuration to true, or to false to serve anonymous clients"
            )


def _new_revision(plan: RestorePlan, meta: StoreMeta) -> int:
    if plan.standby:
        return meta.revision
    if plan.bump is not None:
        return meta.revision + plan.bump
    previous = Membership.decode(meta.membership)
    untimed_sites = 0 if capabilities_of(previous.version).timed_promotions else len(previous.sites)
    return restored_revision(meta.revision, previous.revision_clock, meta.applied_term, untimed_sites)


def _describe_origin(source: Source, meta: StoreMeta, new_revision: int) -> RestoreOrigin:
    disks = member_disks(meta) | ({source.disk} if isinstance(source, PostgresSource) else set())
    return RestoreOrigin(
        index=meta.applied_index,
        term=meta.applied_term,
        disks=sorted(disks),
        from_postgres=isinstance(source, PostgresSource),
        backup=source.identity if isinstance(source, Backup) else "",
        revision=new_revision,
    )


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
    """Return the configured nodes as a membership. Their disk IDs are learned when they connect.

    The old cluster's disk IDs are marked as removed, so its nodes are rejected even if the cluster keeps its name.
    Raises NewerVersion if the node does not support the protocol version that the state requires.
    """
    cluster, previous = plan.config.cluster, Membership.decode(meta.membership)
    members = replace(
        initial_membership(cluster),
        removed=previous.without(previous.members).removed,
        revision_clock=previous.revision_clock,
        awaits_revision_clock=plan.bump is None and not plan.standby,
    )
    version = max(members.version, previous.version)
    members = replace(members, version=version, limits=previous.limits if plan.standby else ())
    check_version_supported(members, cluster.protocol_version, str(plan.file))
    return members


def _fingerprint(cluster: str, meta: StoreMeta) -> str:
    """Return a hash that is equal on identically restored nodes. Nodes refuse a peer with a different one."""
    ids = Membership.decode(meta.membership).voters
    fields = (cluster, ids, meta.applied_index, meta.applied_term, meta.revision, meta.state_hash)
    return f"{xxh3_64_intdigest(repr(fields).encode()):016x}"


def _copy_backup(file: Path, backup: Backup, store: Path, stage: Stage) -> None:
    data = store / DATA_FILE
    copy = os.open(data, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        with stage("copying the backup") as progress:
            copy_state(file, copy, backup, progress)
            sync_file(copy)
    finally:
        os.close(copy)
    with stage("verifying the records"):
        verify_state(data, backup)


# -- point-in-time recovery --------------------------------------------------------------------------------------------


def _replay_archive(plan: RestorePlan, backup: Backup, meta: StoreMeta, store: Path, stage: Stage) -> StoreMeta:
    """Apply the archived entries after the backup, up to the target, and return the resulting meta record."""
    assert plan.archive is not None
    with stage("reading the archive"):
        archive = _choose_archive(plan.archive, backup, meta, plan.target)
    last, revision = _last_index(archive, backup, plan.target), plan.target.revision
    if last > backup.index and revision != backup.revision:
        meta = _replay(plan, store, archive.entries(backup.index + 1, last), last, stage)
    if revision not in (None, meta.revision):
        raise BadArchive(f"the archive in {archive.path} ends with revision {meta.revision}")
    return meta


def _replay(plan: RestorePlan, store: Path, segments: Iterator[Segment], last: int, stage: Stage) -> StoreMeta:
    with stage("replaying the log") as progress, closing(Replay(store, plan.config)) as replay:
        return replay.run(segments, last, plan.target.revision, progress)


def _choose_archive(directory: Path, backup: Backup, meta: StoreMeta, target: RestoreTarget) -> ArchivedLog:
    """Return the run that continues the backup the furthest.

    Raises BadArchive if there is none, or if the target may be in a run that is corrupt or that it does not reach.
    """
    runs = find_runs(directory)
    if not runs:
        raise BadArchive(f"{directory} is not a log archive")
    lineage = Lineage.of(backup.cluster, meta.membership)
    found: list[ArchivedLog] = []
    later: list[ArchivedLog] = []
    related: list[ArchivedLog] = []
    unreadable: dict[Path, BadArchive] = {}
    problems: list[str] = []
    for run in runs:
        try:
            archive = ArchivedLog(run, backup.index)
        except BadArchive as error:
            unreadable[run] = error
            problems.append(str(error))
            continue
        if archive.is_log_of(lineage) and archive.first - 1 <= archive.last:
            related.append(archive)
        if archive.cluster != backup.cluster:
            problems.append(f"{run} is from cluster {archive.cluster!r}, but the backup is from {backup.cluster!r}")
        elif not archive.first - 1 <= backup.index <= archive.last:
            problems.append(
                f"{run} has entries {archive.first} to {archive.last}, but the backup ends at {backup.index}"
            )
            if backup.index < archive.first <= archive.last and archive.is_log_of(lineage):
                later.append(archive)
        elif not archive.is_log_of(lineage):
            problems.append(f"{run} is from another cluster that is also named {backup.cluster!r}")
        elif timeline_of(archive.term_at(backup.index)) != timeline_of(meta.applied_term):
            problems.append(f"{run} and the backup are from different sides of a site's promotion")
        else:
            found.append(archive)
    if not found:
        raise BadArchive("no archive continues from the end of the backup: " + "; ".join(problems))
    chosen = furthest = max(found, key=attrgetter("end"))
    if target.time is not None:
        current = [archive for archive in found if archive.end[0] == furthest.end[0]]       # no lost writes
        # A run in which the time is ambiguous is not skipped: the other nodes may have been down or behind.
        chosen = max(current, key=methodcaller("index_at", target.time))
    is_open_ended = target == RestoreTarget() or bool(target.time and chosen.index_at(target.time) >= furthest.last)
    for archive in related:
        if archive.end[0] > furthest.end[0] and _is_promoted_by(archive, furthest, target, is_open_ended):
            raise BadArchive(
                f"a site was promoted, and the backup leads only to the side that was lost: {archive.path} has the "
                "writes since then. Use a backup from the promoted site or from before the promotion, or pass "
                f"--to-index {_last_index(chosen, backup, target)} to restore the lost side"
            )
    if is_open_ended:
        _check_no_later_entries(furthest, later, unreadable, readable=[*found, *later])
    return chosen


def _is_promoted_by(promoted: ArchivedLog, lost: ArchivedLog, target: RestoreTarget, is_open_ended: bool) -> bool:
    """Return whether a run of a later timeline may have begun that timeline by the target."""
    if target.time is None:
        return is_open_ended
    index = min(promoted.index_at(target.time), promoted.last)
    return is_open_ended if index < promoted.first - 1 else timeline_of(promoted.term_at(index)) > lost.end[0]


def _check_no_later_entries(
    furthest: ArchivedLog, later: list[ArchivedLog], unreadable: dict[Path, BadArchive], readable: list[ArchivedLog]
) -> None:
    """Raise BadArchive if a restore to the end of `furthest` may omit archived writes."""
    way_out = f"pass --to-index {furthest.last} to do without the later writes"
    if (beyond := max([furthest, *later], key=attrgetter("end"))) is not furthest:
        raise BadArchive(
            f"no run continues the backup beyond entry {furthest.last}, but {beyond.path} has entries {beyond.first} "
            f"to {beyond.last}: use a later backup, or {way_out}"
        )
    for run, error in unreadable.items():
        if may_extend(run, furthest, readable):
            raise BadArchive(
                f"the intact runs end with entry {furthest.last}, but {run} may have later entries ({error}): "
                f"replace it with an intact copy, or {way_out}"
            )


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
