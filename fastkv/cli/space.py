"""`fastkv quota` and `fastkv defrag`: limiting the data, and returning unused space to the disk."""

import asyncio
import sys
from typing import Any

import click

from fastkv.cli.client_factory import connect, selected_db
from fastkv.cli.node_status import member_addresses
from fastkv.cli.options import Seconds, cluster_options, db_option, endpoints_option, json_option
from fastkv.cli.output import (
    COVERED_SHARD,
    Exit,
    exit_on_error,
    exit_status_for,
    format_size,
    print_error,
    print_json,
    print_table,
)
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.shard_choice import connect_to_shard, each_shard
from fastkv.errors import FastKVError

POLICIES = ("noeviction", "volatile-ttl", "volatile-lru", "volatile-random", "allkeys-lru", "allkeys-random")
"""Those of `_core/state/capacity/quotas.pyx`, which a client-only installation cannot import."""
STATUS_TIMEOUT_S = 5.0


@click.group()
def quota() -> None:
    """Show and limit the size of the data, and let a database evict keys.

    \b
    Example:
      fastkv quota list
      fastkv quota set 20GiB
      fastkv quota set 1GiB --db 1 --policy allkeys-lru
    """


@quota.command(name="list")
@cluster_options
@shard_scope(Scope.ONE)
def list_quotas(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """List the live bytes, quota and eviction policy of the cluster and of each database in use.

    \b
    Example:
      fastkv quota list --json
    """
    _execute({"do": "quotas"}, endpoints, timeout_s, as_json)


@quota.command(name="set")
@click.argument("size", required=False)
@db_option("The database. Without it, the quota is for the whole cluster.")
@click.option("--policy", type=click.Choice(POLICIES), help="Which keys the database evicts to stay within the quotas.")
@cluster_options
@shard_scope(Scope.NAMED)
def set_quota(size: str | None, policy: str | None, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Set a quota of SIZE, such as 500MiB, or an eviction policy. A SIZE of 0 removes the quota.

    At its quota, a database evicts keys if it has a policy, and otherwise refuses the writes that add data.

    Each shard has its own quotas. If there are several, this requires --shard.

    \b
    Example:
      fastkv quota set 20GiB
      fastkv quota set 1GiB --db 1 --policy allkeys-lru
      fastkv quota set 0 --db 1 --policy noeviction
    """
    db = selected_db()
    if size is None and policy is None:
        raise click.UsageError("give a SIZE, --policy, or both")
    if policy is not None and db is None:
        raise click.UsageError("--policy requires --db: each database opts in to eviction by itself")
    _execute({"do": "quota", "db": db, "bytes": size, "policy": policy}, endpoints, timeout_s, as_json)


def _execute(request: dict[str, Any], endpoints: str, timeout_s: float, as_json: bool) -> None:
    with exit_on_error(as_json=as_json), connect_to_shard(endpoints, timeout_s) as kv:
        response = kv.admin(request)
    if as_json:
        print_json(response)
        return
    scopes = {"cluster": response["cluster"], **{f"database {db}": one for db, one in response["databases"].items()}}
    rows = []
    for name, one in scopes.items():
        limit = format_size(one["quota_bytes"]) + (" (full)" if one["full"] else "") if one["quota_bytes"] else "none"
        cells = name, format_size(one["live_bytes"]), limit, one.get("policy", ""), str(one.get("evicted_keys", ""))
        rows.append((cells, "red" if one["full"] else None))
    print_table(("scope", "live", "quota", "policy", "evicted"), rows)


@click.command()
@endpoints_option
@click.option(
    "--timeout", "timeout_s", type=Seconds(min=0, min_open=True), default=3600.0, show_default=True,
    metavar="SECONDS", help="How long to wait for each node. The node continues after that.",
)  # fmt: skip
@json_option
@shard_scope(Scope.ALL | Scope.NAMED)
def defrag(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Return the space of deleted data to the disk, on one member after another. They keep serving.

    This also works on a full disk. A node does it by itself when most of its store is unused. Without --shard, this
    covers all shards.

    \b
    Example:
      fastkv defrag
    """
    status_timeout_s = min(timeout_s, STATUS_TIMEOUT_S)
    status = Exit.DONE
    with exit_on_error(as_json=as_json):
        for shard_endpoints in each_shard(endpoints, status_timeout_s):
            for address in asyncio.run(member_addresses(shard_endpoints, status_timeout_s)):
                status = _defragment(str(address), timeout_s, as_json) or status
    sys.exit(status)


def _defragment(address: str, timeout_s: float, as_json: bool) -> Exit:
    """Defragment one node, print the result or the error, and return the exit status."""
    try:
        with connect(address, timeout=min(timeout_s, STATUS_TIMEOUT_S), follow_leader=False) as kv:
            kv.status()     # so that an unreachable node does not take the whole timeout
            result = kv.admin({"do": "defrag"}, timeout=timeout_s)
    except FastKVError as error:
        shard = click.get_current_context().meta[COVERED_SHARD]
        print_error(f"{address}{shard and f' of shard {shard}'}: {error}", error.code, as_json=as_json)
        return exit_status_for(error)
    if as_json:
        print_json(result)
    else:
        before, after = format_size(result["bytes_before"]), format_size(result["bytes_after"])
        click.echo(f"{result['node']}: the store went from {before} to {after}")
    return Exit.DONE
