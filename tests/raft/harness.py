"""A few `Raft` objects with their disks and the messages between them, under the control of a test.

Nothing happens by itself: the test delivers each message, syncs each disk and triggers each tick.
"""

import random
from collections.abc import Callable, Iterable

from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.log.entry import BatchBuilder, EntryBatch
from fastkv.model.raft_log_types import HardState, Segment
from fastkv.raft import Member, Membership, Message, Raft, RaftLog, RaftParameters, Ready, leader


def batch(*keys: str) -> EntryBatch:
    """Return a batch with one PUT for each key."""
    builder = BatchBuilder()
    for key in keys:
        builder.append(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, key.encode(), b""))
    return builder.take()


def run_of(first_index: int, term: int, count: int = 1) -> Segment:
    """Return a segment of `count` no-ops."""
    builder = BatchBuilder()
    for _ in range(count):
        builder.append(Kind.NOOP, b"")
    return Segment(first_index, term, builder.take())


def log_of(*terms: int) -> list[Segment]:
    """Return a log whose entry `i` has term `terms[i - 1]`, with one entry per segment."""
    return [run_of(index, term) for index, term in enumerate(terms, 1)]


def members(*names: str) -> Membership:
    """Return a membership in which all members vote."""
    return Membership.of(Member(name) for name in names)


def membership_at(raft: Raft, index: int) -> Membership:
    """Return the membership as of entry `index`, which must be recent enough to be in the history."""
    known = raft.history._entries
    return next((membership for at, membership in reversed(known) if at <= index), known[0][1])


class NothingEvicted:
    """A reader for logs that are entirely in memory."""

    def read(self, first: int, last: int, max_bytes: int) -> list[Segment]:
        raise AssertionError(f"entries {first} to {last} are in memory")

    def term_at(self, index: int) -> int:
        raise AssertionError(f"entry {index} is in memory")


class Disk:
    """A member's durable state and in-flight writes. It also serves as the reader for evicted entries."""

    def __init__(self, hard_state: HardState | None = None, segments: Iterable[Segment] = ()) -> None:
        self.hard_state = hard_state or HardState()
        self.segments = list(segments)
        self.base_index = 0
        """The log is compacted up to this index, at which the state machine has a checkpoint."""
        self.base_term = 0
        self.membership = Membership()
        """The membership at the base index."""
        self.in_flight: list[Ready] = []

    def write(self, ready: Ready) -> None:
        """Make one Ready's records durable."""
        for record in records(ready):
            self.write_record(record)

    def write_record(self, record: HardState | Segment) -> None:
        if isinstance(record, HardState):
            self.hard_state = record
            return
        kept = [s for s in self.segments if s.first_index < record.first_index]
        if kept and kept[-1].last_index >= record.first_index:
            kept[-1] = kept[-1].slice(kept[-1].first_index, record.first_index - 1)
        self.segments = [*kept, record]

    def crash(self, survivors: int) -> None:
        """Simulate a power loss that the first `survivors` in-flight records survive."""
        for record in [record for ready in self.in_flight for record in records(ready)][:survivors]:
            self.write_record(record)
        self.in_flight.clear()

    def cut(self, index: int, term: int) -> None:
        for at, body in self.configurations():
            if at <= index:
                self.membership = Membership.decode(body)
        self.base_index, self.base_term = index, term

    def install(self, index: int, term: int, membership: Membership, *, log_kept: bool) -> None:
        """Replace the entries up to `index` with a snapshot, and discard the later ones unless `log_kept` is set."""
        if not log_kept:
            self.segments = []
        self.base_index, self.base_term, self.membership = index, term, membership

    def configurations(self) -> list[tuple[int, bytes]]:
        """Return the configuration entries after the base."""
        found = [(s.first_index, s.batch.config) for s in self.segments if s.first_index > self.base_index]
        return [(index, body) for index, body in found if body is not None]

    def terms(self) -> list[int]:
        return [segment.term for segment in self.segments for _ in range(segment.batch.count)]

    def read(self, first: int, last: int, max_bytes: int) -> list[Segment]:
        """Return at most three segments, so that callers must cope with partial results."""
        assert first > self.base_index, f"entry {first} is cut"
        runs = [s for s in self.segments if s.last_index >= first and s.first_index <= last][:3]
        assert runs, f"entry {first} is not on the disk"
        return [run.slice(max(first, run.first_index), min(last, run.last_index)) for run in runs]

    def term_at(self, index: int) -> int:
        return self.read(index, index, 0)[0].term


def records(ready: Ready) -> list[HardState | Segment]:
    """Return the records that a log store writes for a Ready, in order. A crash may come between any two."""
    return [*([] if ready.hard_state is None else [ready.hard_state]), *ready.segments]


class Cluster:
    """Members by name. `wire` holds the messages that are sent but not yet delivered, in order."""

    def __init__(self, *names: str, seed: int = 1, **parameters: int | bool) -> None:
        self.names = names
        self.parameters = parameters
        self.rng = random.Random(seed)
        self.wire: list[Message] = []
        self.disks = {name: Disk() for name in names}
        self.rafts: dict[str, Raft] = {}
        self.readies: dict[str, list[Ready]] = {name: [] for name in names}
        self.applied: dict[str, int] = dict.fromkeys(names, 0)
        for name in names:
            self.disks[name].membership = members(*names)
            self.start(name)

    def join(self, name: str) -> None:
        """Start a new node that has no membership and waits to be added."""
        self.names = (*self.names, name)
        self.disks[name] = Disk()
        self.readies[name] = []
        self.start(name)

    def start(self, name: str, *, in_memory: int | None = None) -> None:
        """Start or restart from the disk, keeping only the newest `in_memory` segments in memory."""
        disk = self.disks[name]
        disk.in_flight.clear()
        parameters = RaftParameters(name, **self.parameters)  # type: ignore[arg-type]
        runs = [s.slice(max(s.first_index, disk.base_index + 1), s.last_index) for s in disk.segments
                if s.last_index > disk.base_index]
        newest = runs if in_memory is None else runs[max(0, len(runs) - max(1, in_memory)):]
        log = RaftLog(disk.base_index, disk.base_term, newest, disk)
        self.rafts[name] = Raft(
            parameters,
            disk.hard_state,
            log,
            self.rng,
            membership=disk.membership,
            applied=disk.base_index,
            configurations=disk.configurations(),
        )
        self.applied[name] = disk.base_index

    def restore(self, name: str, source: str) -> int:
        """Install a snapshot of the applied state of `source`, and return its index."""
        raft, other = self.rafts[name], self.rafts[source]
        index = other.applied_index
        term, membership = other.log.term(index), membership_at(other, index)
        assert term is not None, f"{source} does not know the term of entry {index}"
        self.process_ready(name)
        self.sync(name)
        kept = self.keeps_log(raft, index, term)
        self.disks[name].install(index, term, membership, log_kept=kept)
        raft.restored(index, term, membership, log_kept=kept)
        self.applied[name] = index
        self.process_ready(name)
        return index

    def keeps_log(self, raft: Raft, index: int, term: int) -> bool:
        """Return whether a snapshot at that entry keeps the log after it (thesis figure 5.3)."""
        return raft.log.matches(index, term)

    def process_ready(self, name: str) -> None:
        """Process everything that a member has ready. Its writes stay in flight until `sync`."""
        raft = self.rafts[name]
        while raft.has_ready():
            ready = raft.take_ready()
            self.readies[name].append(ready)
            self.wire += ready.send_now
            self.disks[name].in_flight.append(ready)
            for segment in ready.committed:
                assert segment.first_index == self.applied[name] + 1
                self.applied[name] = segment.last_index
                raft.applied(segment.last_index)

    def sync(self, name: str, writes: int | None = None) -> None:
        """Complete the first `writes` writes (by default all), notify Raft, and send the messages that waited."""
        disk, raft = self.disks[name], self.rafts[name]
        for _ in range(len(disk.in_flight) if writes is None else writes):
            ready = disk.in_flight.pop(0)
            disk.write(ready)
            if ready.segments:
                raft.persisted(ready.segments[-1].last_index, ready.segments[-1].term)
            self.wire += ready.send_after_persist
        self.process_ready(name)

    def deliver(self, chosen: Callable[[Message], bool] = lambda message: True) -> list[Message]:
        """Deliver the `chosen` messages on the wire. Replies to them stay on the wire."""
        now = [message for message in self.wire if chosen(message)]
        self.wire = [message for message in self.wire if not chosen(message)]
        for message in now:
            self.rafts[message.to].step(message)
            self.process_ready(message.to)
        return now

    def stabilize(self, *, without: Iterable[str] = ()) -> None:
        """Deliver and sync until nothing is pending or deferred. Messages from and to `without` are dropped."""
        lost = set(without)
        for _ in range(1000):
            for name in self.names:
                if name not in lost:
                    self.process_ready(name)
                    while self.disks[name].in_flight:
                        self.sync(name)
                    self.resume_deferred(name)
            self.wire = [m for m in self.wire if m.frm not in lost and m.to not in lost]
            if not self.wire:
                return
            self.deliver()
        raise AssertionError("the messages never end")

    def resume_deferred(self, name: str) -> None:
        """Replicate to deferred followers as the leader's next tick would, without advancing the time."""
        raft = self.rafts[name]
        if raft.leader_state is not None:
            leader.resume_deferred(raft, raft.leader_state)
            self.process_ready(name)

    def elect(self, name: str, *, without: Iterable[str] = ()) -> Raft:
        """Let a member campaign, and run the election to its end."""
        self.rafts[name].campaign()
        self.stabilize(without=without)
        return self.rafts[name]

    def ticks(self, name: str, count: int) -> None:
        for _ in range(count):
            self.rafts[name].tick()
            self.process_ready(name)
