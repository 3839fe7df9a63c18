"""`fastkv shard backup`."""

import asyncio
from functools import partial
from pathlib import Path
from typing import Any

import click

from fastkv.cli.backup_source import BACKUP_TIMEOUT_S, fetch_backup, report_backup
from fastkv.cli.installation import require_server
from fastkv.cli.options import NonEmptyPath, cluster_options
from fastkv.cli.output import exit_status_for, fail, print_json, warn
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard.backup_run import BackupRun, describe_endpoints
from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.snapshot import USE_DIRECTORY, exit_on_file_error, lower_priority, print_saved, warn_if_unverified
from fastkv.errors import BackupExists, BadBackup, ChangeRefused, FastKVError
from fastkv.model.shard_map import Shard
from fastkv.offline.backup_files import receive_backup, store_backup
from fastkv.offline.backup_sets import file_name, new_set_name
from fastkv.offline.destinations import Destination, Directory, Remote
from fastkv.offline.retention import Policy, apply_to_file, apply_to_set


def save(clusters: Clusters, shard: Shard, file: Path) -> dict[str, Any]:
    """Save and verify a backup, and describe it. It does not count as the shard's last backup."""
    receive = partial(receive_backup, directory=file.parent, name=lambda _: file, progress=lambda *_: None)
    return fetch_backup(clusters.endpoints_of(shard), shard.name, False, BACKUP_TIMEOUT_S, receive)


def file_of(directory: Path, name: str) -> Path:
    """Return the path of a shard's backup in a result of `fastkv shard backup`."""
    return directory / file_name(name)


@click.command()
@click.argument("new_directory", metavar="[DIRECTORY]", type=NonEmptyPath(file_okay=False), required=False)
@click.option(
    "--directory",
    type=NonEmptyPath(file_okay=False),
    help="Instead of DIRECTORY, create one in this directory, named by date. An ordinary cluster gets a file.",
)
@click.option(
    "--remote",
    metavar="REMOTE:PATH",
    help="Like --directory, but in object storage, with rclone. Needs space for one shard's backup in TMPDIR.",
)
@click.option(
    "--keep",
    type=click.IntRange(min=1),
    metavar="N",
    help="With --directory or --remote, delete all but each shard's newest N backups and the last complete set.",
)
@click.option(
    "--archive",
    type=NonEmptyPath(file_okay=False),
    help="With --keep, also prune the files in this log archive that no remaining backup needs.",
)
@click.option("--cluster", default="", metavar="NAME", help="Fail unless the cluster at --endpoints has this name.")
@click.option(
    "--run",
    "run_id",
    metavar="ID",
    help="If each shard has a scheduled job: of the jobs with this ID and destination, only the first backs up. "
    "Requires --cluster.",
)
@cluster_options
@shard_scope(Scope.ALL)
def backup(
    new_directory: Path | None,
    directory: Path | None,
    remote: str | None,
    keep: int | None,
    archive: Path | None,
    cluster: str,
    run_id: str | None,
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Back up all shards into the new DIRECTORY, one after the other.

    The file shards.json is written last, once the verified backups have all slots. If a shard fails, the others are
    still saved, and the command fails. The command runs at low priority (nice 10).

    \b
    Example:
      fastkv shard backup backup-monday
      fastkv shard backup --directory /backup --keep 14
      fastkv shard backup --remote s3:backups/shop --keep 14
    """
    if (keep and new_directory) or (archive and not keep):
        raise click.UsageError("--keep requires --directory or --remote, and --archive requires --keep")
    if run_id and not cluster:
        raise click.UsageError("--run requires --cluster, which tells the jobs apart")
    if archive is not None:
        require_server("--archive")
    clusters = Clusters(timeout_s)
    retention = Policy(keep, archive, warn, owner=cluster) if keep else None
    with exit_on_file_error(as_json):
        destination = _open_destination(new_directory, directory, remote)
        known = describe_endpoints(clusters, endpoints, cluster, destination)
        if not known and new_directory:
            raise ChangeRefused(f"the cluster at {endpoints} is not sharded: use `fastkv snapshot save` or --directory")
        lower_priority()
        if not known:
            print_saved(_save_cluster(endpoints, cluster, destination, retention), as_json)
            return
        if new_directory:
            new_directory.mkdir(parents=True, exist_ok=True)
        run = BackupRun(clusters, known, destination, "" if new_directory else new_set_name())
        asyncio.run(run.find_shards())
        if run_id and (job := _claim(run, run_id, cluster)) != cluster:
            _print_skipped(job, as_json)
            return
        _save_shards(run, destination, retention, as_json)


def _open_destination(new_directory: Path | None, directory: Path | None, remote: str | None) -> Destination:
    """Check the destination before any node does work for it."""
    if sum(each is not None for each in (new_directory, directory, remote)) != 1:
        raise click.UsageError("pass exactly one of DIRECTORY, --directory and --remote")
    if new_directory is not None:
        if new_directory.exists() and any(new_directory.iterdir()):
            raise BackupExists(f"{new_directory} is not empty, and was not changed; {USE_DIRECTORY}")
        return Directory(new_directory)
    if directory is not None:
        directory.stat()        # a missing one may be a disk that is not mounted
        return Directory(directory)
    if remote is None or ":" not in remote:
        raise click.UsageError(f"invalid --remote {remote!r}: name one of rclone's remotes, as in s3:bucket/prefix")
    destination = Remote(remote)
    destination.sizes()
    return destination


def _save_cluster(endpoints: str, cluster: str, destination: Destination, retention: Policy | None) -> dict[str, Any]:
    """Back up a cluster that is not sharded."""
    received = fetch_backup(endpoints, cluster, False, BACKUP_TIMEOUT_S, partial(store_backup, destination=destination))
    saved = received.described
    if saved.get("partial"):
        raise BadBackup(f"{saved['file']} has only one shard, because the cluster has just become one; repeat this")
    warn_if_unverified(saved)
    report_backup(endpoints, saved)
    if retention:
        saved["removed"] = apply_to_file(destination, received, retention)
    return saved


def _claim(run: BackupRun, run_id: str, job: str) -> str:
    try:
        return asyncio.run(run.claim(run_id, job))
    except FastKVError as error:        # a second backup is better than none
        click.echo(f"warning: backing up, although another job may do so too: {error}", err=True)
        return job


def _print_skipped(job: str, as_json: bool) -> None:
    if as_json:
        print_json({"shards": [], "left_to": job})
    else:
        click.echo(f"saved nothing: the job of {job} has begun this run's backup of all shards")


def _save_shards(run: BackupRun, destination: Destination, retention: Policy | None, as_json: bool) -> None:
    """Back up what can be backed up, print it, and exit with an error unless that is everything."""
    run.save()
    stored = run.stored
    for each in stored.shards:
        warn_if_unverified(each.backup)
        report_backup(run.clusters.endpoints_of(each.shard), each.backup)
        if not as_json:
            click.echo(f"saved {each.backup['file']}: slots {each.shard.slots_text}, {each.backup['keys']:,} keys")
    result: dict[str, Any] = {"shards": [each.to_json() for each in stored.shards]}
    if stored.shards:
        result["directory"] = destination.locate(stored.name)
    if stored.shards and retention:
        names = [shard.name for shard in run.shards]
        result["removed"] = apply_to_set(destination, stored, names, retention)
    for path in () if as_json else result.get("removed", ()):
        click.echo(f"removed {path}")
    if run.failures:
        causes = "; ".join(f"shard {name} was not backed up: {error}" for name, error in run.failures.items())
        first = next(iter(run.failures.values()))
        fail(causes, first.code, exit_status_for(first), as_json=as_json, failed=list(run.failures), **result)
    if as_json:
        print_json(result)
