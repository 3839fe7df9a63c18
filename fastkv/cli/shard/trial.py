"""Before the first split: reports the requests since `fastkv shard init` that the split would break."""

import asyncio
import sys
import time
from collections.abc import Iterator
from typing import Any

import click

from fastkv.cli.output import Exit, escape_for_terminal, fail
from fastkv.cli.shard.clusters import Clusters
from fastkv.errors import FastKVError
from fastkv.model.shard_map import ALL_SLOTS, Shard, ShardStage
from fastkv.wire.shards import Description

LATE_START_S = 60
"""A record that starts this much later than another node's is reported as incomplete."""

yes_option = click.option("--yes", is_flag=True, help="Confirm the first split, which otherwise prompts.")


def confirm_first_split(clusters: Clusters, source: Description, *, confirmed: bool, as_json: bool) -> None:
    """Print the report, unless this is a later split or has begun. Exit unless the user confirms."""
    if source.state not in (ShardStage.SERVING, ShardStage.SWEEPING) or source.cluster.slots != ALL_SLOTS:
        return
    try:
        lines = list(_describe(asyncio.run(_fetch(clusters, source.cluster))))
    except FastKVError as error:
        lines = [f"warning: cannot ask the nodes which requests a split would break: {error}"]
    for line in lines:
        click.echo(escape_for_terminal(line.encode()), err=True)
    if confirmed:
        return
    if as_json or not sys.stdin.isatty():
        message = "shards never merge, and nothing was changed: pass --yes to confirm the first split"
        fail(message, "NOT_CONFIRMED", Exit.USAGE, as_json=as_json)
    click.confirm(f"Shards never merge. Split shard {source.cluster.name}?", abort=True, err=True)


async def _fetch(clusters: Clusters, shard: Shard) -> dict[str, Any]:
    async with await clusters.client(shard) as kv:
        return await kv.admin({"do": "trial"})


def _describe(report: dict[str, Any]) -> Iterator[str]:
    since = report["since"]
    findings = [row for row in report["findings"] if row["fails"]]      # release 0.6 also lists mere changes
    began = min(since.values(), default=time.time())
    if findings:
        yield f"Seen since {_format_time(began)}, and will fail after the split:"
    else:
        yield f"No request since {_format_time(began)} is known to fail after a split."
    for row in findings:
        yield f"  {row['what']} ({row['count']:,}): {row['effect']}"
        yield f"    example: {row['example']}"
    for node, started in since.items():
        if started > began + LATE_START_S:
            yield f"warning: {node} has recorded its requests only since {_format_time(started)}"
    if report["missing"]:
        yield f"warning: the requests to {', '.join(report['missing'])} are unknown, because there was no answer"


def _format_time(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(seconds))
