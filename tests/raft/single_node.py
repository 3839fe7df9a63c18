"""One Raft member, for which the test plays all peers: it delivers messages and inspects what is sent and stored."""

import random

from fastkv.model.raft_log_types import HardState, Segment
from fastkv.raft import LEADER, Message, Raft, RaftLog, RaftParameters, ReadState
from fastkv.raft.messages import APPEND, APPEND_REPLY, HEARTBEAT, HEARTBEAT_REPLY, PRE_VOTE_REPLY, VOTE_REPLY
from tests.raft.harness import Disk, batch, members

FIELDS = ("index", "log_term", "commit", "reject", "hint_index", "hint_term", "context", "low_water", "segments")


class SingleNode:
    """Member `name` with a durable log of these terms. By default its writes complete before each call returns.

    An election timeout has passed since it started, so that it can vote.
    """

    def __init__(
        self,
        *terms: int,
        name: str = "a",
        others: str = "bc",
        term: int | None = None,
        vote: str = "",
        commit: int = 0,
        seed: int = 1,
        **parameters: int | bool,
    ) -> None:
        self.name = name
        self.others = tuple(others)
        self.parameters = parameters
        self.rng = random.Random(seed)
        self.disk = Disk(HardState(max(terms, default=0) if term is None else term, vote, commit))
        for index, entry_term in enumerate(terms, 1):
            self.disk.write_record(entry(index, entry_term))
        self.disk.membership = members(name, *others)
        self.applied: list[Segment] = []
        self.reads: list[ReadState] = []
        self.reads_failed: list[int] = []
        self.start()

    def start(self) -> None:
        """Start or restart from the contents of the disk."""
        parameters = RaftParameters(self.name, **self.parameters)  # type: ignore[arg-type]
        disk = self.disk
        disk.in_flight.clear()
        log = RaftLog(disk.base_index, disk.base_term, disk.segments, disk)
        self.raft = Raft(
            parameters,
            disk.hard_state,
            log,
            self.rng,
            membership=disk.membership,
            applied=disk.base_index,
            configurations=disk.configurations(),
        )
        self.raft.since_leader = parameters.election_ticks
        self.applied = []

    @property
    def terms(self) -> list[int]:
        """The log, as the terms of its entries."""
        log = self.raft.log
        return [log.term(index) or 0 for index in range(log.base_index + 1, log.last_index + 1)]

    def decide(self) -> tuple[list[Message], list[Message]]:
        """Process every Ready without syncing. Return the messages to send now, and those to send after the sync."""
        now: list[Message] = []
        later: list[Message] = []
        raft = self.raft
        while raft.has_ready():
            ready = raft.take_ready()
            self.disk.in_flight.append(ready)
            now += ready.send_now
            later += ready.send_after_persist
            self.reads += ready.reads
            self.reads_failed += ready.reads_failed
            self.applied += ready.committed
            if ready.committed:
                raft.applied(ready.committed[-1].last_index)
        return now, later

    def sync(self) -> None:
        """Complete all in-flight writes."""
        for ready in self.disk.in_flight:
            self.disk.write(ready)
            if ready.segments:
                self.raft.persisted(ready.segments[-1].last_index, ready.segments[-1].term)
        self.disk.in_flight.clear()

    def act(self) -> list[Message]:
        """Process and sync everything that is ready, and return the sent messages."""
        sent: list[Message] = []
        while self.raft.has_ready() or self.disk.in_flight:
            now, later = self.decide()
            self.sync()
            sent += [*now, *later]
        return sent

    def receive(self, kind: int, frm: str, term: int, **fields: object) -> list[Message]:
        """Deliver a message, and return the sent messages. By default, peers grant the same lease as this member."""
        if kind == HEARTBEAT_REPLY:
            fields.setdefault("hint_index", self.raft.parameters.leader_lease_ns)
        self.raft.step(Message(kind, frm, self.name, term, **fields))  # type: ignore[arg-type]
        return self.act()

    def receive_append(
        self, frm: str, term: int, index: int, log_term: int, *new: int, commit: int = 0
    ) -> list[Message]:
        """Deliver an APPEND of entries with the terms `new` after entry `index`, and return the sent messages."""
        segments = [entry(at, entry_term) for at, entry_term in enumerate(new, index + 1)]
        return self.receive(APPEND, frm, term, index=index, log_term=log_term, commit=commit, segments=segments)

    def receive_heartbeat(self, frm: str, term: int) -> list[Message]:
        """Deliver a heartbeat that only announces the leader."""
        return self.receive(HEARTBEAT, frm, term)

    def acknowledge(self, frm: str, index: int) -> list[Message]:
        """Deliver a follower's acknowledgement up to `index`, and return the sent messages."""
        return self.receive(APPEND_REPLY, frm, self.raft.term, index=index)

    def tick(self, count: int = 1) -> list[Message]:
        """Advance the time, and return the sent messages."""
        sent: list[Message] = []
        for _ in range(count):
            self.raft.tick()
            sent += self.act()
        return sent

    def campaign(self) -> list[Message]:
        """Campaign, granting the pre-votes if they are enabled, and return the vote requests."""
        self.raft.campaign()
        sent = self.act()
        if self.raft.parameters.pre_vote and self.raft.role != LEADER:
            for other in self.others:
                sent = self.receive(PRE_VOTE_REPLY, other, self.raft.term + 1) or sent
        return sent

    def lead(self) -> list[Message]:
        """Win an election with all votes, and return the sent messages."""
        sent = self.campaign()
        for other in self.others:
            sent += self.receive(VOTE_REPLY, other, self.raft.term)
        assert self.raft.role == LEADER
        return sent

    def lead_safely(self) -> None:
        """Win an election and commit the first entry of the term."""
        self.lead()
        for other in self.others:
            self.acknowledge(other, self.raft.log.last_index)
        assert self.raft.commit_index == self.raft.log.last_index

    def propose(self, *keys: str) -> list[Message]:
        """Propose a batch, and return the sent messages."""
        self.raft.propose(batch(*keys))
        return self.act()


def entry(index: int, term: int) -> Segment:
    """Return one entry. As in any cluster, equal index and term give equal entries."""
    return Segment(index, term, batch(f"{index}@{term}"))


def of_kind(messages: list[Message], kind: int) -> list[Message]:
    """Return the messages of one kind."""
    return [message for message in messages if message.kind == kind]


def same(message: Message, **expected: object) -> bool:
    """Return whether these fields have the expected values and all others in `FIELDS` are empty."""
    return all(bool(getattr(message, name)) is False for name in FIELDS if name not in expected) and all(
        getattr(message, name) == value for name, value in expected.items()
    )
