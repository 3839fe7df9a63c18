"""`fastkv inspect status`: each node's health and the current leader."""

from functools import partial
from typing import Any

import click

from fastkv.cli.inspect.formatting import run_or_repeat, watch_option
from fastkv.cli.node_report import report_nodes
from fastkv.cli.options import endpoints_option, json_option, timeout_option
from fastkv.cli.output import Exit, print_table
from fastkv.cli.scope import Scope, shard_scope
from fastkv.errors import FastKVError

HEADINGS = ("node", "address", "state", "term", "commit", "applied", "revision", "keys", "log", "engine", "health")


@click.command()
@endpoints_option
@timeout_option
@watch_option
@json_option
@shard_scope(Scope.ONE)
def status(endpoints: str, timeout_s: float, every_s: float | None, as_json: bool) -> None:
    """Show each node's health and the current leader.

    Exit status: 0 all nodes are healthy, 1 a node has a problem such as a full disk or quota, 4 no leader.

    \b
    Example:
      fastkv inspect status
      fastkv inspect status --watch 1
    """
    collect = partial(cluster_health, timeout_s=timeout_s)
    run_or_repeat(partial(report_nodes, endpoints, timeout_s, collect, _show, _exit_status, as_json=as_json), every_s)


def _exit_status(view: dict[str, Any]) -> Exit:
    if view["leader"] is None:
        return Exit.UNREACHABLE
    return Exit.DONE if all(node["health"] == "ok" for node in view["nodes"]) else Exit.FAILED


def cluster_health(endpoints: str, timeout_s: float) -> dict[str, Any]:
    """Return each member's own health report and the leader that the members report."""
    from fastkv.cli.node_status import leader_among, member_statuses, unreachable_ids

    results = member_statuses(endpoints, timeout_s)
    ids = unreachable_ids(results)
    nodes = [_node(endpoint, result, ids.get(endpoint)) for endpoint, result in results.items()]
    return {"leader": leader_among(results.values()), "nodes": nodes}


def _node(endpoint: str, result: dict[str, Any] | FastKVError, known_id: str | None) -> dict[str, Any]:
    if isinstance(result, FastKVError):
        nothing = dict.fromkeys(("term", "commit_index", "applied_index", "revision", "keys", "log_bytes", "engine"))
        unreachable = {"id": known_id, "address": endpoint, "state": "Unreachable", **nothing, "databases": None}
        return {**unreachable, "health": "unreachable", "problems": [str(result)]}
    from fastkv.cli.node_status import own_state

    health = result["health"]
    failed = [name for name, passed in health["checks"].items() if not passed]
    is_degraded = health["status"] == "ok" and (health.get("refuses_writes") or health.get("one_way_links"))
    return {
        "id": result["local_node_id"],
        "address": endpoint,
        "state": own_state(result)[0],
        "term": health["term"],
        **{name: health[name] for name in ("commit_index", "applied_index", "revision", "keys", "log_bytes")},
        "engine": health["engine"],
        "databases": health.get("databases"),
        "health": "degraded" if is_degraded else health["status"],
        "problems": [*(f"check {name!r} failed" for name in failed), *health["problems"]],
    }


def _show(view: dict[str, Any]) -> None:
    rows = []
    for node in view["nodes"]:
        numbers = [node[name] for name in ("term", "commit_index", "applied_index", "revision", "keys")]
        log = "" if node["log_bytes"] is None else f"{node['log_bytes'] / (1 << 20):,.0f} MiB"
        cells = [node["id"] or "-", node["address"], node["state"], *("" if n is None else f"{n:,}" for n in numbers)]
        style = "green" if node["state"] == "Leader" else None
        rows.append(([*cells, log, node["engine"] or "", node["health"]], style if node["health"] == "ok" else "red"))
    print_table(HEADINGS, rows)
    for node in view["nodes"]:
        for problem in node["problems"]:
            click.echo(f"{node['id'] or node['address']}: {problem}")
    reports = [node for node in view["nodes"] if node["databases"] is not None]
    databases = max(reports, key=lambda node: node["applied_index"])["databases"] if reports else {}
    if databases.keys() - {"0"}:
        click.echo("keys by database: " + ", ".join(f"db{db} {count:,}" for db, count in databases.items()))
    click.echo(f"leader: {view['leader'] or 'none'}")
