"""Larger batches for a leader whose machine is short of processors: writes gather until those before are committed.

A batch costs each node as much processor time as some dozen writes do. With processors to spare, that is the price of
not waiting, and a leader proposes in each turn. Without, the writes would wait all the same, for a processor
(docs/adr/0039).
"""

from __future__ import annotations

from typing import Final

from fastkv._core.frontend.ingress import Ingress
from fastkv.node.auth_guard import Guard
from fastkv.raft import LEADER, Raft

FEW: Final = 2
"""Where batches have no more writes than this, there is little to gather, and waiting costs more."""
ENOUGH_BYTES: Final = 16 << 10
"""A batch of this size gains little by growing, and does not wait."""
MOST_TICKS: Final = 2
"""A batch that takes so long waits for a disk or the network, and the next one can do that beside it."""


class Gathering:
    """Decides whether the open batch of `ingress` stays open."""

    def __init__(self, raft: Raft, ingress: Ingress, guard: Guard) -> None:
        self._raft, self._ingress, self._guard = raft, ingress, guard
        self.wanted = False
        """Whether processors are scarce. Whoever runs the node says so."""
        self._awaited_index = self._until = 0
        self._quiet = False
        self._enough_bytes = min(ENOUGH_BYTES, ingress.open_limit_bytes // 4)       # so that none is refused for it

    def proposed(self, count: int, now: int) -> None:
        """A batch of so many writes was taken: the next one may wait for it."""
        if count > FEW:
            self._awaited_index, self._until = self._raft.log.last_index, now + MOST_TICKS

    def goes_on(self, now: int) -> bool:
        """Whether writes stay in the ingress. Never while the rules that have let them in may change."""
        raft = self._raft
        if not self.wanted or raft.role != LEADER or raft.applied_index >= self._awaited_index or now >= self._until:
            return False
        return self._guard.is_settled and self._ingress.writes_bytes < self._enough_bytes

    def review(self, now: int) -> bool:
        """After a turn or a tick: let writes that gather not wake the node. True if some need a turn now."""
        was_quiet, self._quiet = self._quiet, self.goes_on(now)
        if self._quiet != was_quiet:
            self._ingress.wake_from_bytes = self._enough_bytes if self._quiet else 0
        return not self._quiet and self._ingress.writes_bytes > 0
