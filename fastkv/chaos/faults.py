"""The faults, each a function: begin the fault, hold it for a while, undo it.

A fault is told its `FaultStep`: how long it lasts, and numbers from which it picks whom it meets. It returns whom it met.
Whatever happens in between, it leaves no rule and no paused process behind.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

from fastkv.chaos.cluster import Cluster
from fastkv.chaos.network import DELAY, HALF_OPEN, LOSS
from fastkv.chaos.proxy import CLIENT, Rule

BLOCKED = Rule(blocked=True)
FLAP_S = 0.25
STATUS_S = 0.7
"""Longer than the interval at which nodes send their status."""
T = TypeVar("T")


class FaultStep(NamedTuple):
    """A fault that is due, with its random draws."""

    gap_s: float
    """How long the cluster is left in peace before it."""
    kind: str
    hold_s: float
    first: float
    second: float
    """From 0 to 1: what is picked among those that may be picked."""


def pick(among: Sequence[T], number: float) -> T:
    """The item at a place from 0 to 1."""
    return among[min(int(number * len(among)), len(among) - 1)]


@dataclass
class FaultContext:
    """The cluster that faults act on."""

    cluster: Cluster
    hold: Callable[[float], Awaitable[None]] = asyncio.sleep
    leader_kills: list[tuple[float, float]] = field(default_factory=list)
    """When a leader was killed, and when it was started again, by `time.monotonic`."""

    async def leader(self) -> str:
        """The leader; the fault waits until there is one."""
        return await self.cluster.wait_for_leader()

    async def pick_node(self, role: str, number: float) -> str:
        """The leader, a follower, or any node."""
        leader = await self.leader()
        if role == "leader":
            return leader
        return pick([name for name in self.cluster.names if role == "any" or name != leader], number)

    async def apply_rules(self, rules: dict[tuple[str, str], Rule], hold_s: float) -> None:
        """Apply rules of the network for a while."""
        network = self.cluster.network
        try:
            await network.set(rules)
            await self.hold(hold_s)
        finally:
            await network.set({})


# -- processes ---------------------------------------------------------------------------------------------------------


async def kill_leader(context: FaultContext, step: FaultStep) -> str:
    """kill -9, and a new start after a while."""
    return await _kill(context, step, "leader")


async def kill_follower(context: FaultContext, step: FaultStep) -> str:
    """kill -9, and a new start after a while."""
    return await _kill(context, step, "follower")


async def _kill(context: FaultContext, step: FaultStep, role: str) -> str:
    name = await context.pick_node(role, step.first)
    killed = time.monotonic()
    await context.cluster.nodes[name].kill()
    await context.hold(step.hold_s)
    context.cluster.nodes[name].start()
    if role == "leader":
        context.leader_kills.append((killed, time.monotonic()))
    return name


async def kill_all(context: FaultContext, step: FaultStep) -> str:
    """kill -9 for every node at once: acknowledged writes are on the disks."""
    nodes = list(context.cluster.nodes.values())
    await asyncio.gather(*(node.kill() for node in nodes))
    await context.hold(step.hold_s)
    for node in nodes:
        node.start()
    return "all"


async def pause_leader(context: FaultContext, step: FaultStep) -> str:
    """SIGSTOP for longer than an election takes: another one leads when it goes on."""
    return await _pause(context, step, "leader")


async def pause_follower(context: FaultContext, step: FaultStep) -> str:
    """SIGSTOP: the follower reads everything late."""
    return await _pause(context, step, "follower")


async def _pause(context: FaultContext, step: FaultStep, role: str) -> str:
    node = context.cluster.nodes[await context.pick_node(role, step.first)]
    try:
        node.signal(signal.SIGSTOP)
        await context.hold(step.hold_s)
    finally:
        node.signal(signal.SIGCONT)
    return node.name


async def pause_followers(context: FaultContext, step: FaultStep) -> str:
    """SIGSTOP all followers and kill the leader, whose last status waits for them; then restart every node.

    A follower that treats that status as current makes the time lag, and the restart then expires keys early.
    """
    leader = context.cluster.nodes[await context.leader()]
    followers = [node for node in context.cluster.nodes.values() if node is not leader]
    try:
        for node in followers:
            node.signal(signal.SIGSTOP)
        await context.hold(STATUS_S)
        await leader.kill()
        await context.hold(step.hold_s)
    finally:
        for node in followers:
            node.signal(signal.SIGCONT)
    leader.start()
    await context.leader()
    await context.hold(STATUS_S)
    return await kill_all(context, step._replace(hold_s=0.0))


async def rolling_restart(context: FaultContext, step: FaultStep) -> str:
    """Every node in turn is stopped cleanly and started again."""
    for node in context.cluster.nodes.values():
        status = await node.stop()
        if status != 0:
            context.cluster.unexpected_exits.append(f"{node.name} exited with status {status} after SIGTERM")
        node.start()
        await context.leader()
    return "all, one by one"


async def replace_member(context: FaultContext, step: FaultStep) -> str:
    """A member is removed, its disk emptied, and it comes back as a new member under the same name."""
    cluster = context.cluster
    node = cluster.nodes[await context.pick_node("any", step.first)]
    await cluster.remove(node.name)
    node.wipe()
    await context.hold(step.hold_s)
    node.start(join=True)
    await cluster.add(node.name)
    return node.name


# -- links that work badly ---------------------------------------------------------------------------------------------


def _between(one: Sequence[str], other: Sequence[str], rule: Rule) -> dict[tuple[str, str], Rule]:
    """The rule in both directions."""
    rules = {}
    for a in one:
        for b in other:
            if a != b:
                rules[a, b] = rules[b, a] = rule
    return rules


async def slow_links(context: FaultContext, step: FaultStep) -> str:
    """All frames from and to a node take 5 to 45 ms longer."""
    name = await context.pick_node("any", step.first)
    rule = Rule(delay_s=0.005 + 0.04 * step.second)
    await context.apply_rules(_between([name], context.cluster.names, rule), step.hold_s)
    return f"{name}, {rule.delay_s * 1000:.0f} ms"


async def lossy_links(context: FaultContext, step: FaultStep) -> str:
    """All links lose 1 to 6 % of what they carry."""
    rule = Rule(loss=0.01 + 0.05 * step.second)
    await context.apply_rules(_between(context.cluster.names, context.cluster.names, rule), step.hold_s)
    return f"all, {rule.loss:.0%}"


async def half_open(context: FaultContext, step: FaultStep) -> str:
    """The connections between two nodes, or from clients to a node, stay up and deliver nothing."""
    leader = await context.leader()
    others = [name for name in context.cluster.names if name != leader]
    one, other = (leader, CLIENT) if step.first < 0.5 else (leader, pick(others, step.second))
    network = context.cluster.network
    try:
        await network.make_half_open(one, other)
        await context.hold(step.hold_s)
    finally:
        await network.close_half_open()
    return f"{one} and {other or 'clients'}"


# -- links that are cut ------------------------------------------------------------------------------------------------


async def one_way(context: FaultContext, step: FaultStep) -> str:
    """One direction between the leader and a follower is cut; the other works."""
    leader = await context.leader()
    follower = pick([name for name in context.cluster.names if name != leader], step.first)
    source, target = (leader, follower) if step.second < 0.5 else (follower, leader)
    await context.apply_rules({(source, target): BLOCKED}, step.hold_s)
    return f"{source} to {target}"


async def isolate_leader(context: FaultContext, step: FaultStep) -> str:
    """The leader is cut off from the other nodes, but not from clients."""
    leader = await context.leader()
    await context.apply_rules(_between([leader], context.cluster.names, BLOCKED), step.hold_s)
    return leader


async def isolate_node(context: FaultContext, step: FaultStep) -> str:
    """A node is cut off from all others and from clients."""
    name = await context.pick_node("any", step.first)
    await context.apply_rules(_between([name], [*context.cluster.names, CLIENT], BLOCKED), step.hold_s)
    return name


async def split(context: FaultContext, step: FaultStep) -> str:
    """The nodes fall into a majority and a minority."""
    names = context.cluster.names
    start = int(step.first * len(names))
    rotated = [*names[start:], *names[:start]]
    minority = rotated[: (len(names) - 1) // 2]
    majority = [name for name in names if name not in minority]
    await context.apply_rules(_between(minority, majority, BLOCKED), step.hold_s)
    return " and ".join(sorted(minority))


async def bridge(context: FaultContext, step: FaultStep) -> str:
    """Two halves that hear each other only through one node, which hears everybody."""
    leader = await context.leader()
    followers = [name for name in context.cluster.names if name != leader]
    middle = pick(followers, step.first)
    ends = [leader, *(name for name in followers if name != middle)]
    half = len(ends) // 2
    await context.apply_rules(_between(ends[:half], ends[half:], BLOCKED), step.hold_s)
    return f"over {middle}"


async def cut_clients(context: FaultContext, step: FaultStep) -> str:
    """Clients do not reach the leader, and the nodes do not notice."""
    leader = await context.leader()
    await context.apply_rules(_between([leader], [CLIENT], BLOCKED), step.hold_s)
    return leader


async def flapping(context: FaultContext, step: FaultStep) -> str:
    """The leader is cut off and connected again, several times a second."""
    leader = await context.leader()
    for _ in range(max(2, int(step.hold_s / (2 * FLAP_S)))):
        await context.apply_rules(_between([leader], context.cluster.names, BLOCKED), FLAP_S)
        await context.hold(FLAP_S)
    return leader


class Fault(NamedTuple):
    """A fault, and the abilities of the network that it needs."""

    inject: Callable[[FaultContext, FaultStep], Awaitable[str]]
    needs_traffic: bool = False
    """It counts only where something was kept from its target."""
    needs: str | None = None
    """The ability that the network must have."""


FAULTS = {
    "kill-leader": Fault(kill_leader),
    "kill-follower": Fault(kill_follower),
    "kill-all": Fault(kill_all),
    "pause-leader": Fault(pause_leader),
    "pause-follower": Fault(pause_follower),
    "pause-followers": Fault(pause_followers),
    "rolling-restart": Fault(rolling_restart),
    "replace-member": Fault(replace_member),
    "slow-links": Fault(slow_links, needs=DELAY),
    "lossy-links": Fault(lossy_links, needs=LOSS),
    "half-open": Fault(half_open, needs_traffic=True, needs=HALF_OPEN),
    "one-way": Fault(one_way, needs_traffic=True),
    "isolate-leader": Fault(isolate_leader, needs_traffic=True),
    "isolate-node": Fault(isolate_node, needs_traffic=True),
    "split": Fault(split, needs_traffic=True),
    "bridge": Fault(bridge, needs_traffic=True),
    "cut-clients": Fault(cut_clients, needs_traffic=True),
    "flapping": Fault(flapping, needs_traffic=True),
}
"""All there are, by the names that verdicts and charts use."""
