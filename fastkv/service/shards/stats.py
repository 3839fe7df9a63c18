"""The metrics of a sharded cluster. An ordinary one reports them as 0."""

from typing import NamedTuple


class ShardStats(NamedTuple):
    """A node's view of the shards at the time of a scrape."""

    slots: int = 0
    unreachable: int = 0
    splitting: bool = False
    stalled: bool = False
    has_outdated_users: bool = False
    conflicts: int = 0
    lost_messages: int = 0
