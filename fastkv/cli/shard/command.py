"""`fastkv shard`: init, status, backup and restore."""

from __future__ import annotations

import asyncio
import json
import sys
from functools import partial
from itertools import count
from pathlib import Path

import click

from fastkv.cli.options import NonEmptyPath, cluster_options, json_option, timeout_option, tls_options
from fastkv.cli.output import Exit, exit_on_error, format_size, print_json, print_table
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard.backup import MANIFEST, backup, file_of
from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.shard.init import initialize
from fastkv.cli.shard.options import deploy_options, print_shards, report, wait_option
from fastkv.cli.shard.split import until_done
from fastkv.cli.shard.split_command import split
from fastkv.cli.shard.status import survey
from fastkv.cli.snapshot import exit_on_file_error
from fastkv.errors import BadBackup
from fastkv.shard_map import Shard, field


@click.group(commands=[backup, split])
def shard() -> None:
    """Spread the keys over several clusters.

    \b
    Example:
      fastkv shard init a1:9001 b1:9001 c1:9001
      fastkv shard status --endpoints a1:9001
    """


@shard.command()
@click.argument("addresses", metavar="CLUSTER...", nargs=-1, required=True)
@click.option("--undo", is_flag=True, help="Make the only shard, or a restored one, an ordinary cluster again.")
@tls_options
@timeout_option
@json_option
@shard_scope(Scope.ALL)
def init(addresses: tuple[str, ...], undo: bool, timeout_s: float, as_json: bool) -> None:
    """Make clusters shards. Each CLUSTER is the address of one or more of its nodes, separated by commas.

    Empty clusters get equal shares of the slots, and the users and roles of the first. A cluster with keys must be the
    only one, unless each has followed a shard of a Redis Cluster, whose slots it then gets. After a restore, or if all
    addresses of a shard have changed, list all shards again. Slots do not move.

    \b
    Example:
      fastkv shard init a1:9001 b1:9001 c1:9001
      fastkv shard init a1:9001
    """
    clusters = Clusters(timeout_s)
    if undo and len(addresses) > 1:
        raise click.UsageError("--undo takes one cluster, because shards never merge")
    with exit_on_error(as_json=as_json):
        if undo:
            cluster = asyncio.run(clusters.describe(addresses[0])).cluster
            asyncio.run(clusters.change(cluster, "undo"))
            report(f"{cluster.name} is an ordinary cluster")
        print_shards([] if undo else asyncio.run(initialize(clusters, addresses)), as_json)


@shard.command()
@cluster_options
@shard_scope(Scope.ALL)
def status(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Show the slots, size and problems of each shard, and how to continue or cancel a split.

    To see a standby, add it to --endpoints. Exit status: 0 all clusters have a leader, 4 one does not.

    \b
    Example:
      fastkv shard status --endpoints a1:9001
    """
    with exit_on_error(as_json=as_json):
        rows = asyncio.run(survey(Clusters(timeout_s), endpoints))
    if as_json:
        print_json({"shards": rows})
    else:
        table = []
        for row in rows:
            keys, nbytes = row["keys"], row["live_bytes"]
            sizes = ["" if keys is None else f"{keys:,}", "" if nbytes is None else format_size(nbytes)]
            cells = [row["name"], row["slots"], row["state"], row["leader"] or "", *sizes]
            table.append((cells, "red" if row["problems"] else None))
        print_table(("shard", "slots", "state", "leader", "keys", "size"), table)
        for row in rows:
            for text in filter(None, (*row["problems"], row["advice"])):
                click.echo(f"{row['name']}: {text}")
    sys.exit(Exit.DONE if all(row["leader"] for row in rows) else Exit.UNREACHABLE)


@shard.command()
@click.argument("directory", type=NonEmptyPath(file_okay=False, exists=True))
@click.argument("configs", metavar="CONFIG...", nargs=-1, required=True, type=NonEmptyPath(dir_okay=False))
@click.option("--keep-name", is_flag=True, help="Reuse the old shards' names. Safe only if no old node is left.")
@deploy_options
@wait_option
@tls_options
@timeout_option
@json_option
@shard_scope(Scope.ALL)
def restore(
    directory: Path, configs: tuple[Path, ...], keep_name: bool, deploy: str | None, base_port: int | None,
    wait_s: float, timeout_s: float, as_json: bool,
) -> None:  # fmt: skip
    """Restore all shards in DIRECTORY, start them, and initialize them. Pass one CONFIG for each, in slot order.

    \b
    Example:
      fastkv shard restore backup-monday a2.yaml b2.yaml c2.yaml
    """
    from fastkv.cli.shard.deploy import NewCluster

    with exit_on_file_error(as_json):
        try:
            manifest = json.loads((directory / MANIFEST).read_bytes())
            names = [Shard.from_json(each).name for each in field(manifest, "shards", list)]
        except (FileNotFoundError, ValueError) as error:
            raise BadBackup(f"{directory} is not a complete result of `fastkv shard backup`: {error}") from None
        if len(configs) != len(names):
            raise click.UsageError(f"pass {len(names)} configurations, for {', '.join(names)}")
        new, ports = list(map(NewCluster, configs)), count(base_port) if base_port else iter(())
        for name, cluster in zip(names, new, strict=True):
            report(f"starting {cluster.name} from the backup of {name}")
            cluster.start(file_of(directory, name), ["--keep-name"] * keep_name, deploy, ports)
        step = partial(initialize, Clusters(timeout_s), [cluster.endpoints for cluster in new])
        print_shards(asyncio.run(until_done(step, wait_s, report)), as_json)
