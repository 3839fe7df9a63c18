"""`fastkv shard status`: what each cluster says about itself, and what to do next."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import combinations
from typing import Any

from fastkv.cli.node_status import fetch_statuses
from fastkv.cli.shard.clusters import Clusters, endpoints_of
from fastkv.client.addresses import parse_endpoints
from fastkv.errors import FastKVError, PermissionDenied
from fastkv.shard_map import Shard, format_slots, parse_slots, resolve
from fastkv.wire.shards import STANDBY

ADVICE = {
    "unsharded": "is not sharded; `fastkv shard init` makes it a shard",
    "splitting": "is splitting off {moving}, and still serves them. Forward: restore a standby from a new backup, and "
    "run `fastkv shard split finish`. Back: `fastkv shard split cancel --shard {name}`",
    "released": "has released {moving}, which wait until their standby takes them over. Forward: get a majority of "
    "both running. Back: `fastkv shard split cancel --shard {name}`, with --force if the standby is destroyed",
    "standby": "replays the log of {source}. Forward: `fastkv shard split finish {endpoints}`. Back: `fastkv shard "
    "split cancel --shard {source}`",
    "sweeping": "serves its slots, and is deleting the keys of other shards. That ends by itself",
    "cancelled": "was the standby of a cancelled split. Stop its nodes, and delete their data",
    "restored": "was restored. Forward: `fastkv shard init` with all shards. Back: stop its nodes",
    "unreachable": "does not serve its slots. Start a majority of its nodes, or restore it and run `fastkv shard init`",
}


async def survey(clusters: Clusters, endpoints: str) -> list[dict[str, Any]]:
    """Describe all shards, and any other cluster among the endpoints."""
    found = await clusters.at_endpoints(endpoints)
    listed = {shard.name: shard for shard in resolve(shard for each in found for shard in each.shards)}
    listed |= {each.cluster.name: each.cluster for each in found}
    rows = await asyncio.gather(*(_describe(clusters, shard) for shard in listed.values()))
    for one, other in combinations([row for row in rows if row["state"] != "unreachable"], 2):
        if shared := parse_slots(one["slots"]) & parse_slots(other["slots"]):
            older, newer = sorted((one, other), key=lambda row: row["epoch"])
            if older["state"] != "splitting":       # otherwise it has released them between the two requests
                older["problems"].append(f"slots {format_slots(shared)} now belong to {newer['name']}: stop this shard")
    return rows


async def _describe(clusters: Clusters, shard: Shard) -> dict[str, Any]:
    endpoints = endpoints_of(shard)
    row: dict[str, Any] = shard.to_json() | {"state": "unreachable", "leader": None, "keys": None, "live_bytes": None}
    problems, words = [], {"name": shard.name, "endpoints": endpoints}
    try:
        found = await clusters.describe(endpoints)
        row |= found.cluster.to_json() | {"state": found.state, "leader": found.leader}
        if (record := found.record) is not None:
            words |= {"source": record.own.name, "moving": format_slots(record.split.slots) if record.split else ""}
        with suppress(PermissionDenied):        # the rest needs no permission
            async with clusters.connect(endpoints, timeout=clusters.timeout_s) as kv:
                row["live_bytes"] = (await kv.admin({"do": "quotas"}))["cluster"]["live_bytes"]
            if found.role == STANDBY:
                row["replay"] = await clusters.change(found.cluster, "progress")
    except FastKVError as error:
        problems.append(str(error))
    for address, status in (await fetch_statuses(parse_endpoints(endpoints), min(clusters.timeout_s, 2))).items():
        problems += [f"{address}: {status}"] if isinstance(status, FastKVError) else status["health"]["problems"]
        if not isinstance(status, FastKVError) and status["is_leader"]:
            row["keys"] = status["health"]["keys"]
    return row | {"problems": list(dict.fromkeys(problems)), "advice": ADVICE.get(row["state"], "").format_map(words)}
