"""Long transfers under steady writes, with short stalls. Each must finish without starting over."""

from collections.abc import Callable

from fastkv.kv.store import SnapshotInfo
from tests.sim.events import MS
from tests.sim.lab import ORDERLY, SNAPSHOTS, Lab
from tests.sim.machine import Machine
from tests.sim.oracle import Violation
from tests.sim.shards import Deployment

STALL_ELECTIONS = (1.5, 4)
"""The shortest and the longest stall."""
STORE_KEYS = 60
VALUE_BYTES = 1000
WRITE_BYTES = 100
WRITES_PER_ELECTION = 20
"""The shortest stall outlasts the log that is usually kept, and the store is larger than all writes of a run."""
SLOW_TRANSFERS = ORDERLY | SNAPSHOTS | {
    "snapshot_chunk_bytes": 200, "tick_us": 10 * MS, "election_ticks": 20, "heartbeat_ticks": 2, "wire_us": 8 * MS,
    "max_disk_lag_ticks": 40,
}  # fmt: skip


class CatchUp:
    """A member that needs a snapshot, because it was cut off or, with `joins`, because it is new."""

    def __init__(self, seed: int, *, nodes: int = 3, joins: bool = False) -> None:
        self.lab = lab = Lab(seed, nodes=nodes, **SLOW_TRANSFERS)
        self.begun: list[SnapshotInfo] = []
        """The snapshots whose bytes have reached the receiver's disk."""
        self._is_writing = True
        self.receiver = lab.others(lab.ready())[0]
        if not joins:
            lab.cut(self.receiver)
        for number in range(STORE_KEYS):
            lab.put(lab.one_leader(), nbytes=VALUE_BYTES, key=b"large-%d" % number)
        self._write()
        lab.pass_time(5)
        if joins:
            self.receiver = lab.add_member()
        lab.join(self.receiver)

    def run(self, stall: Stall) -> None:
        """Stall at a random point of the transfer. Raise Violation unless one snapshot is enough."""
        lab, share = self.lab, self.lab.rng.uniform(0.1, 0.6)
        self.wait(lambda: self._received_share > share, "the transfer")
        stall(self)
        self.wait(self._has_caught_up, "the receiver to catch up")
        self._is_writing = False
        lab.finish()

    def wait(self, happened: Callable[[], bool], what: str) -> None:
        """Wait like `Lab.wait`, and watch the receiver's disk meanwhile."""

        def check() -> bool:
            part = self.receiver.stored.part
            if part is not None and part[0] not in self.begun:
                self.begun.append(part[0])
            if len(self.begun) > 1:
                indexes = [info.applied_index for info in self.begun]
                raise Violation(f"seed {self.lab.seed}: the transfer started over: snapshots of entries {indexes}")
            return happened()

        self.lab.wait(check, what)

    def wait_out_stall(self) -> None:
        """Let the time of one stall pass."""
        end = self.lab.events.now + self.lab.rng.uniform(*STALL_ELECTIONS) * self.lab.plan.election_us
        self.wait(lambda: self.lab.events.now >= end, "the end of the stall")

    @property
    def source(self) -> Machine:
        """The node that sends the snapshot."""
        return max(self.lab.others(self.receiver), key=lambda each: each.process.node.status().snapshot_bytes_sent)

    @property
    def leader(self) -> Machine:
        """The current leader."""
        self.wait(lambda: self.lab.leader() is not None, "a leader")
        return self.lab.leader()

    @property
    def _received_share(self) -> float:
        part = self.receiver.stored.part
        return 0 if part is None else len(part[1]) / part[0].nbytes

    def _has_caught_up(self) -> bool:
        return self.receiver in self.lab.appliers(len(self.lab.oracle.applied) - WRITES_PER_ELECTION)

    def _write(self) -> None:
        lab = self.lab
        if self._is_writing:
            if (leader := lab.leader()) is not None:
                lab.put(leader, nbytes=WRITE_BYTES)
            lab.events.after(lab.plan.election_us // WRITES_PER_ELECTION, self._write)


Stall = Callable[[CatchUp], None]


def _pause(run: CatchUp, machine: Machine) -> None:
    machine.process.pause()
    run.wait_out_stall()
    machine.process.resume()


def _cut_off(run: CatchUp, machine: Machine) -> None:
    run.lab.cut(machine)
    run.wait_out_stall()
    run.lab.join(machine)


def _restart(run: CatchUp, machine: Machine) -> None:
    machine.stop()      # a power cut may lose the received bytes
    run.wait_out_stall()
    run.lab.start(machine)


def _elect(run: CatchUp, successor: Machine) -> None:
    def leads() -> bool:
        if (leader := run.leader) is not successor:
            leader.process.admin({"do": "transfer", "to": successor.node_id}, lambda *response: None)
            run.lab.pass_time(0.5)
        return leader is successor

    run.wait(leads, f"{successor.node_id} to lead")


def _change_leader(run: CatchUp) -> None:
    _elect(run, run.lab.rng.choice(run.lab.others(run.leader, run.receiver)))


def _change_leader_during_a_pause(run: CatchUp) -> None:
    run.receiver.process.pause()
    _change_leader(run)
    run.wait_out_stall()
    run.receiver.process.resume()


def _elect_a_restarted_node(run: CatchUp) -> None:
    machine = run.lab.rng.choice(run.lab.others(run.source, run.receiver))
    run.wait_out_stall()
    _restart(run, machine)
    _elect(run, machine)


def _pause_the_installation(run: CatchUp) -> None:
    run.wait(lambda: run.receiver.stored.part is None, "the end of the transfer")
    _pause(run, run.receiver)


STALLS: dict[str, Stall] = {
    "nothing stalls": lambda run: None,
    "the receiver is paused": lambda run: _pause(run, run.receiver),
    "the receiver is cut off": lambda run: _cut_off(run, run.receiver),
    "the receiver restarts": lambda run: _restart(run, run.receiver),
    "the source is paused": lambda run: _pause(run, run.source),
    "the source is cut off": lambda run: _cut_off(run, run.source),
    "the leader is paused": lambda run: _pause(run, run.leader),
    "the leader changes": _change_leader,
    "the leader changes while the receiver is paused": _change_leader_during_a_pause,
    "a node restarts and is elected": _elect_a_restarted_node,
    "the installation is paused": _pause_the_installation,
}


class StalledSplit(Deployment):
    """A split during which the standby is paused, and each cluster loses its leader for a while."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, faults=False, cancels=0, rivals=0, **SNAPSHOTS | {"checkpoint_age_ticks": 10})

    def check(self) -> None:
        """Raise Violation unless the first standby takes the slots over."""
        if self.run(attempts=1).outcomes != ["done"]:
            raise Violation(f"seed {self.seed}: the split must be started over: it was {self.outcomes[0]}")

    def _restore(self, source, begun):
        standby = super()._restore(source, begun)
        self._pause(*standby.endpoints)
        for world in (source, standby):
            self._pause(self._until(world.leader, "a leader"))
        return standby

    def _pause(self, *machines: Machine) -> None:
        for machine in machines:
            machine.process.pause()
        self.events.run(self.events.now + round(self.events.rng.uniform(*STALL_ELECTIONS) * self.plan.election_us))
        for machine in machines:
            machine.process.resume()
