"""Restarts all nodes but one in turn. That *steady* node leads between the restarts, so it does the most work."""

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
    others = [name for name in run.nodes.nodes if name != steady]
    due_s = every_s
    while due_s + every_s / 2 <= run.seconds:
        await asyncio.sleep(due_s - run.elapsed_s)
        cycle, turn = divmod(len(restarts), len(KINDS))
        restarts.append(Restart(run.elapsed_s, others[(cycle + turn) % len(others)], *KINDS[turn]))
        await asyncio.to_thread(restart_node, run.nodes, restarts[-1], steady)
        due_s = max(due_s + every_s, run.elapsed_s)


def restart_node(nodes: Nodes, restart: Restart, steady: str) -> None:
    """Stop and start a node, and return the leadership to `steady`. Raises BenchmarkError on an unclean exit."""
    node = nodes.nodes[restart.node]
    if restart.as_leader:
        nodes.transfer_leadership(node)
    if restart.killed:
        node.kill()
    elif status := node.stop():
        raise BenchmarkError(f"{restart.node} exited with status {status}")
    node.start()
    nodes.transfer_leadership(nodes.nodes[steady])
