"""The `fastkv site` commands: their options and their output."""

import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

from fastkv.cli.options import NonEmptyPath, Seconds, cluster_options
from fastkv.cli.output import Exit, exit_on_error, fail, print_table, warn
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.site.failures import Failures
from fastkv.cli.site.promote import Promotion, plan_promotion
from fastkv.cli.site.rejoin import Rejoin
from fastkv.cli.site.status import ClusterStatus, find_status
from fastkv.cli.site.survey import Cluster, Report, find_clusters, lists_other_shards, sites_of
from fastkv.cli.site.switch import check_switch, switch
from fastkv.errors import Unavailable

SPLIT_STATES = ("splitting", "released")


def _wait_option[Function: Callable[..., Any]](default_s: float, text: str) -> Callable[[Function], Function]:
    return click.option(
        "--wait", "wait_s", type=Seconds(min=0.1), default=default_s, show_default=True, metavar="SECONDS", help=text
    )


def _reporter(as_json: bool) -> Report:
    return lambda line: click.echo(line, err=as_json)


def _find(endpoints: str, timeout_s: float, failures: Failures, as_json: bool) -> Iterator[dict[str, Cluster]]:
    """Yield the clusters and, once the caller has handled them, the shards that their nodes have learned of since.

    A restarted node may not apply its shard record until it has a leader, which the caller waits for or creates.
    """
    known = failures.clusters
    while not known or any(lists_other_shards(cluster, known) for cluster in known.values()):
        with exit_on_error(as_json=as_json):
            found = {name: each for name, each in find_clusters(endpoints, timeout_s).items() if name not in known}
            if not found:
                raise Unavailable("the shards have changed meanwhile, so one may be left out; repeat the command")
        known |= found
        yield found


def _confirm(question: str, failures: Failures, as_json: bool) -> None:
    """Exit unless the operator agrees."""
    for line in failures.describe():
        warn(f"skipping {line}")
    if as_json or not sys.stdin.isatty():
        fail("nothing was changed: pass --yes to confirm", "NOT_CONFIRMED", Exit.USAGE, as_json=as_json)
    click.confirm(question, abort=True)


@click.group()
def site() -> None:
    """Show the sites, and move the voters to another one. These commands cover all shards.

    If a shard fails, they continue with the others, name it, and exit with a failure. Repeat the command to finish.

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

    The exit status is 0 only if a quorum confirms the leader, and no other site is seen to take writes.

    \b
    Example:
      fastkv site status --json
    """
    failures = Failures()
    found: list[ClusterStatus] = []
    for clusters in _find(endpoints, timeout_s, failures, as_json):
        found += failures.each(clusters, find_status).values()
    if found and not as_json:
        _print_status(found)
    for each in found:
        for warning in each.warnings:
            warn(each.cluster.label + warning)
        if each.error is not None:
            failures.add(each.cluster.name, each.error)
    failures.finish({"clusters": [each.to_json() for each in found]}, as_json=as_json)


def _print_status(clusters: list[ClusterStatus]) -> None:
    rows = []
    for found in clusters:
        for each in sites_of(found.view).values():
            state = each["state"] if found.is_confirmed else f"{each['state']}?"
            lag = "unknown" if each["lag_s"] is None else f"{each['lag_s']:.2f}"
            reachable = f"{len(each['reachable'])} of {len(each['members'])}"
            cells = found.cluster.name, each["name"], state, reachable, lag, ", ".join(each["members"])
            rows.append((cells, {"active": "green", "superseded": "red"}.get(state)))
    kind = "shard" if any(found.cluster.is_shard for found in clusters) else "cluster"
    print_table((kind, "site", "state", "reachable", "lag, s", "members"), rows)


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
    failures = Failures()
    leaders: dict[str, str] = {}
    for clusters in _find(endpoints, timeout_s, failures, as_json):
        ready = failures.each(clusters, lambda cluster: check_switch(cluster, name))
        leaders |= failures.each(ready, lambda cluster: switch(cluster, name, wait_s, _reporter(as_json)))
    failures.finish({"site": name, "leaders": leaders}, as_json=as_json)


@site.command(name="promote")
@click.argument("name")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@_wait_option(30.0, "How long to wait for each shard's new leader.")
@cluster_options
@shard_scope(Scope.ALL)
def promote_site(name: str, yes: bool, wait_s: float, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Make site NAME the cluster after the active site is lost. The writes that have not reached it are lost.

    Pass its nodes as --endpoints. The command refuses while they reach the active site. A site that is only cut off
    keeps serving its own clients until its first contact with the promoted one, so stop it if you can.

    The last promotion wins. So while another site is unreachable, and may have been promoted, the command promotes
    even the active site again, which loses none of its writes.

    \b
    Example:
      fastkv site promote b --endpoints localhost:9004,localhost:9005,localhost:9006
    """
    report, failures = _reporter(as_json), Failures()
    started: dict[str, Promotion] = {}
    leaders: dict[str, str] = {}
    for clusters in _find(endpoints, timeout_s, failures, as_json):
        plans = failures.each(clusters, lambda cluster: plan_promotion(cluster, name, wait_s))
        for cluster, plan in plans.items():
            if strangers := clusters[cluster].describe_strangers():
                warn(clusters[cluster].label + strangers)
            report(plan.describe())
        if not yes and any(plan.source for plan in plans.values()):
            _confirm(f"Promote site {name}?", failures, as_json)
        campaigning = failures.each(plans, Promotion.start)     # the shards hold their elections at the same time
        leaders |= failures.each(campaigning, lambda plan: plan.wait(wait_s, report))
        started |= campaigning
    shards = [shard for plan in started.values() if plan.source for shard in plan.source.status.get("shards", ())]
    if splitting := sorted({shard["name"] for shard in shards if shard["state"] in SPLIT_STATES}):
        warn(f"the split of {', '.join(splitting)} may have lost steps: see `fastkv shard status`, and cancel it")
    promoted = [started[cluster].to_json() for cluster in leaders]
    failures.finish({"site": name, "leaders": leaders, "clusters": promoted}, as_json=as_json)


@site.command(name="rejoin")
@click.argument("name")
@click.option(
    "--save", "file", type=NonEmptyPath(dir_okay=False), metavar="FILE",
    help="The new RDB file for the keys. Each shard gets its own, named like FILE-SHARD.rdb. [default: lost-TIME.rdb]",
)  # fmt: skip
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@_wait_option(600.0, "How long to wait for each shard's nodes to catch up.")
@cluster_options
@shard_scope(Scope.ALL)
def rejoin_site(
    name: str, file: Path | None, yes: bool, wait_s: float, endpoints: str, timeout_s: float, as_json: bool
) -> None:
    """Let the nodes of site NAME follow the site that was promoted without them.

    The command must reach both sites. It reports what only these nodes have, and asks for confirmation. It saves their
    changed keys in a file that `fastkv import` reads. Their deletions and quotas are discarded, and listed in
    FILE.discarded.jsonl. The nodes then delete their data, restart, and copy the active site's. If a node is down, the
    exit status is 1: repeat the command when it is back.

    \b
    Example:
      fastkv site rejoin a --save lost.rdb
    """
    path = file or Path(time.strftime("lost-%Y-%m-%d-%H%M%S.rdb", time.gmtime()))
    report, failures = _reporter(as_json), Failures()
    rejoins: list[Rejoin] = []
    for clusters in _find(endpoints, timeout_s, failures, as_json):
        plans = failures.each(clusters, lambda cluster: Rejoin(cluster, name, path, report))
        for plan in plans.values():
            plan.announce()
        if not yes and any(plan.diverged for plan in plans.values()):
            _confirm(f"Delete the data of site {name}?", failures, as_json)
        started = failures.each(plans, Rejoin.start)
        failures.each(started, lambda plan: plan.wait(wait_s))
        rejoins += started.values()
    failures.finish({"site": name, "clusters": [plan.to_json() for plan in rejoins]}, as_json=as_json)
