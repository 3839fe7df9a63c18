"""The options and the output that the shard commands share."""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import count
from typing import Any

import click

from fastkv.cli.options import Seconds
from fastkv.cli.output import print_json
from fastkv.model.shard_map import Shard

wait_option = partial(
    click.option, "--wait", "wait_s", type=Seconds(min=0.1), default=600.0, show_default=True, metavar="SECONDS",
    help="How long to wait for the clusters.",
)  # fmt: skip


def deploy_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of `deploy.Launch`."""
    deploy = click.option(
        "--deploy", metavar="COMMAND",
        help="A shell command that restores and starts one node elsewhere. It gets the backup on standard input, and "
        "the variables SHARD, NODE, HOST and FLAGS, which has the flags for `fastkv snapshot restore`. "
        "[default: run the nodes on this machine, until `fastkv cluster stop --data-dir`]",
    )  # fmt: skip
    port = click.option(
        "--base-redis-cluster-port", "base_port", type=click.IntRange(1, 65535), metavar="PORT",
        help="Without --deploy, the Redis Cluster port of the first node. Others use the following ports.",
    )  # fmt: skip
    return deploy(port(command))


def ports_from(base_port: int | None) -> Iterator[int]:
    """Return the ports that --base-redis-cluster-port selects."""
    return count(base_port) if base_port else iter(())


def report(text: str) -> None:
    """Print progress."""
    click.echo(text, err=True)


def print_shards(shards: Iterable[Shard], as_json: bool) -> None:
    """Print the slots that shards have after a command."""
    if as_json:
        print_json({"shards": [shard.to_json() for shard in shards]})
        return
    for shard in shards:
        click.echo(f"shard {shard.name} serves slots {shard.slots_text}")
