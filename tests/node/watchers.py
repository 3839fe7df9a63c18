"""Watchers on a bare state machine."""

from collections.abc import Callable

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.log.command import encode_command
from fastkv.kv.checkpointer import CheckpointPolicy
from fastkv.kv.state_machine import StateMachine
from fastkv.node.requests.watches import Watch, WatchFilter, WatchRegistry
from fastkv.wire.transactions import Step, encode_transaction
from fastkv.wire.watches import Event, decode_events
from tests.kv.machine import segment
from tests.reference.state_machine import State
from tests.sim.memory_store import MemoryStore, StoredState

ALL = WatchFilter(b"", b"")


class Node:
    """A state machine with watches, and the twin that knows all changes."""

    def __init__(self, *, limit: int = 10_000, unread_limit: int = 10_000, progress_ticks: int = 10) -> None:
        self.store = MemoryStore(StoredState())
        self.machine = StateMachine(self.store, CheckpointPolicy(), view_ttl_ticks=100)
        self.watches = WatchRegistry(
            self.machine, limit=limit, unread_limit=unread_limit, progress_ticks=progress_ticks, leader_wait_ticks=9
        )
        self.reference = State()

    def apply(self, kind: int, body: bytes) -> None:
        index = self.machine.applied_index + 1
        self.machine.apply(segment(index, (kind, body)), index, index, None)
        self.reference.apply_one(kind, body)

    def put(self, *keys: bytes, value: bytes = b"v") -> None:
        """All of them in one transaction."""
        steps = [Step(Opcode.PUT, encode_command(Kind.ENTRY_PUT, key, value)) for key in keys]
        self.apply(Kind.ENTRY_TXN, encode_command(Kind.ENTRY_TXN, b"", encode_transaction([], steps, [])))

    def install(self) -> None:
        """A snapshot of a later state takes the place of this one."""
        self.machine.checkpointer.start()
        self.store.complete()
        self.machine.install()
        self.watches.restart()


class Watcher:
    """Keeps what it was told, and checks what has to be true of it at any time."""

    def __init__(self, node: Node, wanted: WatchFilter = ALL, after: int | None = None) -> None:
        self.node = node
        self.wanted = wanted
        self.events: list[Event] = []
        self.answers: list[tuple[int, int]] = []
        self.calls = self.unread = 0
        self.reads = True
        self.on_told: Callable[[], None] = lambda: None
        self.watch: Watch | None = node.watches.open(wanted, after, self.notify, self.left)
        self.begin = self.answers[0][1]

    def left(self) -> int:
        self.calls += 1
        return self.unread

    def notify(self, status: int, revision: int, events: bytes) -> None:
        assert self.status == Status.OK, "nothing comes behind the end"
        assert status != Status.OK or revision >= self.revision
        heard = list(decode_events(events))
        assert all(self.revision < event.revision <= revision for event in heard), "a mark was ahead, or one came twice"
        assert revision <= self.node.machine.revision or status != Status.OK
        self.events += heard
        self.unread += 0 if self.reads else len(events)
        self.answers.append((status, revision))
        self.on_told()

    @property
    def status(self) -> int:
        return self.answers[-1][0] if self.answers else Status.OK

    @property
    def revision(self) -> int:
        return self.answers[-1][1] if self.answers else 0

    def heard(self) -> list[tuple[int, int, bytes]]:
        return [(event.cause, event.revision, event.key) for event in self.events]

    def check(self) -> None:
        """It has heard of all that it wants to, and of nothing else."""
        start, end = self.wanted.start, self.wanted.end
        assert self.heard() == [
            (event.cause, event.revision, event.key)
            for event in self.node.reference.events
            if self.begin < event.revision <= self.revision
            and self.wanted.causes >> event.cause & 1
            and (event.key == start if end is None else event.key >= start and (not end or event.key < end))
        ]
