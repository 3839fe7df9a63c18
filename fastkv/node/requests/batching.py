"""Adaptive write batching: under CPU contention, the leader delays writes until the previous batch is committed.

The fixed CPU cost of a batch on each node equals that of a few dozen writes. With idle CPUs, that cost buys lower
latency, so the leader proposes in every event-loop iteration. Under contention, the writes would wait for a CPU anyway
(docs/adr/0039).
"""

from typing import Final

from fastkv._core.frontend.ingress import Ingress
from fastkv.node.requests.auth_guard import AuthGuard
from fastkv.raft import LEADER, Raft

SMALL_BATCH_WRITES: Final = 2
"""After a batch of at most this many writes, a delay costs more than it saves."""
TARGET_BATCH_BYTES: Final = 16 << 10
"""A batch of this size gains little by growing, so it is not delayed."""
MAX_DELAY_TICKS: Final = 2
"""A batch that takes this long is waiting for a disk or the network, so the next one can proceed in parallel."""


class WriteBatcher:
    """Decides whether the open batch of `ingress` stays open."""

    def __init__(self, raft: Raft, ingress: Ingress, guard: AuthGuard) -> None:
        self._raft = raft
        self._ingress = ingress
        self._guard = guard
        self._awaited_index = 0
        """The end of the last batch with several writes. The next batch may wait until that is applied."""
        self._until = 0
        """The tick at which it stops waiting."""
        self._commands_index = 0
        """Like `_awaited_index`, for Redis requests."""
        self._commands_until = 0
        self.is_delaying = False
        """Whether small writes do not wake the node."""
        self._target_bytes = min(TARGET_BATCH_BYTES, ingress.open_limit_bytes // 4)  # a delay must not fill the batch

    def proposed(self, count: int, now: int) -> None:
        """Record a proposed batch of `count` writes, for which the next batch may wait."""
        if count > SMALL_BATCH_WRITES:
            self._awaited_index = self._raft.log.last_index
            self._until = now + MAX_DELAY_TICKS

    @property
    def has_many_writers(self) -> bool:
        """Whether a batch of several writes is in flight, so that more of them are probably waiting to be read."""
        return self._raft.applied_index < max(self._awaited_index, self._commands_index)

    def should_delay(self, now: int) -> bool:
        """Return whether to leave the writes in the ingress. Never true while an auth change may be pending."""
        raft = self._raft
        if not raft.is_contended or raft.role != LEADER:
            return False
        if raft.applied_index >= self._awaited_index or now >= self._until:
            return False
        return self._guard.is_settled and self._ingress.writes_bytes < self._target_bytes

    def executed(self, count: int, now: int) -> None:
        """Record a proposed entry with `count` Redis requests, for which the next requests may wait."""
        if count > SMALL_BATCH_WRITES:
            self._commands_index = self._raft.log.last_index
            self._commands_until = now + MAX_DELAY_TICKS

    def should_delay_commands(self, now: int) -> bool:
        """Return whether Redis requests should wait for the previous ones to commit."""
        raft = self._raft
        return raft.is_contended and raft.applied_index < self._commands_index and now < self._commands_until

    def update_wakeup(self, now: int) -> None:
        """Keep delayed writes from waking the node. Call it after each iteration and maintenance."""
        is_delaying = self.should_delay(now)
        if is_delaying != self.is_delaying:
            self.is_delaying = is_delaying
            self._ingress.wake_from_bytes = self._target_bytes if is_delaying else 0
