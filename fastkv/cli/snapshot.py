"""`fastkv snapshot`: save, verify and restore backups."""

import contextlib
import os
import sys
from collections.abc import Callable, Iterator
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from fastkv.cli.installation import require_server
from fastkv.cli.options import NonEmptyPath, Seconds, config_option, data_dir_option, endpoints_option, json_option
from fastkv.cli.output import Exit, ProgressCallback, exit_on_error, fail, print_json, progress_bar, warn
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.stages import show_stages
from fastkv.codec import COMPILED
from fastkv.errors import BackupExists

if TYPE_CHECKING:
    from fastkv.offline.pipe import Pipe
    from fastkv.offline.surviving_node import SurvivingNode

NICE = 10
UNVERIFIED = (
    "warning: without the extension modules, the records of the backup were verified only by the node that sent "
    "them; to verify the file, run `fastkv snapshot status {file}` where the server is installed"
)
PARTIAL = (
    "warning: this backup has only the slots {slots} of shard {shard}; to back up all shards, use `fastkv shard backup`"
)
USE_SHARD_BACKUP = ", or back up all with `fastkv shard backup`"
USE_DIRECTORY = "--directory names backups by date"


class PathOrDash(NonEmptyPath):
    """A path, or the string `-` for a standard stream. As a Path, `-` would be equal to `./-`, which names a file."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert an argument other than `-` to a path."""
        return value if value == "-" else super().convert(value, param, ctx)


@click.group()
def snapshot() -> None:
    """Save, verify and restore backups.

    \b
    Example:
      fastkv snapshot save cluster.fkvbackup
      fastkv snapshot status cluster.fkvbackup
      fastkv snapshot restore cluster.fkvbackup --config new-cluster.yaml --node-id node-1
    """


@snapshot.command()
@click.argument("file", type=PathOrDash(dir_okay=False), required=False)
@click.option(
    "--directory",
    type=NonEmptyPath(file_okay=False),
    help="Instead of FILE, create a file in this directory, named by cluster, date and log index.",
)
@click.option(
    "--keep",
    type=click.IntRange(min=1),
    metavar="N",
    help="With --directory, delete all but the N backups with the highest revisions afterwards.",
)
@click.option(
    "--archive",
    type=NonEmptyPath(file_okay=False),
    help="With --keep, also prune the files in this log archive that no remaining backup needs.",
)
@click.option("--stale", is_flag=True, help="Back up one node's local state. Works without a majority.")
@click.option("--cluster", default="", metavar="NAME", help="Fail unless the cluster has this name.")
@endpoints_option
@click.option(
    "--timeout",
    "timeout_s",
    type=Seconds(min=0, min_open=True),
    default=600.0,
    show_default=True,
    metavar="SECONDS",
    help="How long a node may take to create the snapshot.",
)
@json_option
@shard_scope(Scope.NAMED)
def save(
    file: Path | str | None,
    directory: Path | None,
    keep: int | None,
    archive: Path | None,
    stale: bool,
    cluster: str,
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Back up all acknowledged writes of a running cluster to FILE.

    One of the nodes in --endpoints creates the snapshot, preferably a follower. FILE appears only after it is verified,
    and never overwrites an existing file. The command runs at low priority (nice 10).

    If FILE is `-`, the backup is streamed to standard output, and the summary goes to standard error. If the command
    fails, its output is incomplete and cannot be restored.

    If there are several shards, this requires --shard, and backs up that one. `fastkv shard backup` backs up all.

    \b
    Example:
      fastkv snapshot save cluster.fkvbackup
      fastkv snapshot save --directory /backup --keep 14
      fastkv snapshot save - | gzip > cluster.fkvbackup.gz
    """
    from fastkv.cli.backup_source import CONNECT_TIMEOUT_S, fetch_backup, report_backup
    from fastkv.cli.shard_choice import select_shard

    if (file is None) == (directory is None):
        raise click.UsageError("pass exactly one of FILE and --directory")
    if (keep and not directory) or (archive and not keep):
        raise click.UsageError("--keep requires --directory, and --archive requires --keep")
    if archive is not None:
        require_server("--archive")
    select = partial(select_shard, endpoints, CONNECT_TIMEOUT_S, must_answer=False, alternative=USE_SHARD_BACKUP)

    def fetch(receive: Callable[..., Any]) -> Any:
        source = select()
        return fetch_backup(source.endpoints, cluster or source.name, stale, timeout_s, receive)

    if isinstance(file, str):
        _save_to_output(fetch, as_json)
        return
    with exit_on_file_error(as_json), progress_bar("save", quiet=as_json) as on_progress:
        if file is not None:
            saved = _save_to_file(fetch, file, on_progress)
        else:
            assert directory is not None
            saved = _save_to_directory(fetch, directory, keep, archive, on_progress)
        if not stale:
            report_backup(select().endpoints, saved)
    warn_if_unverified(saved)
    print_saved(saved, as_json)


def _save_to_file(fetch: Callable[..., dict[str, Any]], file: Path, progress: ProgressCallback) -> dict[str, Any]:
    from fastkv.offline.backup_files import receive_backup

    if file.exists():
        raise BackupExists(f"{file} already exists and was not overwritten; {USE_DIRECTORY}")
    file.parent.stat()        # report a missing directory by its own name, not by that of a file in it
    lower_priority()
    return fetch(partial(receive_backup, directory=file.parent, name=lambda _: file, progress=progress))


def _save_to_directory(
    fetch: Callable[..., Any], directory: Path, keep: int | None, archive: Path | None, progress: ProgressCallback
) -> dict[str, Any]:
    from fastkv.offline.backup_files import Received, store_backup
    from fastkv.offline.destinations import Directory
    from fastkv.offline.retention import Policy, apply_to_file

    directory.stat()
    lower_priority()
    destination = Directory(directory)
    received: Received = fetch(partial(store_backup, destination=destination, progress=progress))
    if keep:
        return received.described | {"removed": apply_to_file(destination, received, Policy(keep, archive, warn))}
    return received.described


def _save_to_output(fetch: Callable[..., dict[str, Any]], as_json: bool) -> None:
    """Write the backup to standard output, and everything else, including JSON, to standard error."""
    from fastkv.offline.backup_files import pipe_backup

    if sys.stdout.isatty():
        raise click.UsageError("a backup is binary, but standard output is a terminal: redirect it, or name a file")
    output = sys.stdout.buffer
    with contextlib.redirect_stdout(sys.stderr):
        with exit_on_file_error(as_json), progress_bar("save", quiet=as_json) as on_progress:
            lower_priority()
            saved = fetch(partial(pipe_backup, output=output, progress=on_progress))
        print_saved(saved, as_json)


def warn_if_unverified(saved: dict[str, Any]) -> None:
    """Say so if this installation could not verify a backup's records."""
    if not COMPILED:
        click.echo(UNVERIFIED.format(file=saved["file"]), err=True)


def print_saved(saved: dict[str, Any], as_json: bool) -> None:
    """Print the description of a new backup."""
    if saved.get("partial"):
        click.echo(PARTIAL.format_map(saved), err=True)
    if as_json:
        print_json(saved)
        return
    click.echo(f"saved {saved['file']}: {_summary(saved)}, from {saved['node']}")
    for path in saved.get("removed", ()):
        click.echo(f"removed {path}")


@contextlib.contextmanager
def _open_input(file: Path | str) -> Iterator[Path | Pipe]:
    """Yield a Pipe for `-` and for a named pipe such as a shell's `<(…)`, and any other path unchanged."""
    from fastkv.offline.pipe import Pipe

    if isinstance(file, str):
        if sys.stdin.isatty():
            raise click.UsageError("standard input is a terminal: pipe a backup into the command, or name a file")
        yield Pipe(sys.stdin.buffer, "standard input")
    elif file.is_fifo():
        with file.open("rb") as stream:
            yield Pipe(stream, str(file))
    else:
        yield file


@snapshot.command()
@click.argument("file", type=PathOrDash(dir_okay=False))
@json_option
@shard_scope(Scope.NO_CLUSTER)
def status(file: Path | str, as_json: bool) -> None:
    """Verify the backup or etcd snapshot FILE and describe its contents. Does not need a cluster.

    If FILE is `-`, standard input is verified, which takes a temporary file of the same size in TMPDIR.

    \b
    Example:
      fastkv snapshot status cluster.fkvbackup
    """
    require_server()
    from fastkv.offline import backup_files

    with exit_on_file_error(as_json), _open_input(file) as source:
        described = backup_files.status(source, show_stages(quiet=as_json))
    if as_json:
        print_json(described)
        return
    if described["kind"] == "etcd":
        _print_etcd_status(described)
        return
    for heading in ("cluster", "node", "made_at", "index", "term", "revision", "keys", "bytes", "state_hash"):
        value = described[heading]
        shown = f"{value:,}" if heading in ("keys", "bytes") else value
        click.echo(f"{heading.replace('_', ' '):<12}{shown}")
    if "shard" in described:
        click.echo(f"{'shard':<12}{described['shard']}, with the slots {described['slots']}")
    click.echo(f"{'checksum':<12}{described['image_checksum']}")
    click.echo(f"{click.style('intact', fg='green', bold=True)}      every byte was read and verified")


def _print_etcd_status(described: dict[str, Any]) -> None:
    click.echo(f"{'kind':<12}etcd snapshot")
    click.echo(f"{'revision':<12}{described['revision']}")
    click.echo(f"{'compacted':<12}{described['compaction_revision']}")
    for heading in ("keys", "leases", "bytes"):
        click.echo(f"{heading:<12}{described[heading]:,}")
    if described["sha256"]:
        click.echo(f"{'checksum':<12}{described['sha256']}")
        click.echo(f"{click.style('intact', fg='green', bold=True)}      every byte was read and verified")
    _print_warnings(described)


def _print_warnings(described: dict[str, Any]) -> None:
    for warning in described.get("warnings", ()):
        click.echo(f"warning: {warning}", err=True)


@snapshot.command(name="to-etcd")
@click.argument("backup", type=NonEmptyPath(dir_okay=False))
@click.argument("output", type=NonEmptyPath(dir_okay=False))
@click.option("--partial", "is_partial", is_flag=True, help="Leave out Redis collections and databases other than 0.")
@json_option
@shard_scope(Scope.NO_CLUSTER)
def to_etcd(backup: Path, output: Path, is_partial: bool, as_json: bool) -> None:
    """Convert BACKUP into the etcd snapshot OUTPUT, for `etcdutl snapshot restore`. Does not need a cluster.

    etcd gets the keys of database 0 with their revisions and versions, and the leases, but not the users.

    \b
    Example:
      fastkv snapshot to-etcd cluster.fkvbackup etcd.db
    """
    require_server()
    from fastkv.offline.etcd_export import convert_to_etcd

    with exit_on_file_error(as_json):
        done = convert_to_etcd(backup, output, is_partial=is_partial, stage=show_stages(quiet=as_json))
    _print_warnings(done)
    if as_json:
        print_json(done)
    else:
        click.echo(f"wrote {output}: {done['keys']:,} keys, {done['leases']:,} leases, revision {done['revision']}")


def _parse_time(context: click.Context, parameter: click.Parameter, value: str | None) -> float | None:
    if value is None:
        return None
    try:
        moment = datetime.fromisoformat(value)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        raise click.BadParameter("expected a time with a UTC offset, such as 2026-11-27T19:30:00Z", context, parameter)
    return moment.timestamp()


@snapshot.command()
@click.argument("file", type=PathOrDash(), required=False)
@click.option(
    "--from-postgres",
    "schema",
    metavar="SCHEMA",
    help="Instead of FILE, restore from a node's schema in the database set in storage.postgres.",
)
@config_option
@click.option("--node-id", help="The ID of this node in the new cluster. Also RAFT_NODE_ID.")
@data_dir_option
@click.option(
    "--archive",
    type=NonEmptyPath(file_okay=False, exists=True),
    help="Replay the log archived in this directory on top of the backup.",
)
@click.option("--to-index", type=click.IntRange(min=1), help="With --archive, replay up to this log index.")
@click.option("--to-revision", type=click.IntRange(min=1), help="With --archive, replay up to this revision.")
@click.option(
    "--to-time",
    callback=_parse_time,
    metavar="TIME",
    help="With --archive, replay the entries known to be committed by this time.",
)
@click.option(
    "--bump-revision",
    "bump",
    type=click.IntRange(min=0, max=1 << 52),
    metavar="N",
    help="Advance the revision by exactly N, which must cover all writes since the backup, or fencing tokens are "
    "issued twice. [default: about 10^12, and more the later the new cluster starts]",
)
@click.option("--keep-name", is_flag=True, help="Reuse the old cluster's name. Safe only if none of its nodes is left.")
@click.option("--from-cluster", default="", metavar="NAME", help="Fail unless the backup is from this cluster.")
@click.option("--standby", is_flag=True, help="Create the standby of a split; see `fastkv shard split`.")
@click.option("--yes", is_flag=True, help="Do not prompt when restoring from a node's data directory.")
@json_option
@shard_scope(Scope.NO_CLUSTER)
def restore(
    file: Path | str | None,
    schema: str | None,
    config: Path | None,
    node_id: str | None,
    data_dir: Path | None,
    archive: Path | None,
    to_index: int | None,
    to_revision: int | None,
    to_time: float | None,
    bump: int | None,
    keep_name: bool,
    from_cluster: str,
    standby: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Restore FILE into the data directory of one node of a new cluster.

    Run this for every node in the configuration, with the same FILE and options, then start the nodes. The data
    directory must not exist yet, unless this repeats the restore that has created it. The new cluster's name must
    differ from the old one. If FILE is `-`, it is read from standard input.

    If a majority of the nodes is permanently lost, FILE may be the data directory of a stopped surviving node. The new
    cluster gets all of that node's data, including its entire log. Writes that only the other nodes had are lost.

    FILE may also be an etcd snapshot. The new cluster gets its keys with their revisions and versions, and its leases,
    but not its users.

    If only PostgreSQL survives, --from-postgres restores the last checkpoint in a node's schema, with TTLs, leases and
    users. Restore every node from the same schema before you start any of them.

    \b
    Example:
      fastkv snapshot restore cluster.fkvbackup --config new-cluster.yaml --node-id node-1
      fastkv snapshot restore cluster.fkvbackup --node-id node-1 --archive /archive --to-time 2026-11-27T19:30:00Z
      zcat cluster.fkvbackup.gz | fastkv snapshot restore - --config new-cluster.yaml --node-id node-1
      fastkv snapshot restore data/cluster/node-1 --config new-cluster.yaml --node-id node-1
      fastkv snapshot restore etcd.db --config new-cluster.yaml --node-id node-1
      fastkv snapshot restore --from-postgres node_1 --keep-name --config cluster.yaml --node-id node-1
    """
    require_server()
    from fastkv.config import load_config
    from fastkv.config.postgres import may_contain_password
    from fastkv.offline.restore import RestorePlan, RestoreTarget, Schema, restore

    if bool(schema) == bool(file):
        raise click.UsageError("pass either FILE or --from-postgres SCHEMA")
    if may_contain_password("schema", schema or "") or str(file).startswith(("postgres:", "postgresql:")):
        raise click.UsageError("pass --from-postgres a schema's name, and set the connection in storage.postgres")
    if sum(one is not None for one in (to_index, to_revision, to_time)) > 1:
        raise click.UsageError("--to-index, --to-revision and --to-time are mutually exclusive")
    if archive is None and (to_index or to_revision or to_time):
        raise click.UsageError("--to-index, --to-revision and --to-time require --archive")
    with exit_on_file_error(as_json):
        settings = load_config(config, os.environ, {"node_id": node_id, "data_dir": data_dir})
        target = RestoreTarget(to_index, to_revision, to_time)
        with contextlib.nullcontext(Schema(schema or "")) if file is None else _open_input(file) as source:
            plan = RestorePlan(source, settings, archive, target, bump, keep_name, from_cluster, standby)
            done = restore(plan, show_stages(quiet=as_json), partial(_confirm, yes=yes, as_json=as_json))
    _print_warnings(done)
    if as_json:
        print_json(done)
        return
    click.echo(f"restored {done['directory']}: {done['node']} of cluster {done['cluster']}")
    if not Path(done["directory"]).stat().st_uid:
        click.echo(f"it belongs to root: if the node runs as another user, run `chown -R USER {done['directory']}`")
    if done["repeated"]:
        click.echo("an earlier run has restored the same data, so the directory is unchanged")
    if "leases" in done:
        name = done["from"]["file"]
        click.echo(f"from etcd snapshot {name}, at revision {done['revision']}, with {done['leases']:,} leases")
    else:
        click.echo(f"from {done['from']['file']}, up to entry {done['index']} and revision {done['revision']}")
    click.echo(f"{done['keys']:,} keys, state hash {done['state_hash']}")
    click.echo(f"restore {done['restored']}, which must be the same on all nodes")
    click.echo(f"continues at revision {done['first_revision']} or later; members {', '.join(done['members'])}")
    if "shard" in done:
        _print_shard(done["shard"], done["directory"])


def _print_shard(shard: dict[str, Any], directory: str) -> None:
    step = "`fastkv shard split finish`" if shard["standby"] else "`fastkv shard init` with all shards"
    click.echo(f"a copy of shard {shard['name']}, with slots {shard['slots']}: start all its nodes, and run {step}")
    if shard["splitting"] and not shard["standby"]:
        remedy = f"If this is meant to be its standby, delete {directory}, and restore with --standby"
        click.echo(f"warning: shard {shard['name']} was splitting when it was backed up. {remedy}", err=True)


def _confirm(survivor: SurvivingNode, *, yes: bool, as_json: bool) -> None:
    """Explain the consequences of restoring from one surviving node, and exit unless the user confirms."""
    others = ", ".join(survivor.others) or "none"
    uncommitted = survivor.last_index - survivor.committed
    for line in (
        click.style(f"This abandons cluster {survivor.cluster!r} and keeps only {survivor.node}'s data.", bold=True),
        f"  lost:  writes that other nodes ({others}) acknowledged and {survivor.node} lacks. Its log ends at "
        f"entry {survivor.last_index} of term {survivor.last_term}",
        f"  kept:  its entire log, including a tail that may not have been committed (entries: {uncommitted})",
        "  never: restart the old cluster, because its data would diverge from the new cluster's",
    ):
        click.echo(line, err=True)
    if yes:
        return
    if as_json or not sys.stdin.isatty():
        fail("nothing was changed: pass --yes to confirm", "NOT_CONFIRMED", Exit.USAGE, as_json=as_json)
    click.confirm("Create a new cluster from this node?", abort=True, err=True)


def lower_priority() -> None:
    """Lower this process's CPU priority below that of nodes and clients on the same machine."""
    if hasattr(os, "setpriority"):  # not on Windows
        os.setpriority(os.PRIO_PROCESS, 0, max(NICE, os.getpriority(os.PRIO_PROCESS, 0)))


def _summary(saved: dict[str, Any]) -> str:
    return (
        f"{saved['keys']:,} keys, {saved['bytes']:,} bytes, revision {saved['revision']}, entry {saved['index']}, "
        f"state hash {saved['state_hash']}"
    )


@contextlib.contextmanager
def exit_on_file_error(as_json: bool) -> Iterator[None]:
    """Report errors like `exit_on_error`, and an OSError or a MemoryError as STORAGE_ERROR."""
    try:
        with exit_on_error(as_json=as_json):
            yield
    except OSError as error:
        message = f"{os.fsdecode(error.filename)}: {error.strerror}" if error.filename is not None else str(error)
        fail(message, "STORAGE_ERROR", Exit.FAILED, as_json=as_json)
    except MemoryError:
        fail("out of memory: raise this command's memory limit", "STORAGE_ERROR", Exit.FAILED, as_json=as_json)
