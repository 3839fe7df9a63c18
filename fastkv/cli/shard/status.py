"""`fastkv shard status`: what each cluster says about itself, and what to do next."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import combinations
from typing import Any

from fastkv.cli.node_status import fetch_statuses
from fastkv.cli.shard.clusters import Clusters, is_same_cluster
from fastkv.cli.shard.plan import claim_of, is_serving
from fastkv.client.addresses import parse_endpoints
from fastkv.errors import FastKVError, PermissionDenied
from fastkv.model.shard_map import Shard, ShardStage, descendants, format_slots, resolve
from fastkv.wire.shards import STANDBY, Description

ADVICE: dict[str, str] = {
    ShardStage.UNSHARDED: "is not sharded; `fastkv shard init` makes it a shard",
    ShardStage.SPLITTING: "is splitting off {moving}, and still serves them. Forward: restore a standby from a new "
    "backup, and run `fastkv shard split finish`. Back: `fastkv shard split cancel --shard {name}`",
    ShardStage.RELEASED: "has released {moving}, which wait until their standby takes them over. Forward: get a "
    "majority of both running. Back: `fastkv shard split cancel --shard {name}`, with --force if the standby is "
    "destroyed",
    ShardStage.STANDBY: "replays the log of {source}. Forward: `fastkv shard split finish {endpoints}`. Back: `fastkv "
    "shard split cancel --shard {source}`",
    ShardStage.SWEEPING: "serves its slots, and is deleting the keys of other shards. That ends by itself",
    ShardStage.CANCELLED: "was the standby of a cancelled split. Stop its nodes, and delete their data",
    ShardStage.RESTORED: "was restored. Forward: `fastkv shard init` with all shards. Back: stop its nodes",
    ShardStage.RETIRED: "was replaced. It keeps the keys of slots {claimed}, which may have writes that no other shard "
    "has",
    ShardStage.YIELDED: "had gone back to before a split, and has stopped serving {yielded}. It keeps its older keys "
    "of these slots, which may have writes that no other shard has",
    "unreachable": "does not serve its slots. Start a majority of its nodes, or restore it and run `fastkv shard init`",
}
TAKEN_OVER = (
    "has released slots that {standby} serves. It keeps their old keys until all sites of {standby} have the takeover. "
    "That ends by itself once they have caught up, or were removed"
)
"""Replaces the advice for a released shard, which has no way back then."""


@dataclass
class Row:
    """One cluster."""

    shard: Shard
    found: Description | None = None
    """None if it is unreachable."""
    fields: dict[str, Any] = field(default_factory=lambda: {"keys": None, "live_bytes": None})
    problems: list[str] = field(default_factory=list)
    advice: str = ""
    has_conflict: bool = False

    @property
    def state(self) -> str:
        """A key of ADVICE, or `serving`."""
        return self.found.state if self.found else "unreachable"

    def to_json(self) -> dict[str, Any]:
        """Return the row as JSON values."""
        leader = self.found.leader if self.found else None
        texts = {"problems": list(dict.fromkeys(self.problems)), "advice": self.advice}
        return self.shard.to_json() | {"state": self.state, "leader": leader} | self.fields | texts


async def survey(clusters: Clusters, endpoints: str) -> list[Row]:
    """Describe all shards, those that claim their slots, and any other cluster among the endpoints."""
    found = await clusters.at_endpoints(endpoints)
    listed = resolve(shard for each in found for shard in each.shards)
    listed += _unlisted([each.cluster for each in found], listed)
    rows = await asyncio.gather(*(_describe(clusters, shard) for shard in listed))
    rivals = _unlisted([shard for row in rows if row.found for shard in row.found.conflicting], listed)
    rows += await asyncio.gather(*(_describe(clusters, shard) for shard in rivals))
    await _explain_conflicts(clusters, rows)
    for row in rows:
        if row.state == ShardStage.RETIRED:
            commands = _advise_preferring(clusters, row, rows)
            row.advice += f". If those are not needed, stop its nodes. To serve them, {commands}"
        elif row.state == ShardStage.YIELDED:
            row.advice += _advise_yielded(clusters, row, rows)
        elif row.state == ShardStage.CANCELLED and len(row.shard.sites) > 1:
            row.advice += ". After a promotion, first rejoin its old site, which may have taken over and served writes"
        elif row.state == ShardStage.RELEASED and (standby := _find_successor(row, rows)):
            row.advice = TAKEN_OVER.format(standby=standby.shard.name)
    return rows


def _find_successor(source: Row, rows: list[Row]) -> Row | None:
    """Return a running shard that serves slots whose keys another shard still keeps."""
    record = source.found.record if source.found else None
    assert record is not None
    kept = record.claim.slots & ~record.own.slots | record.released
    return next((row for row in rows if row.found and is_serving(row.found) and row.shard.slots & kept), None)


def _advise_yielded(clusters: Clusters, source: Row, rows: list[Row]) -> str:
    newer = _find_successor(source, rows)
    if newer is None or any(row.found is None for row in rows):
        return ". Once all shards are reachable, this status has the commands that save and delete them"
    return f". To keep the newer keys of {newer.shard.name}, {_advise_preferring(clusters, newer, rows)}"


def _unlisted(clusters: list[Shard], listed: list[Shard]) -> list[Shard]:
    """Return the clusters that are not listed yet, once each."""
    unlisted: list[Shard] = []
    for cluster in clusters:
        if not any(is_same_cluster(cluster, each) for each in (*listed, *unlisted)):
            unlisted.append(cluster)
    return unlisted


async def _describe(clusters: Clusters, shard: Shard) -> Row:
    endpoints = await clusters.locate(shard)
    row = Row(shard)
    words = {"name": shard.name, "endpoints": endpoints}
    try:
        found = await clusters.describe(shard)
        row.shard, row.found = found.cluster, found
        if (record := found.record) is not None:
            moving = format_slots(record.split.slots) if record.split else ""
            words |= {"source": record.own.name, "moving": moving, "claimed": record.claim.slots_text}
            words["yielded"] = format_slots(record.claim.slots & ~record.own.slots)
        with suppress(PermissionDenied):        # the rest needs no permission
            async with await clusters.client(shard) as kv:
                row.fields["live_bytes"] = (await kv.admin({"do": "quotas"}))["cluster"]["live_bytes"]
            if found.role == STANDBY:
                row.fields["replay"] = await clusters.change(found.cluster, "progress")
    except FastKVError as error:
        row.problems.append(str(error))
    for address, status in (await fetch_statuses(parse_endpoints(endpoints), min(clusters.timeout_s, 2))).items():
        row.problems += [f"{address}: {status}"] if isinstance(status, FastKVError) else status["health"]["problems"]
        if not isinstance(status, FastKVError) and status["is_leader"] and row.found is not None:
            row.fields["keys"] = status["health"]["keys"]
    row.advice = ADVICE.get(row.state, "").format_map(words)
    return row


async def _explain_conflicts(clusters: Clusters, rows: list[Row]) -> None:
    for pair in combinations([row for row in rows if row.found is not None and is_serving(row.found)], 2):
        if not pair[0].shard.slots & pair[1].shard.slots:
            continue
        # A split may have ended between the two requests.
        one, other = [(await clusters.describe(row.shard)).cluster for row in pair]
        if not (shared := one.slots & other.slots):
            continue
        original, copy = sorted(pair, key=_restored_last)
        text = f"{original.shard.name} and {copy.shard.name} both serve slots {format_slots(shared)}"
        if _was_split_off(copy, original, rows):
            original, copy = copy, original
        if _was_split_off(original, copy, rows):
            text += f"; {copy.shard.name} has gone back to before the split that made {original.shard.name}"
        elif copy.found is not None and copy.found.record is not None and copy.found.record.restored_from:
            text += f"; {copy.shard.name} was restored from a backup of {copy.found.record.restored_from}"
        commands = _advise_preferring(clusters, original, rows)
        advice = f"Stop the clients. To keep the keys of {original.shard.name}, {commands}"
        for row in pair:
            row.problems.append(text)
            row.advice, row.has_conflict = f"shares slots with another shard. {advice}", True


def _was_split_off(row: Row, source: Row, rows: list[Row]) -> bool:
    """Return whether a shard descends from another. Its keys are then the newer ones."""
    records = {each.shard: each.found.record for each in rows if each.found and each.found.record}
    claims = [replace(shard, split_from=record.split_from) for shard, record in records.items()]
    return any(each.name == row.shard.name for each in descendants(source.shard.name, claims))


def _restored_last(row: Row) -> tuple[bool, int]:
    """Order two rivals by which has more likely the older writes too. A restore has the higher epoch, but less data."""
    record = row.found.record if row.found else None
    return record is not None and bool(record.restored_from), row.shard.epoch


def _advise_preferring(clusters: Clusters, winner: Row, rows: list[Row]) -> str:
    """Return the commands that give a shard all slots that it claims, and first save the keys that this deletes."""
    assert winner.found is not None
    slots, steps, listed, flags = claim_of(winner.found).slots, [], [winner], []
    for row in rows:
        if row is winner or not row.shard.slots:
            continue
        name = row.shard.name
        if (claim_of(row.found) if row.found else row.shard).slots & slots:
            source = f"--shard {name} --endpoints {clusters.endpoints_of(row.shard)}"
            steps.append(f"run `fastkv snapshot save {name}.fkvbackup {source}`")
        if row.shard.slots & ~slots:
            listed.append(row)
        else:
            steps.append(f"stop the nodes of {name}")
            flags.append(f"--destroyed {name}")
    arguments = [*(clusters.endpoints_of(row.shard) for row in listed), f"--prefer {winner.shard.name}", *flags]
    return ", then ".join([*steps, f"run `fastkv shard init {' '.join(arguments)}`"])
