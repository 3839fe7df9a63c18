"""The metrics of a sharded cluster. An ordinary one reports them as 0."""

from typing import NamedTuple

from fastkv.model.shard_map import ShardStage
from fastkv.service.shards.service import ShardService


class ShardStats(NamedTuple):
    """A node's view of the shards at the time of a scrape."""

    slots: int = 0
    unreachable: int = 0
    splitting: bool = False
    stalled: bool = False
    has_outdated_users: bool = False
    conflicts: int = 0
    lost_messages: int = 0


def collect(shards: ShardService) -> ShardStats:
    """Return the current values."""
    if (slots := shards.local.slots) is None or slots.is_restored:
        return ShardStats()
    stage = slots.record.stage      # a standby reports its source's
    return ShardStats(
        slots=0 if slots.is_standby else slots.record.own.slots.bit_count(),
        unreachable=sum(bool(each.problem) for each in shards.topology.remotes.values()),
        splitting=stage in (ShardStage.SPLITTING, ShardStage.RELEASED, ShardStage.SWEEPING),
        stalled=stage is ShardStage.RELEASED or bool(shards.duties.problem),
        has_outdated_users=bool(shards.users.differing),
        conflicts=len(shards.conflicts.current) + (stage in (ShardStage.RETIRED, ShardStage.YIELDED)),
        lost_messages=shards.topology.lost_messages,
    )
