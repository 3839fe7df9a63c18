"""`fastkv shard init`: decides which cluster gets which slots, and tells each of them."""

from __future__ import annotations

import json
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import combinations

from fastkv.cli.import_export.follow.target import STATE_KEY
from fastkv.cli.import_export.resp_client import RespClient
from fastkv.cli.shard.clusters import Clusters, endpoints_of
from fastkv.errors import ChangeRefused
from fastkv.shard_map import (
    MAX_SHARDS,
    SLOT_COUNT,
    Shard,
    ShardRecord,
    format_slots,
    missing_slots,
    parse_slots,
    resolve,
    slot_range,
)
from fastkv.wire.shards import ACTIVE, STANDBY, Description

RUNNING = 1 << 62
"""The epoch of a claim that no other may override."""


async def initialize(clusters: Clusters, addresses: Sequence[str]) -> list[Shard]:
    """Make the clusters at these addresses the shards of one deployment, and return them."""
    found = [await clusters.describe(each) for each in addresses]
    new = [each.cluster for each in found if each.record is None and len(found) > 1]
    followed = {each.name: _followed_slots(clusters, each) for each in new if await _has_keys(clusters, each)}
    records = plan(found, followed)
    for each, record in zip(found, records, strict=True):
        await clusters.change(each.cluster, "init", record=record.to_json(), if_version=each.version)
    return resolve(record.own for record in records)


async def _has_keys(clusters: Clusters, cluster: Shard) -> bool:
    async with clusters.connect(endpoints_of(cluster), timeout=clusters.timeout_s) as kv:
        return bool((await kv.status())["health"]["keys"])


def _followed_slots(clusters: Clusters, cluster: Shard) -> int:
    """Return the slots of the Redis shard from which a cluster's keys are. Raise ChangeRefused if there is none."""
    with RespClient(endpoints_of(cluster), clusters.timeout_s) as client:
        state = client.run(0, lambda connection: connection.call("HGET", STATE_KEY, "state"), what="the import's state")
    if state is None:
        raise ChangeRefused(f"cluster {cluster.name!r} has keys: initialize it alone, and use `fastkv shard split`")
    if not (slots := json.loads(state).get("slots")):
        raise ChangeRefused(f"cluster {cluster.name!r} has not finished `fastkv import --cutover --allow-partial`")
    return parse_slots(slots)


def plan(found: Sequence[Description], followed: Mapping[str, int]) -> list[ShardRecord]:
    """Return the new record of each cluster. Raise ChangeRefused if they do not fit together.

    `followed` has the slots of the copies of a Redis Cluster. Their sweep deletes the import's state.
    """
    names = [each.cluster.name for each in found]
    if len(set(names)) < len(names) or len(names) > MAX_SHARDS:
        raise ChangeRefused(f"list up to {MAX_SHARDS} clusters once each, with distinct names, not {', '.join(names)}")
    if standbys := [each.cluster.name for each in found if each.role == STANDBY]:
        raise ChangeRefused(f"cluster {standbys[0]!r} is a standby: use `fastkv shard split finish`, or omit it")
    old = {each.cluster.name: each.record for each in found if each.record is not None}
    deployments = {record.deployment for record in old.values()} or {secrets.token_hex(8)}
    if len(deployments) > 1:
        raise ChangeRefused(f"clusters {', '.join(old)} were not initialized together, and shards never merge")
    slots = _resolve_claims(found, followed) if old or followed else _equal_shares(names)
    epoch = 1 + max((shard.epoch for record in old.values() for shard in (record.own, *record.others)), default=0)
    first = next((name for name, record in old.items() if record.first == record.own.name), names[0])
    shards = [replace(each.cluster, slots=slots[each.cluster.name], epoch=epoch) for each in found]
    return [
        ShardRecord(min(deployments), first, own, tuple(resolve(shards, own.slots)), sweeping=own.name in followed)
        for own in shards
    ]


def _equal_shares(names: Sequence[str]) -> dict[str, int]:
    bounds = [SLOT_COUNT * number // len(names) for number in range(len(names) + 1)]
    return {name: slot_range(bounds[number], bounds[number + 1] - 1) for number, name in enumerate(names)}


def _resolve_claims(found: Sequence[Description], followed: Mapping[str, int]) -> dict[str, int]:
    """Return the slots by name. A running shard keeps its own; among restored ones, the newer claim wins."""
    promised = {shard.name: shard for each in found for shard in each.shards if shard.epoch == 1}
    promised |= {name: Shard(name, slots, RUNNING) for name, slots in followed.items()}
    claims = []
    for each in found:
        # An interrupted first run has not reached all clusters.
        claim = each.record.own if each.record else promised.get(each.cluster.name, each.cluster)
        claims.append(replace(claim, name=each.cluster.name, epoch=RUNNING if each.role == ACTIVE else claim.epoch))
    for one, other in combinations(claims, 2):
        if one.epoch == other.epoch and (shared := one.slots & other.slots):
            raise ChangeRefused(f"{one.name!r} and {other.name!r} both have slots {format_slots(shared)}: omit one")
    slots = {shard.name: shard.slots for shard in resolve(claims)}
    if missing := missing_slots(claims):
        raise ChangeRefused(f"no listed cluster has slots {format_slots(missing)}: list all shards")
    if unused := [claim.name for claim in claims if claim.name not in slots]:
        raise ChangeRefused(f"cluster {unused[0]!r} would get no slots: omit it, or add it with `fastkv shard split`")
    return slots
