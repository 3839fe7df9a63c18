"""The cluster interface of the tests, with the shipped settings and what benchmarks need."""

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench.processes import Servers, temporary_servers
from fastkv.chaos.local.cluster import agreed_leader
from fastkv.chaos.local.node import Settings, merge_settings
from fastkv.chaos.local.ports import free_ports
from fastkv.config import load_config
from fastkv.config.settings import RaftSettings
from tests.framework.cluster import Cluster, Node

CHECKOUT = Path(__file__).parents[2]
SETTINGS: Settings = {
    "cluster": {"name": "bench"},
    "raft": {"election_timeout_ms": RaftSettings().election_timeout_ms},
    "logging": {"level": "warning"},
}


class Nodes(Cluster):
    """Nodes that run the code in `checkout`, and that `servers` measures and stops.

    `delay_ms` delays all traffic between nodes, but not that of clients. `credentials` is the `Authorization` header.
    With two `sites`, the first has no proxies: what it sends to the second takes the delay of both directions.
    """

    def __init__(
        self, directory: Path, servers: Servers, *, count: int = 3, settings: Settings | None = None,
        delay_ms: float = 0.0, checkout: Path = CHECKOUT, credentials: bytes = b"", etcd: bool = False,
        sites: Sequence[str] = (),
    ) -> None:  # fmt: skip
        # Cache bytecode as an installed package does, so that restarts do not recompile the sources.
        wrap = ("env", "-C", str(directory), f"PYTHONPATH={checkout}", "PYTHONDONTWRITEBYTECODE=")
        settings = merge_settings(SETTINGS, settings or {})
        super().__init__(directory, count, settings=settings, etcd=etcd, wrap=wrap, sites=sites)
        self.servers = servers
        self.cleanup.callback(self._discard_rows)
        servers.adopt(self)
        for node in self:
            node.has_own_session = True     # like the servers that it is compared with
            node.headers = {"Authorization": credentials.decode()} if credentials else {}
        if delay_ms:        # in a process of its own, so that the load generator does not delay it further
            command = [sys.executable, "-m", "bench.cluster.delay_proxy", f"--delay-ms={delay_ms * (len(sites) or 1)}"]
            near = self.site(sites[0]) if sites else []
            command += [f"--sources={','.join(node.node_id for node in near)}"]
            for node in [node for node in self if node not in near]:
                (port,) = free_ports(1)
                command.append(f"{node.node_id}={node.raft_port}:{port}")
                node.listen_behind_proxy(port)
            servers.start("links", command, {"PYTHONPATH": str(CHECKOUT)})

    def fill(self, keys: int, value_bytes: int = 128, *, connections: int = 16, depth: int = 64) -> None:
        """Write every key once through the leader. Raises RuntimeError if a write fails."""
        from fastkv.loadgen import runner  # imported late, so that this module works without a build

        leader = self.leader().endpoint
        found = runner.fill(leader, keys=keys, value_bytes=value_bytes, connections=connections, depth=depth)
        if found["ok"] != keys:
            raise RuntimeError(f"failed to store the initial keys: {found}")

    def leader(self, **options: Any) -> Node:
        """Wait until all nodes agree on a leader. Fail if one has exited, which would falsify the measurements."""
        return self.servers.until(lambda: agreed_leader({node: node.status() for node in self}), **options)

    def leader_changes(self) -> int:
        """Return the number of leader changes: the maximum across nodes, since a node may miss one."""
        return int(max(node.metric("server_leader_changes_total") for node in self))

    def _discard_rows(self) -> None:
        """Delete the stopped nodes' rows in PostgreSQL, if any. The next cluster would refuse to replace them."""
        if self.settings.get("storage", {}).get("engine") == "postgres":
            from fastkv.offline.postgres import discard

            for node in self:
                discard(load_config(node.config, os.environ, {"node_id": node.node_id}))


@contextmanager
def running(purpose: str, parent: Path, **options: Any) -> Iterator[Nodes]:
    """Start `Nodes` with these options in a temporary directory under `parent`. Remove both on exit."""
    with temporary_servers(purpose, parent) as servers:
        nodes = Nodes(servers.directory, servers, **options)
        nodes.start()
        yield nodes
