"""A cluster in virtual time: the production node, raft, kv, wire and core on a simulated clock, network and disk.

A run injects faults under a client workload, then heals everything:

* during the run, the invariants of `oracle` and `durability` are checked after each step;
* once the faults stop, the cluster must converge within a bound to the state that the reference model computes from its
  log;
* the clients' history must be linearizable, and each stale read must match the state at its applied index;
* the replies to Redis clients must agree with the log (`redis_checks`), or lose no element (`kept_pops`);
* `applications` must get well-formed replies and keep current caches, and see nothing expire early (`expiry_checks`).
"""

import gc
import hashlib
from collections import deque
from contextlib import ExitStack
from dataclasses import replace
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

from fastkv._core.codes import SITES_MIN_VERSION
from fastkv.chaos.operations import Operation
from fastkv.raft import Member, Membership
from tests.sim.applications import Application
from tests.sim.clients import Client, Observations
from tests.sim.events import MS, Events
from tests.sim.expiry_checks import check_expiry
from tests.sim.faults import Faults
from tests.sim.final_checks import check_history, check_sentinels, check_stale_reads, check_states, converged, members
from tests.sim.kept_pops import KeptPops
from tests.sim.loop import deterministic
from tests.sim.machine import Machine
from tests.sim.network import Network
from tests.sim.operator import Operator
from tests.sim.oracle import Oracle, Violation
from tests.sim.plan import Feature, Plan, draw
from tests.sim.process import Process
from tests.sim.real_store import RealStores
from tests.sim.redis_checks import check_blocked_clients, check_nothing_left, check_redis, empty_lists
from tests.sim.redis_clients import Batches, RedisClient
from tests.sim.replay_checks import check_replay, check_time
from tests.sim.watchers import Watcher
from tests.sim.workers import LeaseHolder, LeaseRevoker, Worker
from tests.storage.postgres.engines import Engine

__all__ = ["Violation", "World"]

TRACED = 60
"""The number of frames kept for a failure report."""


class World:
    """The whole simulation for one seed."""

    SETTLE_ELECTIONS = 200
    """How many election timeouts the nodes may take to converge once the faults have stopped."""

    def __init__(
        self,
        seed: int,
        *,
        nodes: int = 3,
        plan: Plan | None = None,
        skip_faults: frozenset[int] = frozenset(),
        real_logs: Path | None = None,
        real_stores: RealStores | None = None,
        neighbours: dict[str, World] | None = None,
    ) -> None:
        self.neighbours = {} if neighbours is None else neighbours
        """The clusters of a sharded deployment by name, which share their virtual time."""
        self.name = f"shard-{len(self.neighbours)}" if neighbours is not None else "fastkv"
        self.seed = seed
        self.real_logs = real_logs
        """The directory in which crashes tear real logs; None to simulate torn writes in memory."""
        self.real_stores = real_stores
        """The nodes' real stores; None for in-memory stores."""
        self.plan = plan or draw(seed)
        self.events = next((each.events for each in self.neighbours.values()), None) or Events(seed)
        self.neighbours[self.name] = self
        self.network = Network(self.events, wire_us=self.plan.wire_us, detours=self.plan.detours)
        self.network.site_delay_us = self.plan.site_delay_us
        self.journal: list[str] = []
        self._noted: set[str] = set()
        self.trace: deque[tuple[int, str, str, bytes]] = deque(maxlen=TRACED)
        """The last frames: time, sender, receiver, bytes."""
        self.cleanups = ExitStack()
        self.slow_disk_us = self.wall_step_ms = 0
        self.burst_us = 0
        """The length of the periods in which disks are busy, which make up a third of the time; 0 for none."""
        self._ports, self._numbers = count(1), count(1)
        self.machines: dict[str, Machine] = {}
        """The current machine for each node id."""
        for _ in range(nodes):
            node_id = self.new_id()
            self.machines[node_id] = Machine(self, node_id, bootstrap=True)
        self.initial_members = Membership.of(
            Member(node_id, machine.address, machine.address, site=machine.site)
            for node_id, machine in self.machines.items()
        )
        if self.initial_members.has_sites:
            self.initial_members = replace(self.initial_members, version=SITES_MIN_VERSION)
        self.oracle = Oracle(self.initial_members, lambda: self.events.now)
        self.faults = Faults(self, skip_faults)
        self.operator = Operator(self)
        self.seen = Observations(1 << 60, self.events.stop)
        self.clients: list[Client] = []
        self.workers: list[Worker] = []
        self.watchers: list[Watcher] = []
        self.redis_clients: list[RedisClient] = []
        self.applications: list[Application] = []
        self.kept_pops: KeptPops | None = None
        self.batches = Batches()
        self.endpoints = list(self.machines.values())
        """The machines that clients send requests to."""

    @property
    def history(self) -> list[Operation]:
        """The clients' operations and their results."""
        return self.seen.history

    # -- the run -------------------------------------------------------------------------------------------------------

    def run(self, *, operations: int = 300, faults: bool = True) -> None:
        """Run until the clients have done `operations`, then heal and check. Raise Violation on failure."""
        with deterministic(self.seed), self.cleanups:
            if gc.isenabled():      # a run is short, and keeps nearly everything that it allocates
                gc.disable()
                self.cleanups.callback(gc.enable)
            if Feature.DEFRAGMENTATION in self.plan.features and self.real_stores is None:
                self.real_stores = RealStores(Path(self.cleanups.enter_context(TemporaryDirectory())), Engine())
                self.cleanups.callback(self.real_stores.close)
            try:
                self._run(operations, faults)
                self._check()
            except (AssertionError, ValueError) as error:       # ValueError: for example, a gap in a log
                key = error.key if isinstance(error, Violation) else ""
                raise Violation(f"seed {self.seed} at {self.events.now} us: {error}", key=key) from error

    def _run(self, operations: int, faults: bool) -> None:
        self.plan = self.plan.sized_for_keys()
        self.seen = Observations(operations, self.events.stop)
        self.clients = [
            Client(n, self.events, self.plan, self.endpoints, self.seen, extended_keys=self.plan.extended_keys)
            for n in range(self.plan.clients)
        ]
        for machine in self.machines.values():
            machine.start()
        while not faults and not all(each.node.time.known for each in members(self)):     # latencies exclude the start
            self.events.run(self.events.now + self.plan.election_us)
        self.workers = [Worker(n, self.events, self.plan, self.endpoints) for n in range(self.plan.workers)]
        self.watchers = [Watcher(self, self.endpoints) for _ in range(self.plan.watchers)]
        self.applications = [Application(n, self) for n in range(self.plan.applications)]
        if Feature.KEEP_ALIVES in self.plan.features:
            slow = replace(self.plan, think_us=100 * MS)        # or all would be waiting when a long request begins
            self.workers += [LeaseHolder(slow.workers + n, self.events, slow, self.endpoints) for n in range(12)]
        for _ in range(self.plan.lease_revokers):
            self.workers.append(LeaseRevoker(len(self.workers), self.events, self.plan, self.endpoints))
        if Feature.POP_RECOVERY in self.plan.features:
            self.kept_pops = KeptPops(self)
            self.redis_clients = [*self.kept_pops.clients]
        else:
            self.redis_clients = [RedisClient(n, self) for n in range(self.plan.redis_clients)]
        for client in (*self.clients, *self.workers, *self.watchers, *self.redis_clients, *self.applications):
            client.start()
        if faults:
            self.faults.start()
            self.operator.start()
        if not self.events.run(600_000 * MS):
            raise Violation(f"only {self.seen.operations} of {operations} operations within ten minutes")
        self.faults.stop()
        self.operator.settle()
        for client in (*self.clients, *self.workers, *self.redis_clients, *self.applications):
            client.stopped = True
        self.settle()

    def _check(self) -> None:
        for application in self.applications:
            application.audit_cache()
        self.settle()
        check_expiry(self)
        if Feature.SENTINELS in self.plan.features:
            check_sentinels(self)
        markers: set[bytes] = set()
        if self.kept_pops is not None:
            markers = self.kept_pops.check()
        elif self.redis_clients:
            check_blocked_clients(self)
            empty_lists(self)
            check_redis(self)
        model = check_replay(self)
        check_states(self, model)
        if self.redis_clients:
            check_nothing_left(self, model, allowed=markers)
        check_stale_reads(self)
        check_history(self)
        check_time(self)

    def settle(self) -> None:
        """Run until all clients are idle and all nodes have the same log. Raise Violation if that takes too long."""
        step, deadline = self.plan.election_us // 2, self.events.now + self.SETTLE_ELECTIONS * self.plan.election_us
        while True:
            self.events.run(self.events.now + step)
            clients = (*self.clients, *self.workers, *self.redis_clients, *self.applications)
            quiet = all(client.idle for client in clients) and self.operator.healthy
            if quiet and converged(self) and self._watchers_caught_up():
                return
            if self.events.now > deadline:
                raise Violation(f"no convergence within {self.SETTLE_ELECTIONS} election timeouts without faults")

    def _watchers_caught_up(self) -> bool:
        """Return whether no deadline is pending and every watcher has received all changes."""
        states = [process.state for process in members(self)]
        revision = max(state.revision for state in states)
        left = any(state.table.leases.earliest_ms is not None for state in states)
        left = left or self.leader().process.state.table.first_timer_ms is not None
        return not left and all(watcher.knows(revision) for watcher in self.watchers)

    def digest(self) -> str:
        """Return a fingerprint of the run. A seed has the same fingerprint in every process."""
        said = repr((self.events.now, self.events.count, self.network.delivered, self.history, self.oracle.applied))
        return hashlib.sha256(said.encode()).hexdigest()

    # -- machine lifecycle ---------------------------------------------------------------------------------------------

    def new_address(self, node_id: str) -> str:
        """Return an unused address."""
        return f"{node_id}:{next(self._ports)}"

    def new_id(self) -> str:
        """Return an unused node id."""
        return f"node-{next(self._numbers)}"

    def listener(self, address: str) -> Process | None:
        """Return the process that accepts connections at an address, or None if it is down or paused."""
        for machine in self.machines.values():
            if machine.address == address and machine.process is not None and not machine.process.paused:
                return machine.process
        return None

    def is_refused(self, address: str) -> bool:
        """Return whether connections to an address are refused. Those to a paused process time out."""
        return all(machine.process is None for machine in self.machines.values() if machine.address == address)

    def leader(self) -> Machine | None:
        """Return the machine that considers itself the leader of the highest term."""
        leaders = [machine for machine in self.machines.values() if machine.leads]
        return max(leaders, key=lambda machine: machine.term, default=None)

    def start_machine(self, machine: Machine) -> None:
        """Start a machine, unless it is running or its node has left the cluster."""
        if machine.process is None and not machine.retired and self.machines.get(machine.node_id) is machine:
            self.note(f"{machine.node_id} starts")
            machine.start()

    def exit_process(self, machine: Machine, why: str) -> None:
        """Handle a process that exits by itself, and schedule its restart."""
        self.note(f"{machine.node_id} ends: {why}")
        machine.crash()
        self.events.after(self.events.between(1 * MS, self.plan.lasting_us), self.start_machine, machine)

    def stop_process(self, machine: Machine) -> None:
        """Complete the clean stop of a drained process, and schedule its restart."""
        self.note(f"{machine.node_id} stops")
        machine.stop()
        self.events.after(self.events.between(1 * MS, self.plan.lasting_us), self.start_machine, machine)

    def add_machine(self, node_id: str) -> Machine:
        """Start a new machine without a membership, possibly under the id of a node that has left."""
        former = self.machines.get(node_id)
        if former is not None:
            if former.process is not None:
                former.crash()
            former.retired = True
            self.endpoints.remove(former)
        machine = self.machines[node_id] = Machine(self, node_id)
        self.endpoints.append(machine)
        self.start_machine(machine)
        return machine

    def lose_disk(self, machine: Machine, how: str) -> None:
        """Crash a machine and mark its disk as permanently lost."""
        self.note(f"{machine.node_id} {how}")
        if machine.process is not None:
            machine.crash()
        machine.lost = True

    def move_machine(self, machine: Machine) -> None:
        """Give a machine a new address and restart its process there."""
        machine.address = self.new_address(machine.node_id)
        self.note(f"{machine.node_id} moves to {machine.address}")
        if machine.process is not None:
            machine.crash()
        self.events.after(self.events.between(1 * MS, self.plan.lasting_us), self.start_machine, machine)

    def retire_machine(self, machine: Machine, text: str) -> None:
        """Permanently stop a node that has learned of its removal."""
        if machine.disk_number not in self.oracle.membership.removed:
            raise Violation(f"{machine.node_id} stops, and nobody has removed it: {text}")
        self.note(f"{machine.node_id} stops for good: {text}")
        machine.stop()
        machine.retired = machine.expelled = True

    # -- the journal ---------------------------------------------------------------------------------------------------

    def note(self, text: str) -> None:
        """Add a line to the journal."""
        self.journal.append(f"{self.events.now // MS:>8} ms  {text}")

    def note_once(self, text: str) -> None:
        """Add a line to the journal unless it is already there."""
        if text not in self._noted:
            self._noted.add(text)
            self.note(text)
