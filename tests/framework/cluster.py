"""The cluster interface of the tests: `fastkv.chaos.local.cluster`, and what only tests need. See tests/README.md."""

import os
import re
import signal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import yaml

import fastkv.chaos.local.cluster
import fastkv.chaos.local.node
from fastkv.chaos.local.cluster import addresses_of
from fastkv.chaos.local.node import Settings, merge_settings
from fastkv.chaos.local.polling import PATIENCE_S
from fastkv.chaos.local.polling import eventually as eventually
from fastkv.chaos.local.ports import free_ports
from fastkv.config.settings import RaftSettings
from tests.framework.launcher import is_fork

START_TIMEOUT_S = PATIENCE_S
TOLERANT_ELECTION_MS = 2000
"""The default election timeout of test clusters: long enough that a busy machine causes no election."""
FAST_ELECTIONS = f"raft:\n  election_timeout_ms: {RaftSettings().election_timeout_ms}\n"
"""`extra` for tests of failover: the shipped timeout. Such tests must tolerate an election at any moment."""


class Node(fastkv.chaos.local.node.Node):
    """A node that inherits the test's variables, and moves if the test changes its ports."""

    not_inherited = ()
    has_own_session = False
    _has_proxy = False

    def listen_behind_proxy(self, port: int) -> None:
        super().listen_behind_proxy(port)
        self._has_proxy = True      # the variables would also change the advertised port

    def variables(self) -> dict[str, str]:
        ports = {} if self._has_proxy else {"KV_HTTP_PORT": str(self.http_port), "KV_RAFT_PORT": str(self.raft_port)}
        return ports | super().variables()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Send SIGSTOP, wait until the node has stopped, and resume it on exit."""
        self.signal(signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED)
            yield
        finally:
            self.signal(signal.SIGCONT)

    def put(self, key: str, value: str) -> tuple[int, Any]:
        return self.request("PUT", f"/kv/{key}", {"value": value})

    def get(self, key: str, query: str = "") -> tuple[int, Any]:
        return self.request("GET", f"/kv/{key}{query}")

    def problems(self) -> str:
        """Return the problems that GET /health lists. Waits for a node that is starting."""
        return "; ".join(eventually(self.health, what=f"{self.node_id} to respond")["problems"])

    def metrics(self) -> dict[str, float]:
        """Return one scrape, by names without `fastkv_` and with their labels."""
        lines = self.request("GET", "/metrics")[1].decode().splitlines()
        samples = (line.removeprefix("fastkv_").rsplit(" ", 1) for line in lines if not line.startswith("#"))
        return {name: float(value) for name, value in samples}

    def metric(self, name: str) -> float:
        return self.metrics()[name]

    def memory_bytes(self, field: str) -> int:
        """Return a field of /proc/PID/status, such as VmHWM or RssAnon."""
        assert not is_fork(self.process), "a test that measures memory needs the marker real_start"
        return int(re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())[1]) << 10


class Cluster(fastkv.chaos.local.cluster.Cluster):
    """A cluster that is configured but not started.

    Args:
        settings: Configuration by section. `extra` is the same as YAML.
        etcd: Whether each node has an etcd port.
        in_process: Whether the nodes run inside this process.
        proxied: Whether the nodes reach each other through `network`. Each then has its own configuration file.
        environment: Variables for every start of every node. `wrap` is a command to run each under.
        ports: The binary protocol and HTTP port of each node in turn, to keep those of an earlier run.

    The election timeout is TOLERANT_ELECTION_MS unless it is set. A single node keeps the shipped timeout: it cannot
    lose leadership, and every restart waits for one timeout.
    """

    node_class = Node

    def __init__(
        self, directory: Path, nodes: int = 3, *, settings: Settings | None = None, extra: str = "", etcd: bool = False,
        in_process: bool = False, proxied: bool = False, environment: Mapping[str, str] = {}, wrap: Sequence[str] = (),
        ports: Sequence[int] | None = None, sites: Sequence[str] = (),
    ) -> None:  # fmt: skip
        if in_process:
            from tests.framework.in_process import InProcessNode  # it imports this module, and the whole server

            self.node_class = InProcessNode
        self._environment, self._wrap, self._ports = environment, wrap, iter(ports or ())
        defaults: dict[str, Any] = {"cluster": {"name": f"test-{directory.name}"}}
        if nodes > 1:
            defaults["raft"] = {"election_timeout_ms": TOLERANT_ELECTION_MS}
        settings = merge_settings(merge_settings(defaults, yaml.safe_load(extra) or {}), settings or {})
        directory.mkdir(parents=True, exist_ok=True)
        super().__init__(directory, nodes, settings=settings, etcd=etcd, sites=sites)
        self.name = settings["cluster"]["name"]
        self.ports = [port for node in self for port in (node.raft_port, node.http_port)]
        if proxied:
            from tests.framework.network import Network  # it needs a build, unlike some benchmarks

            routes = {node.node_id: (node.raft_port, *free_ports(1)) for node in self}
            self.network = self.cleanup.enter_context(Network(routes))
            for node in self:
                node.listen_behind_proxy(routes[node.node_id][1])

    def _make_node(self, name: str) -> Node:
        node = super()._make_node(name)
        node.raft_port, node.http_port = next(self._ports, node.raft_port), next(self._ports, node.http_port)
        node.environment, node.wrap = dict(self._environment), self._wrap
        return node

    def configure(self, **sections: Mapping[str, Any]) -> None:
        """Change the shared configuration file, which a node reads when it starts."""
        self.settings = merge_settings(yaml.safe_load(self.config.read_text()), sections)
        self.config.write_text(yaml.safe_dump(self.settings, sort_keys=False))

    def new_node(self, name: str, *, join: bool = True, site: str = "") -> Node:
        """Return a node that is no member and not started. Its file lists the members and itself."""
        node, first = self._make_node(name), next(iter(self))
        node.site = site
        node.configure(cluster={"nodes": {**self.settings["cluster"]["nodes"], name: addresses_of(node)}, "join": join})
        node.tls, node.headers = first.tls, dict(first.headers)
        self.cleanup.callback(node.kill)
        return node

    def site(self, name: str) -> list[Node]:
        return [node for node in self if node.site == name]

    def followers(self) -> list[Node]:
        leader = self.leader()
        return [node for node in self if node is not leader and node.running]

    def transfer_leadership(self, node: Node) -> None:
        """Request leadership transfers until `node` is the leader."""

        def leads() -> bool:
            if (leader := self.leader()) is not node:
                leader.request("POST", "/cluster/leader", {"to": node.node_id})
            return leader is node

        eventually(leads, within_s=120, what=f"{node.node_id} to lead")

    def wait_until_equal(self, within_s: float = 120) -> dict[str, Any]:
        """Wait until all nodes have applied the same entries and have the same state. Return the health of one."""

        def agreed() -> dict[str, Any] | None:
            healths = [node.health() for node in self]
            states = {tuple(map(health.get, ("applied_index", "revision", "keys", "state_hash"))) for health in healths}
            return healths[0] if len(states) == 1 else None

        return eventually(agreed, within_s=within_s, what=f"equal states; see {self.directory}")


@contextmanager
def running_cluster(directory: Path, nodes: int = 3, **options: Any) -> Iterator[Cluster]:
    """Start a `Cluster` with these options, wait until it is ready, and kill the nodes on exit."""
    with Cluster(directory, nodes, **options) as cluster:
        cluster.start()
        yield cluster


@contextmanager
def unconfigured_node(directory: Path) -> Iterator[Node]:
    """Yield a node without a configuration file that is not started, and kill it on exit."""
    node = Node("node-1", None, *free_ports(2), directory)
    try:
        yield node
    finally:
        node.kill()


@contextmanager
def paused(*nodes: Node) -> Iterator[None]:
    """Pause the nodes, and resume them on exit."""
    with ExitStack() as stack:
        for node in nodes:
            stack.enter_context(node.paused())
        yield
