"""The check that all nodes have the same state; a node whose state differs must not serve.

Nodes that have applied the same entries have the same state hash. Each node notes its hash at indexes that all nodes
pass (see `Table.hash_points`), and tells the others. The hash that a majority reports for an index counts as right: a
node with another one raises an alarm, and serves nothing from then on. Without a majority nobody can tell which state
is wrong. After a while all the nodes concerned raise the alarm, because a wrong answer is worse than none.

The alarm is about the state, and not about the log that it was made from: the node goes on replicating and voting.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterable, Mapping

MAX_INDEXES = 64


class HashChecker:
    """The state hashes that the nodes have reported. `node_id` is this node's."""

    def __init__(self, node_id: str, *, timeout_ticks: int) -> None:
        self._node_id = node_id
        self._timeout_ticks = timeout_ticks
        self._hashes: OrderedDict[int, dict[str, int]] = OrderedDict()
        self._undecided_since: int | None = None
        self.alarm = ""
        """Why this node must not serve; empty when all is well."""
        self.suspects: dict[str, int] = {}
        """Nodes whose state differs from the majority's, and the index where that was first seen."""

    def record(self, node_id: str, points: Iterable[tuple[int, int]]) -> None:
        """Take the state hashes that a node reports for some indexes. This node reports its own as well."""
        for index, digest in points:
            at = self._hashes.setdefault(index, {})
            at[node_id] = digest
        while len(self._hashes) > MAX_INDEXES:
            self._hashes.popitem(last=False)

    def check(self, now: int) -> None:
        """Compare the reported hashes. Called whenever this node tells the others its status."""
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
        """Suspect the nodes that differ from the majority. False if there is none, and this node has reported."""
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
        """Raise the alarm for another reason: this node's state cannot be trusted until a snapshot takes its place."""
        self.alarm = self.alarm or reason

    def reset(self) -> None:
        """End the alarm, and forget this node's hashes, because a snapshot has replaced its state."""
        for hashes in self._hashes.values():
            hashes.pop(self._node_id, None)
        self._undecided_since = None
        self.suspects.pop(self._node_id, None)
        self.alarm = ""
