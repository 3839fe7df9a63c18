"""Starts clusters for chaos runs, and tells whether they can use network namespaces."""

import asyncio
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from fastkv.chaos.injection import namespaces
from fastkv.chaos.injection.network import PrerequisiteError, ProxyNetwork
from fastkv.chaos.run_cluster import RunCluster
from tests.framework.cluster import TOLERANT_ELECTION_MS
from tests.framework.in_process import InProcessNode

LIMIT_S = 60.0


class _InProcessCluster(RunCluster):
    node_class = InProcessNode

    def check_exits(self) -> None:
        for node in self:
            node.exit_expected = not node.running


@asynccontextmanager
async def run_cluster(directory: Path, nodes: int = 3, *, in_process: bool = False) -> AsyncIterator[RunCluster]:
    """Start nodes behind proxies, with an election timeout that a busy machine cannot trip."""
    network = ProxyNetwork([f"node-{number + 1}" for number in range(nodes)])
    await network.start()
    try:
        with (_InProcessCluster if in_process else RunCluster)(directory, network) as cluster:
            for node in cluster:
                node.configure(raft={"election_timeout_ms": TOLERANT_ELECTION_MS})
            await asyncio.to_thread(cluster.start)
            yield cluster
            await asyncio.to_thread(cluster.close)      # the proxies see every last connection
    finally:
        await network.close()


def _why_not() -> str:
    try:
        namespaces.check()
    except PrerequisiteError as missing:
        return str(missing)
    tried = subprocess.run(["unshare", "--net", "true"], capture_output=True, text=True, check=False)
    return "" if tried.returncode == 0 else f"cannot create a network namespace: {tried.stderr.strip()}"


WHY_NOT = _why_not()
