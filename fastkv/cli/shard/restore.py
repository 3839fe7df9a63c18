"""`fastkv shard restore`."""

import asyncio
import json
from collections import Counter
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from fastkv.cli.options import NonEmptyPath, json_option, timeout_option, tls_options
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard.backup import file_of
from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.shard.init import initialize
from fastkv.cli.shard.options import deploy_options, ports_from, print_shards, report, wait_option
from fastkv.cli.shard.plan import Decisions, is_serving
from fastkv.cli.shard.waiting import until_done
from fastkv.cli.snapshot import exit_on_file_error
from fastkv.errors import BadBackup, RestoreRefused
from fastkv.model.shard_map import Shard, field, format_slots, missing_slots
from fastkv.offline.backup_files import read_trailer
from fastkv.offline.backup_sets import INCOMPLETE_MANIFEST, MANIFEST

if TYPE_CHECKING:
    from fastkv.cli.shard.deploy import NewCluster


@click.command()
@click.argument("directory", type=NonEmptyPath(file_okay=False, exists=True))
@click.argument("configs", metavar="CONFIG...", nargs=-1, required=True, type=NonEmptyPath(dir_okay=False))
@click.option("--keep-name", is_flag=True, help="Reuse the old shards' names. Safe only if no old node is left.")
@deploy_options
@wait_option()
@tls_options
@timeout_option
@json_option
@shard_scope(Scope.ALL)
def restore(
    directory: Path, configs: tuple[Path, ...], keep_name: bool, deploy: str | None, base_port: int | None,
    wait_s: float, timeout_s: float, as_json: bool,
) -> None:  # fmt: skip
    """Restore all shards in DIRECTORY, start them, and initialize them. Pass one CONFIG for each, in slot order.

    Every node must then prove that it holds its shard's backup. If the command is interrupted, repeat it.

    \b
    Example:
      fastkv shard restore backup-monday a2.yaml b2.yaml c2.yaml
    """
    from fastkv.cli.shard.deploy import Launch, NewCluster

    clusters = Clusters(timeout_s)
    with exit_on_file_error(as_json):
        files = _read_manifest(directory)
        if len(configs) != len(files):
            raise click.UsageError(f"pass {len(files)} configurations, for {', '.join(files)}")
        new = [NewCluster(clusters, config) for config in configs]
        _require_distinct(new)
        backups = dict(zip(new, files.values(), strict=True))
        for cluster, backup in backups.items():
            asyncio.run(cluster.survey(backup))     # refuse before any node starts
        launch = Launch(["--keep-name"] * keep_name, deploy, ports_from(base_port))
        for name, cluster in zip(files, new, strict=True):
            report(f"starting {cluster.name} from the backup of {name}")
            cluster.start(backups[cluster], launch)
        asyncio.run(until_done(partial(_prove, clusters, backups), wait_s, report))
        addresses = [cluster.endpoints for cluster in new]
        shards = asyncio.run(initialize(clusters, addresses, Decisions(is_one_backup=True), wait_s, report))
    print_shards(shards, as_json)


def _read_manifest(directory: Path) -> dict[str, Path]:
    """Return the backup of each shard by name. Raise BadBackup unless they are the ones that were saved together."""
    if not (directory / MANIFEST).exists() and (directory / INCOMPLETE_MANIFEST).exists():
        raise BadBackup(f"{directory} lacks some shards: use another set, or `fastkv snapshot restore` for one file")
    try:
        entries = field(json.loads((directory / MANIFEST).read_bytes()), "shards", list)
        saved = {Shard.from_json(each): field(each, "backup", dict) for each in entries}
        if missing := missing_slots(saved):
            raise ValueError(f"it lacks slots {format_slots(missing)}")
    except (FileNotFoundError, ValueError) as error:
        raise BadBackup(f"{directory} is not a complete result of `fastkv shard backup`: {error}") from None
    for shard, expected in saved.items():
        found = read_trailer(file := file_of(directory, shard.name))
        if any(getattr(found, name) != expected.get(name) for name in ("cluster", "index", "state_hash")):
            raise BadBackup(f"{file} is not the backup that {MANIFEST} lists, but one of {found.identity}")
    return {shard.name: file_of(directory, shard.name) for shard in saved}


def _require_distinct(new: list[NewCluster]) -> None:
    names = [f"cluster.name {cluster.name!r}" for cluster in new]
    addresses = [f"address {address}" for cluster in new for address in cluster.addresses.values()]
    for what, count in Counter(names + addresses).items():
        if count > 1:
            raise click.UsageError(f"two configurations have the {what}: each shard needs its own")


async def _prove(clusters: Clusters, backups: dict[NewCluster, Path]) -> None:
    """Raise unless all nodes hold their backups, and no earlier run has let clients change them."""
    reports = [node for cluster, backup in backups.items() for node in await cluster.prove(backup)]
    found = [await clusters.identify(cluster.endpoints) for cluster in backups]
    changed = {node.cluster for node in reports if node.has_changed}
    names = ", ".join(each.cluster.name for each in found if is_serving(each) and each.cluster.name in changed)
    if names and all(map(is_serving, found)):
        raise RestoreRefused(
            f"an earlier run has restored this backup, and keys have changed since on {names}. The shards keep "
            "serving them. To restore it again, stop the nodes, and move their data directories away"
        )
    if names:
        report(f"warning: keys have changed on {names} since an interrupted run has restored it, and stay so")
