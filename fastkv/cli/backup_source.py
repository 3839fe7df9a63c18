"""Selects the node to take a backup from, preferring a follower to keep load off the leader.

If a node refuses or fails during the transfer, the next node starts a new backup.
"""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any

import click

from fastkv.cli.client_factory import client_tls, credentials, trusted_network
from fastkv.cli.node_status import fetch_statuses, query_endpoints
from fastkv.client import AsyncClient
from fastkv.client.addresses import Address, parse_endpoints
from fastkv.client.backup import Download
from fastkv.client.loops import new_event_loop
from fastkv.client.settings import Settings
from fastkv.errors import (
    ChangeRefused,
    FastKVError,
    NotDone,
    Timeout,
    Unavailable,
    WrongCluster,
)
from fastkv.wire.client import RESERVE_CLIENT_ID
from fastkv.wire.shards import Ask

CONNECT_TIMEOUT_S = 3.0
BACKUP_TIMEOUT_S = 600.0
REPORT_TIMEOUT_S = 15.0


def fetch_backup[T](
    endpoints: str, cluster: str, stale: bool, timeout_s: float, receive: Callable[[Download, int], T]
) -> T:
    """Call `receive` with a node's backup and its cluster time lag in milliseconds, and return the result.

    The next node is tried if `receive` raises Unavailable or Timeout. Raises Unavailable if no node can create a
    backup, WrongCluster if the nodes belong to another cluster, and any other error from `receive`.
    """
    settings = Settings(
        connect_timeout_s=CONNECT_TIMEOUT_S, cluster=cluster, follow_leader=False, tls=client_tls(),
        trusted_network=trusted_network(), client_id=RESERVE_CLIENT_ID,
    )  # fmt: skip
    settings = replace(settings, credentials=credentials())
    failures: dict[str, FastKVError] = {}
    for address, lag_ms in _run(_rank_sources(parse_endpoints(endpoints))):
        try:
            download = _run(Download.open(address, settings, stale=stale, timeout_s=timeout_s))
        except (NotDone, WrongCluster, ChangeRefused) as error:
            failures[str(address)] = error
            continue
        try:
            return receive(download, lag_ms)
        except (Unavailable, Timeout) as error:
            failures[str(address)] = error
        finally:
            download.close()
    if len(failures) == 1 or len({type(error) for error in failures.values()}) == 1:
        kind = type(next(iter(failures.values())))
    else:
        kind = Unavailable
    causes = "; ".join(f"{address}: {error}" for address, error in failures.items())
    raise kind(f"backup failed on every node: {causes}")


def report_backup(endpoints: str, saved: dict[str, Any]) -> None:
    """Tell the nodes that a backup is verified and stored, for their metric.

    Only shards have an alert on that metric, so only a shard's failure causes a warning.
    """

    async def report(kv: AsyncClient) -> None:
        found = (await kv._router.seed.describe(None, Ask.DESCRIPTION)).cluster.name
        if found != saved["cluster"]:
            raise WrongCluster(f"the node belongs to cluster {found!r}")
        await kv.admin({"do": "backup_saved"})

    outcomes = list(query_endpoints(endpoints, REPORT_TIMEOUT_S, report).values())
    if "shard" in saved and all(isinstance(outcome, FastKVError) for outcome in outcomes):
        click.echo(f"warning: no node of {saved['cluster']} has recorded this backup: {outcomes[0]}", err=True)


def _run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(coroutine)


async def _rank_sources(addresses: list[Address]) -> list[tuple[Address, int]]:
    """Return healthy followers, then healthy leaders, then the rest, each with its reported cluster time lag."""
    statuses = await fetch_statuses(addresses, CONNECT_TIMEOUT_S)

    def rank(address: Address) -> int:
        status = statuses[str(address)]
        if isinstance(status, FastKVError):
            return 3
        return (1 if status["is_leader"] else 0) if status["health"]["status"] == "ok" else 2

    def lag_ms(address: Address) -> int:
        status = statuses[str(address)]
        if isinstance(status, FastKVError):
            return 0
        return int(status.get("time_lag_ms", 0)) + int(status.get("time_offset_ms", 0))

    return [(address, lag_ms(address)) for address in sorted(addresses, key=rank)]
