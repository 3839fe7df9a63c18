"""Restarts all nodes but one in turn. That *steady* node leads between the restarts, so it does the most work."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from bench.cluster.nodes import Nodes
from bench.compare.system import BenchmarkError
from bench.soak.run import Run

KINDS = ((True, True), (False, False), (False, True), (True, False))
"""Whether the node is killed, and whether it leads at that moment."""


@dataclass(frozen=True, slots=True)
class Restart:
    """One restart, at `seconds` since the start."""

    seconds: float
    node: str
    killed: bool
    as_leader: bool


async def run_restarts(run: Run, steady: str, every_s: float, restarts: list[Restart]) -> None:
    """Restart a node every `every_s`, and append to `restarts`. Leave the end of the run undisturbed."""
    others = [name for name in run.nodes.names if name != steady]
    due_s = every_s
    while due_s + every_s / 2 <= run.seconds:
        await asyncio.sleep(due_s - run.elapsed_s)
        cycle, turn = divmod(len(restarts), len(KINDS))
        restarts.append(Restart(run.elapsed_s, others[(cycle + turn) % len(others)], *KINDS[turn]))
        await asyncio.to_thread(restart_node, run.nodes, restarts[-1], steady)
        due_s = max(due_s + every_s, run.elapsed_s)


def restart_node(nodes: Nodes, restart: Restart, steady: str) -> None:
    """Stop and start a node, and return the leadership to `steady`. Raises BenchmarkError on an unclean exit."""
    if restart.as_leader:
        transfer_leadership(nodes, restart.node)
    if restart.killed:
        nodes.servers.kill(restart.node)
    elif status := nodes.servers.terminate(restart.node):
        raise BenchmarkError(f"{restart.node} exited with status {status}")
    nodes.start_one(restart.node)
    transfer_leadership(nodes, steady)


def transfer_leadership(nodes: Nodes, name: str) -> None:
    """Make a node the leader. Raises TimeoutError if it does not become the leader."""

    def leads() -> bool:
        leader = nodes.leader()
        if leader not in ("", name):
            nodes.request(leader, "POST", "/cluster/leader", {"to": name})
        return leader == name

    nodes.servers.until(leads, every_s=0.25)
