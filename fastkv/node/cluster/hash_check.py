"""Detects replica divergence by comparing state hashes. A node whose state has diverged must not serve requests.

Nodes that have applied the same entries have the same state hash. Each node records its hash at indexes that all nodes
pass (see `Table.hash_points`), and gossips it. The hash that a majority reports for an index is considered correct: a
node with a different hash raises an alarm and stops serving. Without a majority, the wrong state cannot be identified.
All nodes involved then raise the alarm after a timeout, because a wrong response is worse than none.

The alarm concerns the state, not the log, so the node keeps replicating and voting.
"""

from collections import Counter, OrderedDict
from collections.abc import Iterable, Mapping

MAX_INDEXES = 64


class HashChecker:
    """Compares the state hashes that the nodes report. `node_id` is the local node."""

    def __init__(self, node_id: str, *, timeout_ticks: int) -> None:
        self._node_id = node_id
        self._timeout_ticks = timeout_ticks
        self._hashes: OrderedDict[int, dict[str, int]] = OrderedDict()
        self._undecided_since: int | None = None
        self.alarm = ""
        """Why this node must not serve; empty if it is healthy."""
        self.suspects: dict[str, int] = {}
        """Nodes whose state differs from the majority's, and the index where that was first seen."""

    def record(self, node_id: str, points: Iterable[tuple[int, int]]) -> None:
        """Record a node's (index, state hash) pairs. The local node's hashes are recorded here too."""
        for index, digest in points:
            at = self._hashes.setdefault(index, {})
            at[node_id] = digest
        while len(self._hashes) > MAX_INDEXES:
            self._hashes.popitem(last=False)

    def check(self, now: int) -> None:
        """Compare the recorded hashes. Called whenever this node broadcasts its status."""
        undecided = False
        for index, hashes in self._hashes.items():
            if len(hashes) > 1 and len(set(hashes.values())) > 1:
                undecided |= not self._decide(index, hashes)
        if not undecided:
            self._undecided_since = None
        elif self._undecided_since is None:
            self._undecided_since = now
        elif now - self._undecided_since >= self._timeout_ticks:
            self.alarm = self.alarm or "state hash mismatch: the nodes' states differ and no majority agrees"

    def _decide(self, index: int, hashes: Mapping[str, int]) -> bool:
        """Mark the nodes that differ from the majority. Return False if this node reported and there is no majority."""
        digest, count = Counter(hashes.values()).most_common(1)[0]
        if 2 * count <= len(hashes):
            return self._node_id not in hashes
        for node_id, other in hashes.items():
            if other != digest:
                self.suspects.setdefault(node_id, index)
        if hashes.get(self._node_id, digest) != digest:
            self.alarm = self.alarm or f"this node's state at entry {index} differs from that of {count} other nodes"
        return True

    def raise_alarm(self, reason: str) -> None:
        """Raise the alarm for another reason. The state is untrusted until a snapshot replaces it."""
        self.alarm = self.alarm or reason

    def clear(self) -> None:
        """Discard all hashes, because a new timeline has other entries at their indexes."""
        self._hashes.clear()

    def reset(self) -> None:
        """Clear the alarm and this node's hashes, because a snapshot has replaced its state."""
        for hashes in self._hashes.values():
            hashes.pop(self._node_id, None)
        self._undecided_since = None
        self.suspects.pop(self._node_id, None)
        self.alarm = ""
