"""Clients of nodes with `server.redis_pop_recovery`, and the checks of its guarantee (docs/adr/0067).

No acknowledged element is lost, whatever happens to the pop or its node. An element is delivered again only if its copy
was deleted while its node was down, or while a leader had no recent status of that node.
"""

import re
from collections import defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING

from fastkv._core.codes import Kind, Status
from fastkv._core.redis.connection.pop_tickets import TicketSets
from fastkv.node.redis.pop_recovery import GROUP_SIZE
from tests.reference.effects import DELETE, PRIVATE, decode_effects
from tests.sim.clients import NOT_DONE
from tests.sim.final_checks import members
from tests.sim.oracle import Violation
from tests.sim.redis_checks import empty_lists
from tests.sim.redis_clients import QUEUES, Command, RedisClient, RedisRequest

if TYPE_CHECKING:
    from tests.sim.process import Process
    from tests.sim.world import World

ELEMENT = re.compile(rb"r\d+-\d+")
POPS = (b"LPOP", b"RPOP", b"BLPOP")


@dataclass(slots=True, eq=False)
class KeptPop:
    """A pop with a ticket. `key` is that of its copy."""

    request: RedisRequest
    process: Process
    ticket: int
    key: bytes
    is_delivered: bool = False
    is_given_back: bool = False


class KeepingClient(RedisClient):
    """Pushes and pops, and treats each pop as a connection does. A node may die at any step of that."""

    def __init__(self, number: int, world: World) -> None:
        super().__init__(number, world)
        self.pops: dict[RedisRequest, KeptPop] = {}

    def _next(self) -> None:
        if self.stopped:
            return
        rng = self._rng
        machine, queue, what = rng.choice(self._world.endpoints), rng.choice(QUEUES), rng.random()
        if machine.process is None or not machine.version:
            self._pause(self._world.plan.election_us // 4)
        elif what < 0.4:
            self.send(machine.process, [[b"RPUSH", queue, *(self._element() for _ in range(rng.randint(1, 3)))]])
        elif what < 0.7:
            self.send(machine.process, [[b"BLPOP", *rng.sample(QUEUES, 2), rng.choice((b"0", b"0.05"))]])
        else:
            self.send(machine.process, [[rng.choice((b"LPOP", b"RPOP")), queue, *rng.choice(([], [b"3"]))]])

    def _prepare(self, process: Process, request: RedisRequest) -> tuple[list[Command], tuple[int, int] | None]:
        recovery = process.node.pop_recovery
        if request.commands[0][0] not in POPS:
            return request.commands, None
        if not process.node.commands.ingress.has_tickets():
            ticket, prefix = recovery.issue_old_ticket()
            self.pops[request] = KeptPop(request, process, ticket, PRIVATE + b"k" + prefix[1] + b"\0" + prefix[2])
            return [prefix + request.commands[0]], None
        holder, ticket = recovery.tickets.holder, recovery.tickets.issue()
        key = PRIVATE + b"j" + holder.to_bytes(8, "little") + (ticket // GROUP_SIZE).to_bytes(8, "big")
        self.pops[request] = KeptPop(request, process, ticket, key)
        return request.commands, (holder, ticket)

    def _on_reply(self, request: RedisRequest, status: int, flags: int, revision: int, payload: bytes) -> None:
        super()._on_reply(request, status, flags, revision, payload)
        if (pop := self.pops.get(request)) is None:
            return
        if status == Status.OUTCOME_UNKNOWN:
            pop.is_given_back = True
            self._settle(pop, pop.process.node.pop_recovery.tickets.cancelled)
        elif status == Status.OK and ELEMENT.search(payload):
            is_connected = self._rng.random() < 0.95
            pop.process.later(self._delay(), self._deliver if is_connected else self._give_back, pop)

    def _delay(self) -> int:
        return self._rng.randint(1, self._world.plan.election_us)

    def _deliver(self, pop: KeptPop) -> None:
        pop.is_delivered = True
        pop.process.later(self._delay(), self._settle, pop, pop.process.node.pop_recovery.tickets.released)

    def _give_back(self, pop: KeptPop) -> None:
        pop.is_given_back = True
        self._settle(pop, pop.process.node.pop_recovery.tickets.returned)

    def _settle(self, pop: KeptPop, tickets: TicketSets) -> None:
        tickets.add(pop.ticket)
        pop.process.node.pop_recovery.flush()


class KeptPops:
    """The clients of a run, and the times at which their nodes could be taken for dead."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.clients = [KeepingClient(number, world) for number in range(world.plan.redis_clients)]
        self._missed_at: defaultdict[Process, list[int]] = defaultdict(list)
        self._alive_at: dict[Process, int] = {}
        self.repeated = 0
        """The number of elements that were delivered more than once."""
        self._observe()

    @property
    def pops(self) -> list[KeptPop]:
        """The pops of all clients."""
        return [pop for client in self.clients for pop in client.pops.values()]

    def _observe(self) -> None:
        world = self._world
        processes = [machine.process for machine in world.machines.values() if machine.process is not None]
        leaders = [process for process in processes if process.machine.leads]
        for process in processes:
            self._alive_at[process] = world.events.now
            others = [leader.node for leader in leaders if leader is not process]
            if any(node.parts.gossip.status_of(process.node_id, node.parts.ticks.now) is None for node in others):
                self._missed_at[process].append(world.events.now)
        world.events.after(world.plan.election_us, self._observe)

    def check(self) -> set[bytes]:
        """Wait for the last returns, empty the lists, and check every element. Return the keys that may be left."""
        world, plan = self._world, self._world.plan
        for client in self.clients:
            client.cancel()
        world.settle()
        parameters = members(world)[0].node.parts.parameters
        ticks = 2 * (parameters.status_expiry_ticks + parameters.status_ticks)
        world.events.run(world.events.now + int(ticks * plan.tick_us / plan.clock_rates[0]))
        self._check_elements(rest=ELEMENT.findall(empty_lists(world)))
        if busy := [process.node_id for process in members(world) if process.node.pop_recovery.busy]:
            raise Violation(f"{busy} are idle and still have pops to release or return")
        refused = {pop.key for pop in self.pops if pop.is_given_back and pop.process.alive}
        return {key for key in refused if key.startswith(PRIVATE + b"k")}

    def _check_elements(self, rest: list[bytes]) -> None:
        requests = [request for client in self.clients for request in client.requests]
        pushes = {element: push for push in requests if push.commands[0][0] == b"RPUSH"
                  for element in push.commands[0][2:]}  # fmt: skip
        receipts: defaultdict[bytes, list[KeptPop]] = defaultdict(list)
        for pop in self.pops:
            for element in ELEMENT.findall(pop.request.payload) if pop.is_delivered else ():
                receipts[element].append(pop)
        deleted_at = self._deletions()
        for element, push in pushes.items():
            pops = receipts[element]
            count = len(pops) + rest.count(element)
            if push.status == Status.OK and not count:
                raise Violation(f"{element!r} is lost, although {push} was acknowledged")
            if push.status in NOT_DONE and count:
                raise Violation(f"{element!r} was delivered, although {push} was reported as not done")
            if count > 1 + sum(any(self._seemed_gone(pop.process, at) for at in deleted_at[pop.key]) for pop in pops):
                raise Violation(f"{element!r} was delivered again after {[pop.request for pop in pops]}")
            self.repeated += count > 1

    def _deletions(self) -> defaultdict[bytes, list[int]]:
        """Return the times at which each key was deleted. A group's record is created again by its later pops."""
        oracle, times = self._world.oracle, defaultdict[bytes, list[int]](list)
        for (_, entry), applied_at in zip(oracle.applied, oracle.applied_at, strict=True):
            for effect in decode_effects(bytes(entry.body)).effects if entry.kind == Kind.ENTRY_EFFECTS else ():
                if effect.kind == DELETE:
                    times[effect.key].append(applied_at)
        return times

    def _seemed_gone(self, process: Process, at: int) -> bool:
        """Return whether a process was dead at a time, or missed so shortly before that a recovery was in flight."""
        plan = self._world.plan
        earliest = at - 10 * plan.patience * plan.election_us
        return self._alive_at.get(process, 0) < at or any(earliest <= time <= at for time in self._missed_at[process])
