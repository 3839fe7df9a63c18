"""A simulated operator, who changes the cluster during the workload and the faults. The seed draws the actions.

Members are added, promoted, removed and replaced; machines move, lose their disks or are abandoned; removed nodes come
back. Any request may be rejected or have an unknown outcome. The operator therefore also inspects the membership from
time to time and repairs it (`_repair`), at the end of a run until nothing is left to repair.
"""

import random
from typing import TYPE_CHECKING, Any

from fastkv._core.codes import Status

if TYPE_CHECKING:
    from fastkv.raft import Membership
    from tests.sim.machine import Machine
    from tests.sim.process import Process
    from tests.sim.world import World

MAX_MEMBERS = 6
MIN_VOTERS = 3


class Operator:
    """Sends one admin request after another to random running nodes."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.done: dict[str, int] = {}
        """The number of successful requests of each type."""
        self._settling = False
        self._number = 0
        self._rng = random.Random(f"operator {world.seed}")
        self._names = [name for name, _ in world.plan.changes]
        self._weights = [weight for _, weight in world.plan.changes]

    def start(self) -> None:
        """Schedule the first change."""
        if self._names:
            self._next(self._rng)

    def settle(self) -> None:
        """Stop making new changes, and keep repairing the membership."""
        self._settling = True
        self._repair()
        self.world.events.after(self.world.plan.election_us, self.settle)

    def _next(self, rng: random.Random) -> None:
        self.world.events.after(rng.randint(*self.world.plan.change_us), self._act)

    def _act(self) -> None:
        if self._settling:
            return
        self._number += 1
        self._rng = random.Random(f"change {self.world.seed} {self._number}")
        name = self._rng.choices(self._names, self._weights)[0]
        self._next(self._rng)
        if self._rng.random() < 0.3 and self._repair():
            return
        getattr(self, "_" + name.replace(" ", "_"))()

    # -- inspection and requests ---------------------------------------------------------------------------------------

    def _running(self) -> list[Process]:
        return [machine.process for machine in self.world.machines.values() if machine.process is not None]

    def _ask(self, request: dict[str, Any], at: Process | None = None) -> None:
        """Send a request to a running node, and log the response."""
        running = self._running()
        if not running:
            return
        at = at or self._rng.choice(running)
        said = " ".join(str(value) for value in request.values() if value != "")
        self.world.note(f"operator asks {at.node_id}: {said}")

        def answered(status: int, answer: dict[str, Any]) -> None:
            self.world.note(f"operator hears of {said!r}: {Status(status).name} {answer.get('error', '')}")
            if status == Status.OK:
                self.done[request["do"]] = self.done.get(request["do"], 0) + 1

        at.admin(request, answered)

    def _members(self) -> Membership | None:
        """Return the current membership, or None without a leader or during a change."""
        leader = self.world.leader()
        if leader is None or leader.process is None:
            return None
        raft = leader.process.raft
        settled = raft.history.index <= raft.commit_index and not raft.membership.outgoing
        return raft.membership if settled else None

    def _machines(self, node_ids: tuple[str, ...]) -> list[Machine]:
        return [self.world.machines[node_id] for node_id in node_ids if node_id in self.world.machines]

    def _may_lose(self, members: Membership) -> list[Machine]:
        """Return the voters that may lose their disk: one at a time, and only if peers would detect a new disk."""
        if not self.healthy or len(members.voters) < MIN_VOTERS:
            return []
        known = {member.node_id for member in members.members if member.disk}
        return [machine for machine in self._machines(members.voters) if machine.node_id in known]

    def _repair(self) -> bool:
        """Request the first repair that the membership needs. Return whether there was one."""
        members = self._members()
        if members is None:
            return self._settling
        for member in members.members:
            machine = self.world.machines[member.node_id]
            if machine.lost or machine.retired:
                self._ask({"do": "remove", "id": member.node_id})
                return True
            if machine.address != member.raft:
                self._ask({"do": "update", "id": member.node_id, "raft": machine.address, "http": machine.address})
                return True
        return False

    @property
    def healthy(self) -> bool:
        """Whether the membership needs no repair."""
        members = self._members()
        return members is not None and all(
            not machine.lost and not machine.retired and machine.address == member.raft
            for member in members.members
            for machine in [self.world.machines[member.node_id]]
        )

    # -- members -------------------------------------------------------------------------------------------------------

    def _add(self, replaces: str = "") -> None:
        members = self._members()
        if members is None or len(members.members) >= MAX_MEMBERS:
            return
        waiting = [machine for machine in self.world.machines.values() if not machine.lost and not machine.expelled]
        waiting = [machine for machine in waiting if members.get(machine.node_id) is None]
        if waiting:
            machine = self._rng.choice(waiting)     # a machine whose earlier join failed
        else:
            gone = [node_id for node_id in self.world.machines if members.get(node_id) is None]
            node_id = self._rng.choice(gone) if gone and self._rng.random() < 0.5 else self.world.new_id()
            machine = self.world.add_machine(node_id)
        request = {"do": "add", "id": machine.node_id, "raft": machine.address, "http": machine.address}
        request |= {"site": machine.site} if len(self.world.plan.sites) > 1 else {}
        self._ask({**request, "vote": self._rng.random() < 0.8, "replaces": replaces})

    def _promote(self) -> None:
        members = self._members()
        if members is not None and members.learners:
            self._ask({"do": "promote", "id": self._rng.choice(members.learners)})

    def _remove(self) -> None:
        members = self._members()
        if members is None:
            return
        able = members.learners if len(members.voters) <= MIN_VOTERS else tuple(m.node_id for m in members.members)
        if able:
            leader = self.world.leader()
            at_the_top = leader is not None and leader.node_id in able and self._rng.random() < 0.3
            self._ask({"do": "remove", "id": leader.node_id if at_the_top and leader else self._rng.choice(able)})

    def _replace(self) -> None:
        """Abandon a machine and replace it with another in one change."""
        members = self._members()
        able = self._may_lose(members) if members is not None else []
        if able:
            machine = self._rng.choice(able)
            self.world.lose_disk(machine, "is given up")
            self._add(replaces=machine.node_id)

    def _wipe(self) -> None:
        """Restart a machine under its old id with an empty disk. No peer may accept it as the old member."""
        members = self._members()
        able = self._may_lose(members) if members is not None else []
        if able:
            machine = self._rng.choice(able)
            self.world.lose_disk(machine, "loses its disk")
            machine.wipe()
            self.world.events.after(self._rng.randint(0, self.world.plan.lasting_us), self.world.start_machine, machine)

    def _return(self) -> None:
        """Start a removed node that does not know of its removal."""
        able = [machine for machine in self.world.machines.values() if machine.retired and not machine.lost]
        if able:
            machine = self._rng.choice(able)
            machine.retired = False
            self.world.start_machine(machine)

    def _move(self) -> None:
        """Change a machine's address and report it to the cluster, one machine at a time."""
        members = self._members() if self.healthy else None
        if members is not None:
            machine = self._rng.choice(self._machines(tuple(member.node_id for member in members.members)))
            self.world.move_machine(machine)
            address = machine.address
            self._ask({"do": "update", "id": machine.node_id, "raft": address, "http": address})

    def _switch_site(self) -> None:
        self._ask({"do": "site_switch", "site": self._rng.choice(self.world.plan.sites)})

    # -- leaders and stops ---------------------------------------------------------------------------------------------

    def _transfer(self) -> None:
        named = self._rng.random() < 0.7
        self._ask({"do": "transfer", "to": self._rng.choice(list(self.world.machines)) if named else ""})

    def _transfer_from_a_leader_that_is_cut_off(self) -> None:
        """Partition the leader during a transfer, so that it misses the result and may think that it still leads."""
        leader = self.world.leader()
        if leader is not None and leader.process is not None:
            self._ask({"do": "transfer", "to": ""}, leader.process)
            step_us = self.world.plan.iteration_us + self.world.plan.wire_us
            self.world.events.after(self._rng.randint(0, 4 * step_us), self.world.faults.cut_off, leader)

    def _defragment(self) -> None:
        """Copy a store, and replace it after a while in which checkpoints, snapshots and crashes can intervene."""
        if running := self._running():
            process = self._rng.choice(running)
            process.later(0, process.store.begin_copy)
            for _ in range(3):
                process.later(self._rng.randint(1, 3 * self.world.plan.election_us), process.store.finish_copy)

    def _clean_stop(self) -> None:
        running = self._running()
        if running:
            process = self._rng.choice(running)
            self.world.note(f"{process.node_id} is asked to stop")
            process.drain()
