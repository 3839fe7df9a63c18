"""`fastkv shard`, with `init` and `status`."""

import asyncio
import sys

import click

from fastkv.cli.options import cluster_options, json_option, timeout_option, tls_options
from fastkv.cli.output import Exit, exit_on_error, format_size, print_json, print_table
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard import init as steps
from fastkv.cli.shard.backup import backup
from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.shard.options import print_shards, report, wait_option
from fastkv.cli.shard.plan import Decisions
from fastkv.cli.shard.restore import restore
from fastkv.cli.shard.split_command import split
from fastkv.cli.shard.status import survey


@click.group(commands=[backup, restore, split])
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
@click.option(
    "--destroyed", multiple=True, metavar="NAME",
    help="A shard that is lost for good, so that a cluster with older data or none may take its slots. Repeatable.",
)  # fmt: skip
@click.option(
    "--prefer", default="", metavar="NAME",
    help="The shard that keeps the slots that another claims too. The other one deletes its keys of these slots.",
)  # fmt: skip
@wait_option(default=30.0)
@tls_options
@timeout_option
@json_option
@shard_scope(Scope.ALL)
def init(
    addresses: tuple[str, ...], undo: bool, destroyed: tuple[str, ...], prefer: str, wait_s: float, timeout_s: float,
    as_json: bool,
) -> None:  # fmt: skip
    """Make clusters shards. Each CLUSTER is the address of one or more of its nodes, separated by commas.

    Empty clusters get equal shares of the slots, and the users and roles of the first. A cluster with keys must be the
    only one, unless each has followed a shard of a Redis Cluster, whose slots it then gets. After a restore, or if all
    addresses of a shard have changed, list all shards again. Running shards keep their slots and the newest users.

    The command checks the settings and the health of each new node first, and ends once all nodes know all shards.

    \b
    Example:
      fastkv shard init a1:9001 b1:9001 c1:9001
      fastkv shard init a1:9001
    """
    clusters = Clusters(timeout_s)
    if undo and (len(addresses) > 1 or destroyed or prefer):
        raise click.UsageError("--undo takes one cluster and no other shard's name, because shards never merge")
    with exit_on_error(as_json=as_json):
        if undo:
            cluster = asyncio.run(steps.undo(clusters, addresses[0], wait_s, report))
            report(f"{cluster.name} is an ordinary cluster")
            print_shards([], as_json)
            return
        decisions = Decisions(frozenset(destroyed), prefer)
        print_shards(asyncio.run(steps.initialize(clusters, addresses, decisions, wait_s, report)), as_json)


@shard.command()
@cluster_options
@shard_scope(Scope.ALL)
def status(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Show the slots, size and problems of each shard, and how to continue or cancel a split.

    To see a standby, add it to --endpoints. Exit status: 0 all clusters have a leader, 4 one does not, 1 two shards
    serve the same slots.

    \b
    Example:
      fastkv shard status --endpoints a1:9001
    """
    with exit_on_error(as_json=as_json):
        found = asyncio.run(survey(Clusters(timeout_s), endpoints))
    rows = [row.to_json() for row in found]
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
    if any(row.has_conflict for row in found):
        sys.exit(Exit.FAILED)
    sys.exit(Exit.DONE if all(row["leader"] for row in rows) else Exit.UNREACHABLE)
