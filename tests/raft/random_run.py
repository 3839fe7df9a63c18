"""A cluster under random events."""

import contextlib

from fastkv.model.raft_log_types import Segment
from fastkv.raft import LEADER, Message, ProposalRefused, Raft, Ready
from fastkv.raft.progress import NEEDS_SNAPSHOT
from tests.raft.harness import Cluster, batch


class RandomRun(Cluster):
    """A cluster in the hands of a random number generator."""

    def __init__(self, seed: int, size: int) -> None:
        self.truth: dict[int, tuple[int, object]] = {}
        self.committed_in: dict[int, int] = {}
        """For each entry, the term in which it was committed, or one after that."""
        self.written: dict[tuple[int, int], tuple[object, int | None]] = {}
        self.leaders: dict[int, str] = {}
        self.proposed: dict[str, dict[int, int]] = {}
        """What each member waits for: index and term of the entries it proposed, while it leads."""
        self.cuts = 0
        self.cuts_deep = False
        """Whether logs are cut further than every member has them, so that some need a snapshot."""
        self.floors: dict[tuple[str, int], int] = {}
        self.confirmed = 0
        self.contexts = 0
        self.cut: set[str] = set()
        names = [f"n{i}" for i in range(size)]
        super().__init__(*names, seed=seed, max_append_bytes=60, max_append_entries=5, max_inflight_bytes=200)

    def process_ready(self, name: str) -> None:
        before = self.applied[name]
        super().process_ready(name)
        raft = self.rafts[name]
        for ready in self.readies[name]:
            self.check_written(raft, ready.segments)
            self.check_applied(name, ready)
            for state in ready.reads:
                assert state.index >= self.floors[name, state.context], "a stale read"
                self.confirmed += 1
        self.readies[name].clear()
        if raft.role == LEADER:
            self.check_leader(raft)
        assert self.applied[name] >= before

    def check_written(self, raft: Raft, segments: list[Segment]) -> None:
        """Log Matching: an index and a term name one entry, and one entry before it."""
        for segment in segments:
            before = raft.log.term(segment.first_index - 1)
            for index, entry in enumerate(segment.batch.entries(), segment.first_index):
                this = (entry, before)
                assert self.written.setdefault((index, segment.term), this) == this, f"two entries {index}"
                before = segment.term

    def check_applied(self, name: str, ready: Ready) -> None:
        """State Machine Safety, and every waiter's entry is its own; in the order in which a Ready is carried out."""
        waits = self.proposed.setdefault(name, {})
        for segment in ready.committed:
            for index, entry in enumerate(segment.batch.entries(), segment.first_index):
                decided = (segment.term, entry)
                assert self.truth.setdefault(index, decided) == decided, f"two entries at index {index}"
                self.committed_in.setdefault(index, self.rafts[name].term)
                assert waits.pop(index, segment.term) == segment.term, f"{name} takes entry {index} for its own"
        if ready.leadership is not None and ready.leadership.role != LEADER:
            waits.clear()

    def check_leader(self, raft: Raft) -> None:
        """Election Safety and Leader Completeness; and no member that kept its disk needs what has been cut."""
        assert self.cuts_deep or all(progress.state != NEEDS_SNAPSHOT for progress in raft.progress.values())
        if raft.term in self.leaders:
            assert self.leaders[raft.term] == raft.node_id, f"two leaders of term {raft.term}"
            return
        self.leaders[raft.term] = raft.node_id
        for index, (term, _) in self.truth.items():
            if self.committed_in[index] < raft.term and index > raft.log.base_index:
                assert raft.log.term(index) == term, f"the leader of term {raft.term} lacks entry {index}"

    def step(self, *, faults: bool) -> None:
        rng, name = self.rng, self.rng.choice(self.names)
        raft, action = self.rafts[name], self.rng.random()
        if action < 0.25:
            raft.tick()
        elif action < 0.30:
            with contextlib.suppress(ProposalRefused):
                first, term = raft.propose(batch(*(str(rng.randrange(100)) for _ in range(rng.randint(1, 4)))))
                self.proposed.setdefault(name, {}).update(dict.fromkeys(range(first, raft.log.last_index + 1), term))
        elif action < 0.33:
            self.contexts += 1
            self.floors[name, self.contexts] = max(r.commit_index for r in self.rafts.values())
            raft.read(self.contexts)
        elif action < 0.332 and faults:
            self.disks[name].crash(rng.randint(0, 3))
            self.proposed[name] = {}
            self.start(name, in_memory=rng.choice([None, 1, 3]))
        elif action < 0.335 and faults:
            # Cut off somebody, most often whoever leads; or let everybody talk again.
            leaders = [n for n in self.names if self.rafts[n].role == LEADER]
            self.cut = rng.choice([set(), {name}, set(leaders[:1]), {*leaders[:1], name}])
        elif action < 0.34 and faults:
            raft.unreachable(rng.choice(self.names))
        elif action < 0.345:
            raft.log.evict(raft.applied_index)
        elif action < 0.346:
            self.cut_log(name)
        elif action < 0.6 and self.disks[name].in_flight:
            self.sync(name, 1)
        else:
            # A node can hear several messages before it carries out what came of them.
            to = name if self.rng.random() < 0.5 else None
            for _ in range(self.rng.choice([1, 1, 1, 2, 4, 8])):
                self.deliver_one(to, faults=faults)
        for member in self.names:
            self.process_ready(member)
            assert (self.rafts[member].role == LEADER) == (self.rafts[member].leader_state is not None)

    def cut_log(self, name: str) -> None:
        """The state machine has a checkpoint at what it has applied; the log goes as far as nobody needs it."""
        raft, disk = self.rafts[name], self.disks[name]
        index = min(raft.applied_index, raft.log.durable_index if self.cuts_deep else raft.low_water)
        if index > raft.log.base_index:
            self.cuts += 1
            disk.cut(index, raft.log.term(index) or 0)
            raft.log.compact(disk.base_index, disk.base_term)

    def deliver_one(self, to: str | None, *, faults: bool) -> None:
        """One of the oldest messages; only to `to`, where it is given."""
        rng = self.rng
        waiting = [at for at, message in enumerate(self.wire[:30]) if to is None or message.to == to][:10]
        if not waiting:
            return
        message: Message = self.wire.pop(rng.choice(waiting))
        if faults and (rng.random() < 0.05 or (message.frm in self.cut) != (message.to in self.cut)):
            return
        if faults and rng.random() < 0.05:
            self.wire.append(message)
        self.rafts[message.to].step(message)
