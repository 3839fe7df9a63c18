"""Fault injection. The seed draws a sequence of faults; each is undone after a while, and several may overlap.

Every fault has a number and its own random generator. A run can therefore be repeated with some faults skipped while
the others stay the same, which is how `shrink` minimizes a failing seed.
"""

import random
from collections.abc import Callable
from itertools import pairwise
from typing import TYPE_CHECKING

from tests.sim.events import MS
from tests.sim.network import RELIABLE, Conditions, Link, between_sides

if TYPE_CHECKING:
    from tests.sim.machine import Machine
    from tests.sim.world import World


HOUR_MS = 3_600_000
REPORT_LIFE_US = 3000 * MS
"""Nodes may use a peer's report of its wall clock for this long."""


class Faults:
    """Injects faults until it is stopped. `skip` holds the numbers of the faults to leave out."""

    def __init__(self, world: World, skip: frozenset[int]) -> None:
        self.world = world
        self.injected: list[int] = []
        self.stopped = False
        self._skip = skip
        self._number = 0
        self._rng = random.Random(f"faults {world.seed}")
        self._partition = self._reported_ahead_until = 0
        self._names = [name for name, _ in world.plan.faults]
        self._weights = [weight for _, weight in world.plan.faults]

    def start(self) -> None:
        """Schedule the first fault."""
        self._next(self._rng)

    def _next(self, rng: random.Random) -> None:
        self.world.events.after(rng.randint(*self.world.plan.fault_us), self._inject)

    def _inject(self) -> None:
        if self.stopped:
            return
        self._number += 1
        self._rng = random.Random(f"fault {self.world.seed} {self._number}")
        name = self._rng.choices(self._names, self._weights)[0]
        self._next(self._rng)
        if self._number not in self._skip:
            self.injected.append(self._number)
            getattr(self, "_" + name.replace(" ", "_").replace("-", "_"))()

    def stop(self) -> None:
        """Undo all faults and inject no more."""
        world = self.world
        self.stopped = True
        world.note("all heals")
        self._partition += 1
        world.network.heal()
        world.network.conditions = RELIABLE
        world.slow_disk_us = world.burst_us = 0
        for machine in list(world.machines.values()):
            machine.stall_until = 0
            machine.disk.full = False
            if machine.process is None:
                if not machine.lost:
                    world.start_machine(machine)
            elif machine.process.paused:
                self._resume(machine)

    # -- targets and durations -----------------------------------------------------------------------------------------

    def _note(self, text: str) -> None:
        self.world.note(f"#{self._number} {text}")

    def _later(self, undo: Callable[..., None], *arguments: object, shortest_us: int = MS) -> None:
        lasting_us = self._rng.randint(shortest_us, shortest_us + self.world.plan.lasting_us)
        self.world.events.after(lasting_us, undo, *arguments)

    def _running(self) -> list[Machine]:
        return [machine for machine in self.world.machines.values() if machine.process is not None]

    def _one(self) -> Machine | None:
        running = self._running()
        return self._rng.choice(running) if running else None

    def _others(self, machine: Machine) -> list[str]:
        return [node_id for node_id in self.world.machines if node_id != machine.node_id]

    # -- processes -----------------------------------------------------------------------------------------------------

    def _crash(self) -> None:
        self._crash_one(self._one())

    def _crash_leader(self) -> None:
        self._crash_one(self.world.leader())

    def _crash_all(self) -> None:
        for machine in self._running():
            self._crash_one(machine)

    def _crash_one(self, machine: Machine | None) -> None:
        if machine is not None:
            self._note(f"{machine.node_id} crashes")
            machine.crash()
            self._later(self._start, machine)

    def _start(self, machine: Machine) -> None:
        self.world.start_machine(machine)

    def _pause(self) -> None:
        self._pause_one(self._one())

    def _pause_leader(self) -> None:
        self._pause_one(self.world.leader())

    def _stale_statuses(self) -> None:
        """Pause the followers, and crash the leader after it has sent them a status: no newer one comes after it."""
        world, leader = self.world, self.world.leader()
        processes = [machine.process for machine in world.machines.values()]
        if leader is None or not all(one is not None and not one.paused and one.node.time.known for one in processes):
            return
        status_us = 6 * world.plan.election_us
        for machine in self._running():
            if machine is not leader:
                self._pause_one(machine, shortest_us=2 * status_us)
        world.events.after(status_us, self._crash_unless_healed, leader)

    def _crash_unless_healed(self, machine: Machine) -> None:
        if not self.stopped and machine.process is not None:
            self._crash_one(machine)

    def _pause_one(self, machine: Machine | None, shortest_us: int = 0) -> None:
        if machine is not None and machine.process is not None and not machine.process.paused:
            self._note(f"{machine.node_id} is paused")
            machine.process.pause()
            if self.world.plan.busy_signals:
                self.world.note(f"{machine.node_id} sends BUSY")
                machine.process.signal_busy()
            self._later(self._resume, machine, shortest_us=shortest_us or self.world.plan.election_us // 4)

    def _resume(self, machine: Machine) -> None:
        if machine.process is not None and machine.process.paused:
            self.world.note(f"{machine.node_id} goes on")
            machine.process.resume()

    def _drifting_clocks(self) -> None:
        for machine in self.world.machines.values():
            machine.drift()
        self._note("clocks run at other rates")

    def _wrong_wall_clock(self) -> None:
        """Skew one wall clock and reset the others, so that no node sees a majority that is ahead."""
        machine, now = self._rng.choice(list(self.world.machines.values())), self.world.events.now
        for other in self.world.machines.values():
            if other.wall_ahead_ms == HOUR_MS:
                self._reported_ahead_until = now + REPORT_LIFE_US
            other.set_wall_clock()
        machine.wall_ahead_ms = self._rng.choice([-1, 1 if now >= self._reported_ahead_until else -1]) * HOUR_MS
        self._note(f"{machine.node_id}'s wall clock is {machine.wall_ahead_ms} ms ahead")

    def _clock_step(self) -> None:
        """Step all wall clocks together, as when their time server is corrected."""
        step_ms = self._rng.choice([-1000, 300, 3000])
        self.world.wall_step_ms += step_ms
        self._note(f"all wall clocks step by {step_ms} ms")

    # -- the network ---------------------------------------------------------------------------------------------------

    def _break(self, links: list[Link], text: str) -> None:
        self._note(text)
        self._partition += 1
        self.world.network.break_links(links)
        self._later(self._heal_partition, self._partition)

    def _heal_partition(self, partition: int) -> None:
        if partition == self._partition:
            self.world.note("the network is whole")
            self.world.network.heal()

    def _sides(self) -> tuple[list[str], list[str]]:
        nodes = list(self.world.machines)
        self._rng.shuffle(nodes)
        at = self._rng.randint(1, len(nodes) - 1)
        return nodes[:at], nodes[at:]

    def _split(self) -> None:
        left, right = self._sides()
        self._break(between_sides(left, right), f"{_list(left)} -x- {_list(right)}")

    def _one_way(self) -> None:
        left, right = self._sides()
        self._break(between_sides(left, right, one_way=True), f"{_list(left)} -x-> {_list(right)}")

    def _bridge(self) -> None:
        """Connect the nodes in a chain, in which each reaches only its neighbours."""
        nodes = list(self.world.machines)
        self._rng.shuffle(nodes)
        if self._rng.random() < 0.5 and len(nodes) > 3:
            middle = len(nodes) // 2        # two halves that share one node
            left, right = nodes[:middle], nodes[middle + 1 :]
            self._break(between_sides(left, right), f"{_list(left)} -x- {_list(right)}, {nodes[middle]} sees both")
            return
        whole = {*pairwise(nodes), *pairwise(reversed(nodes))}
        links = [link for link in between_sides(nodes, nodes, one_way=True) if link not in whole and link[0] != link[1]]
        self._break(links, f"only {' - '.join(nodes)}")

    def _scatter(self) -> None:
        """Isolate every node, so that all campaign when the network heals."""
        nodes = list(self.world.machines)
        links = [link for link in between_sides(nodes, nodes, one_way=True) if link[0] != link[1]]
        self._break(links, "nobody hears anybody")

    def _cut_off_leader(self) -> None:
        """Isolate the leader: a leader that does not know that it is deposed could serve stale reads."""
        leader = self.world.leader()
        if leader is not None:
            self.cut_off(leader)

    def cut_off(self, machine: Machine) -> None:
        """Partition a machine from all others, in both directions."""
        if not self.stopped:
            self._break(between_sides([machine.node_id], self._others(machine)), f"{machine.node_id} is cut off")

    def _deaf_leader(self) -> None:
        """Drop either all messages to the leader or all messages from it."""
        leader = self.world.leader()
        if leader is not None:
            others = self._others(leader)
            deaf = self._rng.random() < 0.5
            links = between_sides(others, [leader.node_id], one_way=True)
            if not deaf:
                links = [(b, a) for a, b in links]
            self._break(links, f"{leader.node_id}, which leads, {'hears nobody' if deaf else 'is not heard'}")

    def _weather(self) -> None:
        rng, network = self._rng, self.world.network
        network.conditions = Conditions(
            loss=rng.choice([0, 0.02, 0.2]), duplicate=rng.choice([0, 0.1, 0.5]), slow=rng.choice([0, 0.1, 0.3])
        )
        self._note(str(network.conditions))

    # -- disks ---------------------------------------------------------------------------------------------------------

    def _slow_disks(self) -> None:
        election_us = self.world.plan.election_us
        self.world.slow_disk_us = self._rng.choice([0, 5 * MS, election_us * 4 // 5])
        self.world.burst_us = self._rng.choice([0, 0, election_us // 2, 3 * election_us])
        slow_ms, burst_ms = self.world.slow_disk_us // MS, self.world.burst_us // MS
        self._note(f"a sync takes {slow_ms} ms more, and disks are busy for {burst_ms} ms at a time")

    def _stalled_disk(self) -> None:
        """Make one sync take longer than an election timeout."""
        machine = (self.world.leader() if self._rng.random() < 0.5 else None) or self._one()
        if machine is not None:
            stall_us = int(self.world.plan.election_us * (1 + 3 * self._rng.random()))
            machine.stall_until = self.world.events.now + stall_us
            self._note(f"{machine.node_id}'s disk stalls for {stall_us // MS} ms")

    def _full_disk(self) -> None:
        machine = (self.world.leader() if self._rng.random() < 0.5 else None) or self._one()
        if machine is not None:
            self._fill([machine])

    def _full_disks(self) -> None:
        self._fill(self._running())

    def _fill(self, machines: list[Machine]) -> None:
        for machine in machines:
            self._note(f"{machine.node_id}'s disk is full")
            machine.disk.full = True
            self._later(self._make_room, machine)

    def _make_room(self, machine: Machine) -> None:
        if machine.disk.full:
            self.world.note(f"{machine.node_id}'s disk has room")
            machine.disk.full = False

    def _failing_disk(self) -> None:
        """Fail a sync. The process must exit without acknowledging anything that may not be durable."""
        machine = self._one()
        if machine is not None and machine.process is not None:
            self._note(f"{machine.node_id}'s disk fails")
            machine.process.fail_disk()


def _list(nodes: list[str]) -> str:
    return "+".join(sorted(nodes))
