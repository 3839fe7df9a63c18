"""The node's substitutes for missing capabilities. All others are in `service/upgrade/`, which a node cannot import."""

from fastkv.model.capabilities import Capabilities, capabilities_of
from fastkv.node.interfaces import NodeParameters
from fastkv.node.redis.pending_batch import BlockedCommand, PendingBatch
from fastkv.raft import Raft
from fastkv.version import OLDEST_PROTOCOL_VERSION


class EffectsWait:
    """Decides how long Redis commands wait for a cluster that lacks `redis_effects`."""

    def __init__(self, parameters: NodeParameters, raft: Raft) -> None:
        self._own = capabilities_of(parameters.protocol_version)
        self._leader_wait_ticks = parameters.leader_wait_ticks
        self._raft = raft
        self._led_since = 0
        """The tick at which this node first knew a leader at the oldest protocol version; otherwise 0."""

    def is_over(self, cluster: Capabilities, pending: PendingBatch, now: int) -> bool:
        """Return whether a batch must go to the substitute, or fail if it blocks."""
        if not cluster.version:
            return False
        has_leader = bool(self._raft.leader)
        if cluster.version == OLDEST_PROTOCOL_VERSION and self._own.redis_effects:
            # A new cluster whose first leader runs an older release is about to leave this version.
            if has_leader and not self._led_since:
                self._led_since = now
            return 0 < self._led_since <= now - self._leader_wait_ticks
        if isinstance(pending, BlockedCommand):
            return has_leader and now >= pending.leader_deadline
        return True


def push_for_record(record: list[bytes]) -> tuple[int, list[bytes]]:
    """Return the database and the command that push back popped elements without `pop_records`."""
    db, name, key, *popped = record
    return db[0], [name, key, *reversed(popped)]
