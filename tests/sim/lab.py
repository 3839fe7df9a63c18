"""A test-controlled cluster, for running the scenarios of the MIT 6.5840 (formerly 6.824) labs against this Raft.

A `Lab` is a `World` whose only faults are those that the test injects: it partitions and reconnects nodes, crashes and
starts them, makes the network drop and delay frames, and advances virtual time. Durations are counted in *elections*,
the plan's smallest election timeout, where the labs count in seconds. The invariants of `oracle` and `durability` are
checked at every step, and `finish` checks the rest.

Commands are submitted to a node like those of a client, and retried if they were not done or their outcome is unknown.
The seed chooses the node and everything else that a test leaves to chance.
"""

import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.log.command import DecodedCommand, decode_command, encode_command
from fastkv._core.log.entry import BatchBuilder
from fastkv.chaos.operations import FOREVER
from fastkv.raft.messages import KIND_NAMES
from fastkv.version import PROTOCOL_VERSION
from tests.reference.raft_frames import REJECT
from tests.sim.clients import Client
from tests.sim.durability import FRAME_HEADER_BYTES
from tests.sim.events import MS
from tests.sim.final_checks import check_history, check_stale_reads, check_states, converged, replayed
from tests.sim.machine import Machine
from tests.sim.network import RELIABLE, Conditions, Network
from tests.sim.plan import NO_FEATURES, draw
from tests.sim.process import Process
from tests.sim.world import World

MAX_WAIT_ELECTIONS = 100
"""The default timeout of `Lab.wait`. The labs allow about thirty, but their snapshots arrive in one message; here a
lost request for the first chunk is retried only after ten.
"""

UNRELIABLE = Conditions(loss=0.1, slow=0.3, slow_us=26 * MS)
"""The labs' unreliable network: one frame in ten is lost in each direction, and others are delayed."""

ORDERLY: dict[str, Any] = {
    "detours": 0,
    "max_append_bytes": 8000,
    "max_append_entries": 128,
    "max_inflight_bytes": 1 << 16,
    "max_uncommitted_bytes": 1 << 16,
    "waiting_limit_bytes": 1 << 16,
}
"""For tests that count frames or submit many commands together: no limit is reached and no frame is reordered."""

SNAPSHOT_BYTES = 1000
SNAPSHOTS: dict[str, Any] = {
    "checkpoint_log_bytes": SNAPSHOT_BYTES,
    "snapshot_log_bytes": SNAPSHOT_BYTES,
    "snapshot_chunk_bytes": SNAPSHOT_BYTES // 2,
    "log_memory_bytes": SNAPSHOT_BYTES // 2,
}
"""For tests in which followers need snapshots: little of the log is retained, on disk or in memory."""

LOG_LIMIT_BYTES = 10 * SNAPSHOT_BYTES
"""The maximum log size with `SNAPSHOTS`, as in the labs. It allows for a lagging follower, for which four times the
threshold or twice the store's size is retained, and for the duration of a checkpoint.
"""

KEYS = 5


class CountingNetwork(Network):
    """A network that counts the frames sent through it."""

    frames: Counter[str]
    """Frames by type: "Vote", "Heartbeat", "APPEND", "PEER_STATUS"…"""
    nbytes: Counter[str]
    """Bytes by frame type, including headers."""
    refusals: Counter[str]
    """APPENDs rejected because of a log mismatch, by rejecting node."""

    def reset_counts(self) -> None:
        """Set all counts to 0."""
        self.frames, self.nbytes, self.refusals = Counter(), Counter(), Counter()

    def send(self, sender: str, receiver: str, host: Any, frame: bytes) -> None:
        name = Opcode(frame[4]).name
        if frame[4] == Opcode.RAFT:
            name, flags = KIND_NAMES[frame[FRAME_HEADER_BYTES]], frame[FRAME_HEADER_BYTES + 1]
            if name == "AppendReply" and flags & REJECT:
                self.refusals[sender] += 1
        self.frames[name] += 1
        self.nbytes[name] += len(frame)
        super().send(sender, receiver, host, frame)


@dataclass(slots=True, eq=False)
class Put:
    """A command that was submitted, possibly several times."""

    body: bytes
    process: Process | None = None
    """The process that received the last attempt."""
    status: int | None = None
    """The status of the last attempt; None until there is a response."""
    tries: int = 0

    @property
    def failed(self) -> bool:
        """Whether the last attempt can no longer succeed."""
        answered = self.status not in (None, Status.OK)
        return answered or (self.status is None and (self.process is None or not self.process.alive))


class Lab(World):
    """Starts all nodes immediately. `tuning` overrides fields of the seed's plan."""

    def __init__(self, seed: int, *, nodes: int = 3, **tuning: Any) -> None:
        super().__init__(seed, nodes=nodes, plan=replace(draw(seed, NO_FEATURES), **tuning))
        self.network: CountingNetwork = CountingNetwork(
            self.events, wire_us=self.plan.wire_us, detours=self.plan.detours
        )
        self.network.reset_counts()
        self.rng = random.Random(f"lab {seed}")
        self.all = list(self.machines.values())
        self._side = dict.fromkeys(self.machines, 0)
        """Each node's partition. Commands go to side 0; isolated nodes have negative numbers."""
        self._puts = 0
        self._installed = 0
        self._indexes: dict[bytes, int] = {}
        self._indexed = 0
        for machine in self.all:
            machine.start()

    # -- time ----------------------------------------------------------------------------------------------------------

    def pass_time(self, elections: float) -> None:
        """Advance the time by this many election timeouts."""
        self.events.run(self.events.now + round(elections * self.plan.election_us))

    def wait(
        self, happened: Callable[[], bool], what: str, *, elections: float = MAX_WAIT_ELECTIONS, step_us: int = MS
    ) -> None:
        """Advance the time in steps of `step_us` until `happened()`. Raise AssertionError on timeout."""
        deadline = self.events.now + round(elections * self.plan.election_us)
        while not happened():
            if self.events.now >= deadline:
                told = "\n".join(self.journal[-10:])
                raise AssertionError(f"seed {self.seed} at {self.events.now} us, waiting for {what}:\n{told}")
            self.events.run(self.events.now + step_us)

    # -- faults --------------------------------------------------------------------------------------------------------

    def cut(self, *machines: Machine) -> None:
        """Isolate each of these machines."""
        self._part({machine.node_id: -number for number, machine in enumerate(self.all, 1) if machine in machines})

    def join(self, *machines: Machine) -> None:
        """Reconnect these machines to side 0."""
        self._part(dict.fromkeys((machine.node_id for machine in machines), 0))

    def split(self, *groups: Sequence[Machine]) -> None:
        """Partition the cluster into groups. Commands go to the first; machines in no group are isolated."""
        alone = {machine.node_id: -number for number, machine in enumerate(self.all, 1)}
        self._part(alone | {machine.node_id: side for side, group in enumerate(groups) for machine in group})

    def _part(self, sides: dict[str, int]) -> None:
        self._side |= sides
        side = self._side
        self.note(f"sides: {' '.join(f'{node_id}={at}' for node_id, at in side.items())}")
        self.network.break_links([(a, b) for a in side for b in side if side[a] != side[b]])

    def crash(self, *machines: Machine) -> None:
        """Cut the power of those machines that are running."""
        for machine in machines:
            if machine.process is not None:
                self.note(f"{machine.node_id} crashes")
                self._installed += machine.process.node.status().snapshots_installed
                machine.crash()

    def start(self, *machines: Machine) -> None:
        """Start these machines from the contents of their disks."""
        for machine in machines:
            self.start_machine(machine)

    def add_member(self) -> Machine:
        """Start a new machine, and wait until it is a member."""
        machine = self.add_machine(self.new_id())
        self.all.append(machine)
        self._side[machine.node_id] = 0
        request = {"do": "add", "id": machine.node_id, "raft": machine.address, "http": machine.address, "vote": True}
        self.leader().process.admin(request, lambda *response: None)
        self.wait(lambda: self.oracle.membership.get(machine.node_id) is not None, "the new member")
        return machine

    def heal(self) -> None:
        """Start and reconnect all machines, and make the network reliable."""
        self.network.conditions = RELIABLE
        self.join(*self.all)
        self.start(*self.all)

    # -- inspection ----------------------------------------------------------------------------------------------------

    @property
    def reachable(self) -> list[Machine]:
        """The running machines on side 0."""
        return [machine for machine in self.all if machine.process is not None and not self._side[machine.node_id]]

    def others(self, *machines: Machine) -> list[Machine]:
        """Return all machines except these."""
        return [machine for machine in self.all if machine not in machines]

    def one_leader(self) -> Machine:
        """Wait for a leader that all reachable nodes follow in the same term, and return it."""
        self.wait(lambda: self._followed() is not None, "a leader that all follow")
        leader = self._followed()
        assert leader is not None
        return leader

    def _followed(self) -> Machine | None:
        rafts = [machine.process.raft for machine in self.reachable if machine.process is not None]
        leaders = [machine for machine in self.reachable if machine.leads]
        if len(leaders) != 1 or len({(raft.leader, raft.term) for raft in rafts}) != 1:
            return None
        return leaders[0]

    def ready(self) -> Machine:
        """Wait until all nodes have the same log and no membership update is pending, and return the leader."""

        def up() -> bool:
            membership = self.oracle.membership
            known = membership.version == PROTOCOL_VERSION and all(member.disk for member in membership.members)
            return known and converged(self)

        self.wait(up, "a cluster that is up")
        return self.one_leader()

    @property
    def log_bytes(self) -> int:
        """The size of the largest log on any disk."""
        return max(sum(segment.nbytes for segment in machine.disk.durable.segments) for machine in self.all)

    @property
    def snapshots_installed(self) -> int:
        """The number of snapshots that all nodes have installed, including before crashes."""
        living = (one.process.node.status().snapshots_installed for one in self.all if one.process is not None)
        return self._installed + sum(living)

    def commands(self) -> list[DecodedCommand]:
        """Return the committed puts and deletes, in order."""
        entries = [entry for _, entry in self.oracle.applied]
        wanted = (Kind.ENTRY_PUT, Kind.ENTRY_DELETE)
        return [decode_command(entry.kind, entry.body) for entry in entries if entry.kind in wanted]

    # -- commands ------------------------------------------------------------------------------------------------------

    def put(self, at: Machine | None = None, *, nbytes: int = 0, key: bytes = b"") -> Put:
        """Submit a unique command, padded to `nbytes`, to `at` or a random node. It is not retried.

        Without `key`, use one of a few fixed keys.
        """
        self._puts += 1
        value = f"value-{self._puts}".encode().ljust(nbytes, b".")
        put = Put(encode_command(Kind.ENTRY_PUT, key or b"k%d" % (self._puts % KEYS), value))
        self._submit(put, at)
        return put

    def append(self, leader: Machine, count: int) -> None:
        """Let a leader append entries of its own, which no node sends again if another leader replaces them."""
        node, builder = leader.process.node, BatchBuilder()
        for _ in range(count):
            self._puts += 1
            builder.append(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"own", b"value-%d" % self._puts))

        def propose() -> None:
            node.raft.propose(builder.take())
            node.ingress.request_wake()

        leader.process.later(0, propose)

    def _submit(self, put: Put, at: Machine | None = None) -> None:
        if at is None and not self.reachable:
            return
        machine = at or self.rng.choice(self.reachable)
        put.tries, put.process, put.status = put.tries + 1, machine.process, None
        attempt = put.tries

        def answered(status: int, *_: object) -> None:
            if put.tries == attempt:
                put.status = status

        machine.submit(Opcode.PUT, put.body, answered)

    def index(self, put: Put) -> int:
        """Return the index at which a command was first committed, or 0."""
        applied = self.oracle.applied
        while self._indexed < len(applied):
            self._indexed += 1
            self._indexes.setdefault(applied[self._indexed - 1][1].body, self._indexed)
        return self._indexes.get(put.body, 0)

    def appliers(self, index: int) -> list[Machine]:
        """Return the running machines that have applied this index. The oracle checks that the entry is the same."""
        return [m for m in self.all if m.process is not None and index and m.process.raft.applied_index >= index]

    def agree(self, count: int = 1, *, on: int = 0, nbytes: int = 0) -> list[int]:
        """Commit `count` new commands, wait until `on` nodes (0: all reachable) apply them, and return their indexes.

        The commands are submitted together, and each is retried until it is committed.
        """
        puts, wanted = [self.put(nbytes=nbytes) for _ in range(count)], on or len(self.reachable)

        def agreed() -> bool:
            for put in puts:
                if put.failed and not self.index(put):
                    self._submit(put)
            return all(len(self.appliers(self.index(put))) >= wanted for put in puts)

        self.wait(agreed, f"{count} commands that {wanted} nodes agree on")
        return [self.index(put) for put in puts]

    # -- clients -------------------------------------------------------------------------------------------------------

    def serve(self, clients: int, endpoints: Sequence[Machine] | None = None) -> list[Client]:
        """Start this many clients that run the plan's workload against `endpoints`, by default all nodes."""
        numbers = range(len(self.clients), len(self.clients) + clients)
        new = [Client(number, self.events, self.plan, endpoints or self.endpoints, self.seen) for number in numbers]
        for client in new:
            client.start()
        self.clients += new
        return new

    @property
    def answered(self) -> int:
        """The number of client operations with a known outcome."""
        return sum(operation.returned != FOREVER for operation in self.history)

    def acknowledged(self) -> set[str]:
        """Return the values of the acknowledged writes."""
        return {op.argument or "" for op in self.history if op.f in ("put", "cas") and op.outcome is True}

    def finish(self) -> None:
        """Heal everything and stop the clients, then check convergence, node states and client results."""
        self.heal()
        for client in self.clients:
            client.stopped = True
        self.settle()
        check_states(self, replayed(self))
        check_stale_reads(self)
        check_history(self)
