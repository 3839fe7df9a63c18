"""Larger batches for a leader whose machine is short of processors: writes gather until those before are committed.

A batch costs each node as much processor time as some dozen writes do. With processors to spare, that is the price of
not waiting, and a leader proposes in each turn. Without, the writes would wait all the same, for a processor
(docs/adr/0039).
"""

from __future__ import annotations

from typing import Final

from fastkv._core.frontend.ingress import Ingress
from fastkv.node.auth_guard import AuthGuard
from fastkv.raft import LEADER, Raft

SMALL_BATCH_WRITES: Final = 2
"""Where batches have no more writes than this, there is little to gather, and waiting costs more."""
TARGET_BATCH_BYTES: Final = 16 << 10
"""A batch of this size gains little by growing, and does not wait."""
MAX_DELAY_TICKS: Final = 2
"""A batch that takes so long waits for a disk or the network, and the next one can do that beside it."""


class WriteBatcher:
    """Decides whether the open batch of `ingress` stays open."""

    def __init__(self, raft: Raft, ingress: Ingress, guard: AuthGuard) -> None:
        self._raft, self._ingress, self._guard = raft, ingress, guard
        self.enabled = False
        """Whether processors are scarce. Whoever runs the node says so."""
        self._awaited_index = self._until = 0
        self._delaying = False
        self._target_bytes = min(TARGET_BATCH_BYTES, ingress.open_limit_bytes // 4)       # so that none is refused for it

    def proposed(self, count: int, now: int) -> None:
        """A batch of so many writes was taken: the next one may wait for it."""
        if count > SMALL_BATCH_WRITES:
            self._awaited_index, self._until = self._raft.log.last_index, now + MAX_DELAY_TICKS

    def should_delay(self, now: int) -> bool:
        """Whether writes stay in the ingress. Never while the rules that have let them in may change."""
        raft = self._raft
        if not self.enabled or raft.role != LEADER or raft.applied_index >= self._awaited_index or now >= self._until:
            return False
        return self._guard.is_settled and self._ingress.writes_bytes < self._target_bytes

    def update_wakeup(self, now: int) -> bool:
        """After a turn or a tick: let writes that gather not wake the node. True if some need a turn now."""
        was_delaying, self._delaying = self._delaying, self.should_delay(now)
        if self._delaying != was_delaying:
            self._ingress.wake_from_bytes = self._target_bytes if self._delaying else 0
        return not self._delaying and self._ingress.writes_bytes > 0
