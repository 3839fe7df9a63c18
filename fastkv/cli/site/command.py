"""The `fastkv site` commands: their options and their output."""

import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from fastkv.cli.options import NonEmptyPath, Seconds, cluster_options
from fastkv.cli.output import Exit, exit_on_error, fail, print_json, print_table, warn
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.site.promote import plan_promotion, promote
from fastkv.cli.site.rejoin import rejoin
from fastkv.cli.site.survey import Cluster, Report, find_clusters, newest, sites_of
from fastkv.cli.site.switch import switch

SPLIT_STATES = ("splitting", "released")


def _wait_option[Function: Callable[..., Any]](default_s: float, text: str) -> Callable[[Function], Function]:
    return click.option(
        "--wait", "wait_s", type=Seconds(min=0.1), default=default_s, show_default=True, metavar="SECONDS", help=text
    )


def _reporter(as_json: bool) -> Report:
    return lambda line: click.echo(line, err=as_json)


@click.group()
def site() -> None:
    """Show the sites, and move the voters to another one. These commands cover all shards.

    \b
    Example:
      fastkv site status
      fastkv site switch b
    """


@site.command()
@cluster_options
@shard_scope(Scope.ALL)
def status(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Show each site's state, its reachable members and its lag: the seconds of writes that a promotion would lose.

    \b
    Example:
      fastkv site status --json
    """
    with exit_on_error(as_json=as_json):
        clusters = find_clusters(endpoints, timeout_s)
        described = [_describe(cluster) for cluster in clusters]
    if as_json:
        print_json({"clusters": described})
        return
    rows = []
    for found in described:
        for each in found["sites"]:
            lag = "unknown" if each["lag_s"] is None else f"{each['lag_s']:.2f}"
            reachable = f"{len(each['reachable'])} of {len(each['members'])}"
            cells = found["cluster"], each["name"], each["state"], reachable, lag, ", ".join(each["members"])
            rows.append((cells, {"active": "green", "superseded": "red"}.get(each["state"])))
    kind = "shard" if clusters[0].is_shard else "cluster"
    print_table((kind, "site", "state", "reachable", "lag, s", "members"), rows)
    for cluster, found in zip(clusters, described, strict=True):
        if found["leader"] is None:
            warn(f"{cluster.label}there is no leader; this is the view of {found['node']}")
        if found["superseded"]:
            warn(f"{cluster.label}{', '.join(found['superseded'])} serve nothing; see `fastkv site rejoin --help`")


def _describe(cluster: Cluster) -> dict[str, Any]:
    nodes = cluster.require_answers()
    view = newest(nodes)
    return {
        "cluster": cluster.name,
        "node": view.node_id,
        "leader": view.status["health"]["leader"],
        "sites": list(sites_of(view).values()),
        "superseded": [node.node_id for node in nodes if node.status["site"]["is_superseded"]],
    }


@site.command(name="switch")
@click.argument("name")
@_wait_option(15.0, "How long to wait for each shard's new leader.")
@cluster_options
@shard_scope(Scope.ALL)
def switch_site(name: str, wait_s: float, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Make the members of site NAME the voters, and the others learners. No write is lost.

    The command refuses while the site lags or lacks a majority. If it is interrupted, repeat it. To switch back, run it
    with the other name.

    \b
    Example:
      fastkv site switch b
    """
    with exit_on_error(as_json=as_json):
        leaders = switch(find_clusters(endpoints, timeout_s), name, wait_s, _reporter(as_json))
    if as_json:
        print_json({"site": name, "leaders": leaders})


@site.command(name="promote")
@click.argument("name")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@_wait_option(30.0, "How long to wait for the new leaders.")
@cluster_options
@shard_scope(Scope.ALL)
def promote_site(name: str, yes: bool, wait_s: float, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Make site NAME the cluster after the active site is lost. The writes that have not reached it are lost.

    Pass its nodes as --endpoints. The command refuses while they reach the active site. A site that is only cut off
    keeps serving its own clients until its first contact with the promoted one, so stop it if you can.

    \b
    Example:
      fastkv site promote b --endpoints localhost:9004,localhost:9005,localhost:9006
    """
    report = _reporter(as_json)
    with exit_on_error(as_json=as_json):
        plans = [plan_promotion(cluster, name) for cluster in find_clusters(endpoints, timeout_s)]
        for plan in plans:
            report(plan.describe())
        if not yes and any(plan.source for plan in plans):
            if as_json or not sys.stdin.isatty():
                fail("nothing was changed: pass --yes to confirm", "NOT_CONFIRMED", Exit.USAGE, as_json=as_json)
            click.confirm(f"Promote site {name}?", abort=True)
        leaders = promote(plans, name, wait_s, report)
    shards = [shard for plan in plans if plan.source for shard in plan.source.status.get("shards", ())]
    if splitting := sorted({shard["name"] for shard in shards if shard["state"] in SPLIT_STATES}):
        warn(f"the split of {', '.join(splitting)} may have lost steps: see `fastkv shard status`, and cancel it")
    if as_json:
        print_json({"site": name, "leaders": leaders, "clusters": [plan.to_json() for plan in plans]})


@site.command(name="rejoin")
@click.argument("name")
@click.option(
    "--save", "file", type=NonEmptyPath(dir_okay=False), metavar="FILE",
    help="The new RDB file for the keys. Each shard gets its own, named like FILE-SHARD.rdb. [default: lost-TIME.rdb]",
)  # fmt: skip
@_wait_option(600.0, "How long to wait for each shard's nodes to catch up.")
@cluster_options
@shard_scope(Scope.ALL)
def rejoin_site(name: str, file: Path | None, wait_s: float, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Let the nodes of site NAME follow the site that was promoted without them.

    First the command saves the keys that only they had changed, in a file that `fastkv import` reads. The nodes then
    delete their data, restart, and copy the active site's. If a node is down, the exit status is 1: repeat the command
    when it is back.

    \b
    Example:
      fastkv site rejoin a --save lost.rdb
    """
    file = file or Path(time.strftime("lost-%Y-%m-%d-%H%M%S.rdb", time.gmtime()))
    with exit_on_error(as_json=as_json):
        results = [rejoin(each, name, file, wait_s, _reporter(as_json)) for each in find_clusters(endpoints, timeout_s)]
    if as_json:
        print_json({"site": name, "clusters": results})
    if missing := [node_id for result in results for node_id in result["missing"]]:
        warn(f"no answer from {', '.join(missing)}; repeat the command when they are back")
        sys.exit(Exit.FAILED)
