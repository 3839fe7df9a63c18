"""`fastkv shard split`."""

import asyncio
from collections.abc import Iterable
from functools import partial
from pathlib import Path

import click

from fastkv.cli.options import NonEmptyPath, Quantity, cluster_options, json_option, timeout_option, tls_options
from fastkv.cli.output import exit_on_error, print_json
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard import split as steps
from fastkv.cli.shard.backup import save
from fastkv.cli.shard.clusters import Clusters
from fastkv.cli.shard.options import deploy_options, ports_from, print_shards, report, wait_option
from fastkv.cli.shard.trial import confirm_first_split, yes_option
from fastkv.cli.shard.waiting import until_done
from fastkv.cli.snapshot import exit_on_file_error
from fastkv.errors import ChangeRefused
from fastkv.model.shard_map import Shard, format_slots, parse_slots
from fastkv.wire.shards import STANDBY, Description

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
@wait_option()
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
    from fastkv.cli.shard.deploy import Launch, NewCluster

    clusters, wait = Clusters(timeout_s), partial(until_done, wait_s=wait_s, report=report)
    with exit_on_file_error(as_json):
        new, source = NewCluster(clusters, config), asyncio.run(clusters.select(endpoints, name))
        if new.name == source.cluster.name:
            raise click.UsageError(f"{config} names the source, {new.name!r}: give it another cluster.name")
        confirm_first_split(clusters, source, confirmed=yes, as_json=as_json)
        pattern = f"{source.record.deployment if source.record else ''}-{source.disks[0]}-{{}}.fkvbackup"
        if existing := next((shard for shard in source.shards if shard.name == new.name), None):
            _require_same_split(existing, new.addresses.values(), source, slots)
        else:
            if source.split is None:        # later, the standby may have gained members
                new.require_sites(source.cluster)
            begun = asyncio.run(wait(partial(steps.begin, clusters, source.cluster, slots)))
            report(f"splitting slots {format_slots(begun.slots)} off shard {source.cluster.name}")
            if not asyncio.run(new.replays(begun)):
                if not (backup := directory / pattern.format(begun.index)).exists():        # all nodes need the same
                    save(clusters, source.cluster, backup)
                report(f"starting standby {new.name} from {backup}")
                new.start(backup, Launch(["--standby"], deploy, ports_from(base_port)))
                asyncio.run(wait(partial(new.prove, backup)))
        report(f"replaying the log on {new.name}")
        standby = existing or asyncio.run(wait(partial(clusters.identify, new.endpoints))).cluster
        shard = asyncio.run(wait(steps.Finish(clusters, standby, source.cluster, max_lag_ms, report).step))
        for backup in directory.glob(pattern.format("*")):
            backup.unlink()
    _print_new_shard(shard, as_json)


def _require_same_split(existing: Shard, addresses: Iterable[str], source: Description, slots: str | None) -> None:
    """Raise ChangeRefused unless the shard that a configuration names may be the result of this very command."""
    try:
        has_other_slots = slots is not None and parse_slots(slots) != existing.slots
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--slots") from None
    has_other_split = source.split is not None and source.split.slots != existing.slots
    if has_other_slots or has_other_split or set(existing.addresses).isdisjoint(addresses):
        raise ChangeRefused(
            f"shard {existing.name!r} already has slots {existing.slots_text}: give the standby another cluster.name"
        )


def _print_new_shard(shard: Shard, as_json: bool) -> None:
    print_shards([shard], as_json)
    report("back up all shards now with `fastkv shard backup`: earlier backups do not know the new shard")


@split.command()
@shard_option
@slots_option
@yes_option
@cluster_options
@shard_scope(Scope.ALL)
def begin(name: str, slots: str | None, yes: bool, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Record a split. The shard keeps its log for a standby that is restored from a later backup.

    Before the first split, it reports the requests since `fastkv shard init` that will fail.

    \b
    Example:
      fastkv shard split begin --endpoints a1:9001
    """
    clusters = Clusters(timeout_s)
    with exit_on_error(as_json=as_json):
        found = asyncio.run(clusters.select(endpoints, name))
        confirm_first_split(clusters, found, confirmed=yes, as_json=as_json)
        source = found.cluster
        begun = asyncio.run(until_done(partial(steps.begin, clusters, source, slots), timeout_s, report))
        moving = format_slots(begun.slots)
    if as_json:
        print_json({"shard": source.name, "slots": moving})
    else:
        click.echo(f"splitting slots {moving} off shard {source.name}; now restore a standby from a new backup")


@split.command()
@click.argument("standby")
@click.option(
    "--source", metavar="ADDRESSES",
    help="The source's addresses, if all of them have changed while the standby was down. [default: as it knows them]",
)  # fmt: skip
@lag_option
@wait_option()
@tls_options
@timeout_option
@json_option
@shard_scope(Scope.ALL)
def finish(standby: str, source: str | None, max_lag_ms: int, wait_s: float, timeout_s: float, as_json: bool) -> None:
    """Move the slots to the cluster at the addresses STANDBY, once it has caught up.

    All its nodes must be healthy, and have the settings of the source.

    \b
    Example:
      fastkv shard split finish d1:9001
    """
    clusters = Clusters(timeout_s)
    with exit_on_error(as_json=as_json):
        found = asyncio.run(until_done(partial(clusters.identify, standby), wait_s, report))
        named = asyncio.run(clusters.identify(source)).cluster if source else None
        step = steps.Finish(clusters, found.cluster, named, max_lag_ms, report).step
        _print_new_shard(asyncio.run(until_done(step, wait_s, report)), as_json)


@split.command()
@shard_option
@click.option(
    "--force", is_flag=True,
    help="Take released slots back from a standby that is destroyed. Its writes are lost. Delete its data.",
)  # fmt: skip
@wait_option()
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
        found = asyncio.run(clusters.select(endpoints, name))
        cancelling = steps.Cancel(clusters, found.shards[0] if found.role == STANDBY else found.cluster, force=force)
        source = asyncio.run(until_done(cancelling.step, wait_s, report))
    if not cancelling.moving:
        report(f"shard {source.name} has no split in progress, so nothing was done")
    print_shards([source], as_json)
