"""`fastkv shard split`."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count
from pathlib import Path

import click

from fastkv.cli.options import NonEmptyPath, Quantity, cluster_options, json_option, timeout_option, tls_options
from fastkv.cli.output import exit_on_error, print_json
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard import split as steps
from fastkv.cli.shard.backup import save
from fastkv.cli.shard.clusters import Clusters, endpoints_of
from fastkv.cli.shard.options import deploy_options, print_shards, report, wait_option
from fastkv.cli.shard.trial import confirm_first_split, yes_option
from fastkv.cli.snapshot import exit_on_file_error
from fastkv.shard_map import Shard, Split, format_slots

shard_option = click.option("--shard", "name", default="", help="The shard. [default: the one at --endpoints]")
slots_option = click.option("--slots", help="The slots to move, such as 0-99,512. [default: the upper half]")
lag_option = click.option(
    "--max-lag", "max_lag_ms", type=Quantity("ms", 1), default=100, show_default=True, metavar="MILLISECONDS",
    help="Move the slots only while the standby lags by at most this much. They pause for about as long.",
)  # fmt: skip


@click.group()
def split() -> None:
    """Move some slots of a shard to a new cluster, while clients continue.

    `run` does everything. The same steps are `begin`, `fastkv snapshot save`, `fastkv snapshot restore --standby` and
    `finish`. Each can be repeated.

    \b
    Example:
      fastkv shard split run --shard a --config d.yaml
    """


async def _begin(clusters: Clusters, source: Shard, slots: str | None) -> Split:
    await clusters.change(source, "begin", slots=slots)
    record = (await clusters.describe(endpoints_of(source))).record
    if record is None or record.split is None:
        raise steps.NotYet("another command has ended the split")
    return record.split


@split.command()
@click.option("--config", type=NonEmptyPath(dir_okay=False), required=True, help="The new cluster's configuration.")
@shard_option
@slots_option
@deploy_options
@click.option(
    "--directory", type=NonEmptyPath(file_okay=False, exists=True), default=".",
    help="Where to keep the backup until the split is done. [default: the current directory]",
)  # fmt: skip
@lag_option
@wait_option
@yes_option
@cluster_options
@shard_scope(Scope.ALL)
def run(
    config: Path, name: str, slots: str | None, deploy: str | None, base_port: int | None, directory: Path,
    max_lag_ms: int, wait_s: float, yes: bool, endpoints: str, timeout_s: float, as_json: bool,
) -> None:  # fmt: skip
    """Split a shard: start a standby from its backup, and move the slots once that has caught up.

    If the command is interrupted, repeat it with the same arguments.

    \b
    Example:
      fastkv shard split run --shard a --config d.yaml --deploy 'ssh "$HOST" ./restore-and-start "$NODE" $FLAGS'
    """
    from fastkv.cli.shard.deploy import NewCluster

    clusters, until_done = Clusters(timeout_s), partial(steps.until_done, wait_s=wait_s, report=report)
    with exit_on_file_error(as_json):
        new, source = NewCluster(config), asyncio.run(clusters.select(endpoints, name))
        if new.name == source.cluster.name:
            raise click.UsageError(f"{config} names the source, {new.name!r}: give it another cluster.name")
        confirm_first_split(clusters, source, confirmed=yes)
        pattern = f"{source.record.deployment if source.record else ''}-{source.disks[0]}-{{}}.fkvbackup"
        if new.name not in [shard.name for shard in source.shards]:
            begun = asyncio.run(until_done(partial(_begin, clusters, source.cluster, slots)))
            report(f"splitting slots {format_slots(begun.slots)} off shard {source.cluster.name}")
            if not (backup := directory / pattern.format(begun.index)).exists():        # all nodes need the same
                save(source.cluster, backup)
            report(f"starting standby {new.name} from {backup}")
            new.start(backup, ["--standby"], deploy, count(base_port) if base_port else iter(()))
        report(f"replaying the log on {new.name}")
        shard = asyncio.run(until_done(steps.Finish(clusters, new.endpoints, max_lag_ms).step))
        for backup in directory.glob(pattern.format("*")):
            backup.unlink()
    print_shards([shard], as_json)


@split.command()
@shard_option
@slots_option
@yes_option
@cluster_options
@shard_scope(Scope.ALL)
def begin(name: str, slots: str | None, yes: bool, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Record a split. The shard keeps its log for a standby that is restored from a later backup.

    Before the first split, it reports the requests since `fastkv shard init` that will fail or change.

    \b
    Example:
      fastkv shard split begin --endpoints a1:9001
    """
    clusters = Clusters(timeout_s)
    with exit_on_error(as_json=as_json):
        found = asyncio.run(clusters.select(endpoints, name))
        confirm_first_split(clusters, found, confirmed=yes)
        source = found.cluster
        moving = format_slots(asyncio.run(_begin(clusters, source, slots)).slots)
    if as_json:
        print_json({"shard": source.name, "slots": moving})
    else:
        click.echo(f"splitting slots {moving} off shard {source.name}; now restore a standby from a new backup")


@split.command()
@click.argument("standby")
@lag_option
@wait_option
@tls_options
@timeout_option
@json_option
@shard_scope(Scope.ALL)
def finish(standby: str, max_lag_ms: int, wait_s: float, timeout_s: float, as_json: bool) -> None:
    """Move the slots to the cluster at the addresses STANDBY, once it has caught up.

    \b
    Example:
      fastkv shard split finish d1:9001
    """
    step = steps.Finish(Clusters(timeout_s), standby, max_lag_ms).step
    with exit_on_error(as_json=as_json):
        print_shards([asyncio.run(steps.until_done(step, wait_s, report))], as_json)


@split.command()
@shard_option
@click.option(
    "--force", is_flag=True,
    help="Take released slots back from a standby that is destroyed. Its writes are lost, and it must never restart.",
)  # fmt: skip
@wait_option
@cluster_options
@shard_scope(Scope.ALL)
def cancel(name: str, force: bool, wait_s: float, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """End a split whose standby has not taken over. Afterwards, stop the standby and delete its data.

    \b
    Example:
      fastkv shard split cancel --shard a
    """
    clusters = Clusters(timeout_s)
    with exit_on_error(as_json=as_json):
        source = asyncio.run(clusters.select(endpoints, name)).cluster
        asyncio.run(steps.until_done(partial(steps.cancel, clusters, source, force=force), wait_s, report))
        print_shards([asyncio.run(clusters.describe(endpoints_of(source))).cluster], as_json)
