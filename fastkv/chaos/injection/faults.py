"""The faults. Each is a function that injects the fault, holds it for some time and reverts it.

A fault receives a `FaultStep` with its duration and the random numbers that select its target, and returns a
description of the target. Even if it is cancelled or fails, it leaves no network rule and no paused process behind.
"""

import asyncio
import shutil
import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from fastkv.chaos.injection.network import DELAY, HALF_OPEN, LOSS
from fastkv.chaos.injection.proxy import BLOCKED, CLIENT, Rule
from fastkv.chaos.run_cluster import SITE_DELAY_S, RunCluster

FLAP_S = 0.25
STATUS_S = 0.7
"""Longer than the interval at which nodes broadcast their status."""


class FaultStep(NamedTuple):
    """A scheduled fault with its random parameters."""

    gap_s: float
    """The fault-free time before the fault."""
    kind: str
    hold_s: float
    first: float
    second: float
    """`first` and `second` are random numbers from 0 to 1 that select the target and the intensity."""


def pick[T](among: Sequence[T], number: float) -> T:
    """Return the item at a relative position from 0 to 1."""
    return among[min(int(number * len(among)), len(among) - 1)]


@dataclass
class FaultContext:
    """The cluster that faults are injected into."""

    cluster: RunCluster
    hold: Callable[[float], Awaitable[None]] = asyncio.sleep
    leader_kills: list[tuple[float, float]] = field(default_factory=list)
    """The kill and restart times of each killed leader, from `time.monotonic`."""

    async def leader(self) -> str:
        """Wait for a leader and return its name."""
        return await self.cluster.wait_for_leader()

    async def pick_node(self, role: str, number: float) -> str:
        """Select a node by `role`: "leader", "follower" or "any"."""
        leader = await self.leader()
        if role == "leader":
            return leader
        return pick([name for name in self.cluster.names if role == "any" or name != leader], number)

    async def apply_rules(self, rules: dict[tuple[str, str], Rule], hold_s: float) -> None:
        """Apply network rules for `hold_s` seconds, then remove them."""
        try:
            await self.cluster.set_rules(rules)
            await self.hold(hold_s)
        finally:
            await self.cluster.set_rules({})


# -- process faults ----------------------------------------------------------------------------------------------------


async def kill_leader(context: FaultContext, step: FaultStep) -> str:
    """Kill the leader with SIGKILL, and restart it later."""
    return await _kill(context, step, "leader")


async def kill_follower(context: FaultContext, step: FaultStep) -> str:
    """Kill a follower with SIGKILL, and restart it later."""
    return await _kill(context, step, "follower")


async def _kill(context: FaultContext, step: FaultStep, role: str) -> str:
    name = await context.pick_node(role, step.first)
    killed = time.monotonic()
    await asyncio.to_thread(context.cluster.nodes[name].kill)
    await context.hold(step.hold_s)
    context.cluster.nodes[name].start()
    if role == "leader":
        context.leader_kills.append((killed, time.monotonic()))
    return name


async def kill_all(context: FaultContext, step: FaultStep) -> str:
    """Kill all nodes simultaneously, to check that acknowledged writes are durable."""
    await asyncio.gather(*(asyncio.to_thread(node.kill) for node in context.cluster))
    await context.hold(step.hold_s)
    for node in context.cluster:
        node.start()
    return "all"


async def pause_leader(context: FaultContext, step: FaultStep) -> str:
    """Pause the leader for longer than an election takes, so that another node leads when it resumes."""
    return await _pause(context, step, "leader")


async def pause_follower(context: FaultContext, step: FaultStep) -> str:
    """Pause a follower, so that it receives all messages late."""
    return await _pause(context, step, "follower")


async def _pause(context: FaultContext, step: FaultStep, role: str) -> str:
    node = context.cluster.nodes[await context.pick_node(role, step.first)]
    try:
        node.signal(signal.SIGSTOP)
        await context.hold(step.hold_s)
    finally:
        node.signal(signal.SIGCONT)
    return node.node_id


async def pause_followers(context: FaultContext, step: FaultStep) -> str:
    """Pause all followers and kill the leader, whose last status waits in their sockets. Then restart every node.

    If a follower treats that status as current, cluster time lags, and the restart then expires keys early.
    """
    leader = context.cluster.nodes[await context.leader()]
    followers = [node for node in context.cluster if node is not leader]
    try:
        for node in followers:
            node.signal(signal.SIGSTOP)
        await context.hold(STATUS_S)
        await asyncio.to_thread(leader.kill)
        await context.hold(step.hold_s)
    finally:
        for node in followers:
            node.signal(signal.SIGCONT)
    leader.start()
    await context.leader()
    await context.hold(STATUS_S)
    return await kill_all(context, step._replace(hold_s=0.0))


async def rolling_restart(context: FaultContext, step: FaultStep) -> str:
    """Gracefully stop and restart each node in turn."""
    for node in context.cluster:
        await context.cluster.stop(node)
        node.start()
        await context.leader()
    return "all, one by one"


async def replace_member(context: FaultContext, step: FaultStep) -> str:
    """Remove a member, delete its data, and add it again under the same name."""
    cluster = context.cluster
    node = cluster.nodes[await context.pick_node("any", step.first)]
    await cluster.remove(node.node_id)
    shutil.rmtree(node.data_path)
    await context.hold(step.hold_s)
    await cluster.add(node.node_id)
    return node.node_id


# -- degraded links ----------------------------------------------------------------------------------------------------


def _between(one: Sequence[str], other: Sequence[str], rule: Rule) -> dict[tuple[str, str], Rule]:
    """Return rules that apply `rule` in both directions between two groups of nodes."""
    rules = {}
    for a in one:
        for b in other:
            if a != b:
                rules[a, b] = rules[b, a] = rule
    return rules


async def slow_links(context: FaultContext, step: FaultStep) -> str:
    """Delay all traffic to and from one node by 5 to 45 ms."""
    name = await context.pick_node("any", step.first)
    rule = Rule(delay_s=0.005 + 0.04 * step.second)
    await context.apply_rules(_between([name], context.cluster.names, rule), step.hold_s)
    return f"{name}, {rule.delay_s * 1000:.0f} ms"


async def lossy_links(context: FaultContext, step: FaultStep) -> str:
    """Drop 1 to 6 % of the traffic on all links between nodes."""
    rule = Rule(loss=0.01 + 0.05 * step.second)
    await context.apply_rules(_between(context.cluster.names, context.cluster.names, rule), step.hold_s)
    return f"all, {rule.loss:.0%}"


async def half_open(context: FaultContext, step: FaultStep) -> str:
    """Make the leader's connections to a follower or to the clients half-open: established, but delivering nothing."""
    leader = await context.leader()
    others = [name for name in context.cluster.names if name != leader]
    one, other = (leader, CLIENT) if step.first < 0.5 else (leader, pick(others, step.second))
    network = context.cluster.network
    try:
        network.make_half_open(one, other)
        await context.hold(step.hold_s)
    finally:
        network.close_half_open()
    return f"{one} and {other or 'clients'}"


# -- partitions --------------------------------------------------------------------------------------------------------


async def one_way(context: FaultContext, step: FaultStep) -> str:
    """Block one direction between the leader and a follower."""
    leader = await context.leader()
    follower = pick([name for name in context.cluster.names if name != leader], step.first)
    source, target = (leader, follower) if step.second < 0.5 else (follower, leader)
    await context.apply_rules({(source, target): BLOCKED}, step.hold_s)
    return f"{source} to {target}"


async def isolate_leader(context: FaultContext, step: FaultStep) -> str:
    """Partition the leader from the other nodes, but not from clients."""
    leader = await context.leader()
    await context.apply_rules(_between([leader], context.cluster.names, BLOCKED), step.hold_s)
    return leader


async def isolate_node(context: FaultContext, step: FaultStep) -> str:
    """Partition a node from all other nodes and from clients."""
    name = await context.pick_node("any", step.first)
    await context.apply_rules(_between([name], [*context.cluster.names, CLIENT], BLOCKED), step.hold_s)
    return name


async def split(context: FaultContext, step: FaultStep) -> str:
    """Partition the nodes into a majority and a minority."""
    names = context.cluster.names
    start = int(step.first * len(names))
    rotated = [*names[start:], *names[:start]]
    minority = rotated[: (len(names) - 1) // 2]
    majority = [name for name in names if name not in minority]
    await context.apply_rules(_between(minority, majority, BLOCKED), step.hold_s)
    return " and ".join(sorted(minority))


async def bridge(context: FaultContext, step: FaultStep) -> str:
    """Partition the nodes into two halves and one bridge node that can reach both."""
    leader = await context.leader()
    followers = [name for name in context.cluster.names if name != leader]
    middle = pick(followers, step.first)
    ends = [leader, *(name for name in followers if name != middle)]
    half = len(ends) // 2
    await context.apply_rules(_between(ends[:half], ends[half:], BLOCKED), step.hold_s)
    return f"over {middle}"


async def cut_clients(context: FaultContext, step: FaultStep) -> str:
    """Partition the clients from the leader, leaving the links between nodes intact."""
    leader = await context.leader()
    await context.apply_rules(_between([leader], [CLIENT], BLOCKED), step.hold_s)
    return leader


async def flapping(context: FaultContext, step: FaultStep) -> str:
    """Repeatedly isolate and reconnect the leader, several times per second."""
    leader = await context.leader()
    for _ in range(max(2, int(step.hold_s / (2 * FLAP_S)))):
        await context.apply_rules(_between([leader], context.cluster.names, BLOCKED), FLAP_S)
        await context.hold(FLAP_S)
    return leader


# -- sites -------------------------------------------------------------------------------------------------------------


async def switch_site(context: FaultContext, step: FaultStep) -> str:
    """Make the other site active. Half of the time, the link between the sites fails meanwhile."""
    cluster = context.cluster
    site = cluster.other_site(cluster.nodes[await context.leader()].site)
    switch = asyncio.create_task(cluster.run_site_command(site, "switch", site))
    try:
        if step.first < 0.5:
            await context.hold(0.3 + step.second)
            await cut_sites(context, step)
        await switch
    finally:
        switch.cancel()
    return f"to {site}"


async def cut_sites(context: FaultContext, step: FaultStep) -> str:
    """Partition the sites from each other."""
    await context.apply_rules(context.cluster.between_sites(BLOCKED), step.hold_s)
    return "between the sites"


async def lossy_sites(context: FaultContext, step: FaultStep) -> str:
    """Drop 2 to 20 % of the traffic between the sites."""
    rule = Rule(delay_s=SITE_DELAY_S, loss=0.02 + 0.18 * step.second)
    await context.apply_rules(context.cluster.between_sites(rule), step.hold_s)
    return f"between the sites, {rule.loss:.0%}"


class Fault(NamedTuple):
    """A fault and its requirements."""

    inject: Callable[[FaultContext, FaultStep], Awaitable[str]]
    needs_traffic: bool = False
    """Whether the fault counts only if it blocked some traffic."""
    needs: str | None = None
    """The capability that the network must have."""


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
    "switch-site": Fault(switch_site),
    "cut-sites": Fault(cut_sites, needs_traffic=True),
    "lossy-sites": Fault(lossy_sites, needs=LOSS),
}
"""All faults, by the names used in results and charts."""
