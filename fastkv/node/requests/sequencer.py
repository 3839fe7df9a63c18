"""Decides who may append to the leader's log next: the Redis engine, or the writes of the other APIs.

Usually both may, because the engine executes on the entries in flight (`_core/redis/leader/overlay.pyx`). When it
cannot, the other writes are held back until it has run. They would otherwise keep it waiting for ever.

    SHARED ◄──► DRAINING
      ▲ │          │
      │ ▼          │
    PINNED ◄───────┘
"""

from collections.abc import Callable
from enum import Enum
from typing import Final

from fastkv._core.frontend.ingress import Ingress
from fastkv._core.log.entry import EntryBatch
from fastkv._core.log.txn_codec import has_only_keep_alives
from fastkv._core.marks import mark
from fastkv._core.redis.leader.overlay import Overlay
from fastkv.kv.state_machine import StateMachine
from fastkv.node.interfaces import NodeParameters
from fastkv.raft import Raft

MAX_OVERLAY_BYTES: Final = 8 << 20
MAX_MARKED_ENTRIES: Final = 8192
"""To mark the keys of more entries in one step would stall the event loop."""


class LogState(Enum):
    """Who may append."""

    SHARED = "everyone"
    DRAINING = "commands wait for entries to be applied, and other writes for the commands"
    PINNED = "a long command has paused, and the state must not change until it ends"


class Sequencer:
    """The order of proposals on a leader. `on_release` is called when held writes may be proposed."""

    def __init__(
        self, parameters: NodeParameters, raft: Raft, machine: StateMachine, ingress: Ingress,
        *, on_release: Callable[[], None],
    ) -> None:  # fmt: skip
        self._parameters = parameters
        self._raft = raft
        self._machine = machine
        self._ingress = ingress
        self._limit_bytes = min(MAX_OVERLAY_BYTES, raft.parameters.max_uncommitted_bytes // 2)
        self._state = LogState.SHARED
        self.is_shared = True
        self._on_release = on_release
        self._now = 0
        self._entered_at = 0
        """When `_state` last changed."""
        self._progress_at = 0
        """The last `tick` at which no entry was known to be stuck."""
        self._applied_index = 0
        """As of `_progress_at`."""
        self._was_drained = True
        """As of the last `tick`."""

    def admits(self, batch: EntryBatch) -> bool:
        """Return whether a batch of other writes may be proposed. Keep-alives change no key of a pinned state."""
        if self._state is LogState.PINNED:
            return has_only_keep_alives(batch)
        return self._state is LogState.SHARED

    @property
    def is_drained(self) -> bool:
        """Whether the whole log is applied."""
        return self._machine.applied_index >= self._raft.log.last_index

    def prepare(self, overlay: Overlay) -> bool:
        """Bring the overlay up to the end of the log. Return False if the engine has to wait for entries instead."""
        assert self._state is not LogState.PINNED, "a paused command is using the overlay"
        log, state = self._raft.log, self._raft.leader_state
        overlay.applied(self._machine.applied_index)
        if self.is_drained:
            return True
        if state is None or self._is_stalled():
            return False
        if state.uncommitted.nbytes > self._limit_bytes or log.last_index - overlay.last_index > MAX_MARKED_ENTRIES:
            return False
        while not overlay.needs_drain and overlay.nbytes <= MAX_OVERLAY_BYTES:
            if overlay.last_index == log.last_index:
                return True
            for segment in log.slice(overlay.last_index + 1, MAX_OVERLAY_BYTES, MAX_MARKED_ENTRIES):
                overlay.add_other(segment.batch, segment.last_index)
        return False

    def _is_stalled(self) -> bool:
        """Return whether entries are stuck. A command that waits can still be refused, unlike one in the log."""
        if self._raft.apply_paused:
            return True
        has_progressed = self._machine.applied_index > self._applied_index
        return not has_progressed and self._now - self._progress_at > self._raft.parameters.election_ticks

    def drain(self) -> None:
        """Hold other writes back, because commands wait."""
        assert self._state is not LogState.PINNED, "a paused command must end first"
        self._move(LogState.DRAINING)

    def pin(self) -> None:
        """Hold other writes and expiry back, because a command has paused."""
        assert self._state is LogState.PINNED or self.is_drained, "a command can pause only on the applied state"
        self._move(LogState.PINNED)

    def share(self) -> None:
        """Let the held writes into the log."""
        if self._state is not LogState.SHARED:
            self._move(LogState.SHARED)
            self._on_release()

    def _move(self, state: LogState) -> None:
        if state is not self._state:
            self._state = state
            self._entered_at = self._now
            self.is_shared = state is LogState.SHARED
            self._machine.is_pinned = state is LogState.PINNED

    def tick(self, now: int) -> None:
        """Let the held writes into a stalled log. They would otherwise fail as overloaded."""
        self._now = now
        # After a drained log, the entries in flight may be new, however long ago the previous call was.
        if self._was_drained or self.is_drained or self._machine.applied_index > self._applied_index:
            self._applied_index = self._machine.applied_index
            self._progress_at = now
        self._was_drained = self.is_drained
        if self._state is LogState.DRAINING and now - self._entered_at > self._parameters.leader_wait_ticks // 2:
            mark("held writes released into a stalled log")
            self.share()
            self._ingress.request_wake()
