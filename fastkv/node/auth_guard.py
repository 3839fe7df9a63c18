"""Keeps what was allowed at the door from being done after the rules have changed.

The door of any node asks the rules that this node has applied. Until a write is in the log, or a read is served, there
may be new ones. So whatever is under way on a node when it applies new rules is refused there, provably not done, and
clients ask again. What is forwarded to the leader carries a stamp of the rules that have allowed it. The leader takes
it only if these are its own, and all that is in its log is applied. Then the order of the log says which rules hold for
which write. Requests to change members or rules carry the same stamp.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from fastkv._core.codes import Status
from fastkv._core.frontend.ingress import Ingress
from fastkv.kv.state_machine import StateMachine
from fastkv.raft import LEADER, Raft

MAX_STAMP = 0xFFFF
"""A stamp goes into a frame's 16-bit code, where 0 stands for none."""


class WaitingWrites(Protocol):
    """Writes that are not in the log."""

    def refuse_waiting(self, status: int) -> None:
        """Answer them all."""


class WaitingReads(Protocol):
    """Reads that are not served."""

    def refuse_all(self, status: int) -> None:
        """Answer them all."""


class OpenWatches(Protocol):
    """Watches that are open."""

    def close(self) -> None:
        """End them all: whoever may still have one goes on at once."""


class AuthGuard:
    """The rules of one node, for those who propose and forward. `auth_required`: whether callers have to say who they are."""

    def __init__(self, raft: Raft, machine: StateMachine) -> None:
        self.auth_required = False
        self._raft = raft
        self._machine = machine
        self._unsettled_until_index = 0
        self._recovered_index = raft.log.last_index
        self.on_auth_change: Callable[[], object] = lambda: None
        """Called when new rules are applied, before the requests in flight are refused."""

    def attach(self, ingress: Ingress, writes: WaitingWrites, reads: WaitingReads, watches: OpenWatches) -> None:
        """Refuse what is under way here whenever the rules change."""
        self._ingress, self._writes, self._reads, self._watches = ingress, writes, reads, watches

    def changed(self) -> None:
        """Other rules are applied."""
        self.on_auth_change()     # first: a refused request or a closed watch may send its next request immediately
        if self.auth_required:
            self._ingress.refuse_open_writes(Status.OVERLOADED)     # they would get the stamp of the new rules
            self._writes.refuse_waiting(Status.OVERLOADED)
            self._reads.refuse_all(Status.OVERLOADED)
            self._watches.close()

    @property
    def document(self) -> bytes:
        """What says who may do what; see `kv.access`."""
        return self._machine.table.auth.document

    @property
    def is_leader(self) -> bool:
        """Whether this node takes itself for the leader."""
        return self._raft.role == LEADER

    @property
    def stamp(self) -> int:
        """Of what this node allows now; 0 where everybody may do everything."""
        return self._machine.table.auth.version % MAX_STAMP + 1 if self.auth_required else 0

    def on_become_leader(self) -> None:
        """There may be new rules among the entries of earlier leaders."""
        self._unsettled_until_index = self._raft.log.last_index

    def proposed(self, index: int) -> None:
        """Entry `index` may change the rules."""
        self._unsettled_until_index = index

    @property
    def is_settled(self) -> bool:
        """Whether no entry of the log may still change the rules."""
        return self._machine.applied_index >= self._unsettled_until_index

    @property
    def has_replayed(self) -> bool:
        """Whether the log that this node started with is applied. Until then, the log may contain newer rules."""
        return self._machine.applied_index >= min(self._recovered_index, self._raft.log.last_index)

    def accepts(self, stamp: int) -> bool:
        """Whether what carries this stamp was allowed by the rules that hold now. They have to be settled."""
        return not stamp or stamp == self._machine.table.auth.version % MAX_STAMP + 1
