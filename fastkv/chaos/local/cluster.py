"""Real nodes on this machine. Chaos runs, `fastkv.testing`, the tests and the benchmarks all start theirs with this."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Self

import yaml

from fastkv.chaos.local.node import Node, Settings, merge_settings
from fastkv.chaos.local.polling import PATIENCE_S, eventually
from fastkv.chaos.local.ports import free_ports
from fastkv.errors import FastKVError


class ClusterError(FastKVError):
    """A cluster did not start. The message names the location of the logs."""

    code = "CLUSTER_FAILED"


class Cluster:
    """`node-1` to `node-N`, with their configuration file, logs and data in `directory`. Kills them on exit.

    With `sites`, each of those has an equal share of the nodes, in order.
    """

    node_class = Node

    def __init__(
        self, directory: Path, nodes: int, *, settings: Settings, etcd: bool = False, sites: Sequence[str] = ()
    ) -> None:
        self.directory = directory
        self.config = directory / "cluster.yaml"
        self.serves_etcd = etcd
        self.cleanup = ExitStack()      # closed on exit, after the nodes have ended
        defaults = {"bootstrap_id": "node-1", "data_dir": str(directory / "data")}
        self.settings = merge_settings({"cluster": defaults}, settings)
        self.nodes = {name: self._make_node(name) for name in (f"node-{n + 1}" for n in range(nodes))}
        for number, node in enumerate(self if sites else ()):
            node.site = sites[number * len(sites) // nodes]
        self.settings["cluster"]["nodes"] = {node.node_id: addresses_of(node) for node in self}
        self.config.write_text(yaml.safe_dump(self.settings, sort_keys=False))

    def _make_node(self, name: str) -> Node:
        raft_port, http_port = free_ports(2)
        node = self.node_class(name, self.config, http_port, raft_port, self.directory)
        node.etcd_port = free_ports(1)[0] if self.serves_etcd else 0
        node.data_path = Path(self.settings["cluster"]["data_dir"], name)
        return node

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        with self.cleanup:
            self.close()

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes.values())

    @property
    def endpoints(self) -> str:
        """The binary protocol addresses of all nodes, comma-separated."""
        return ",".join(node.endpoint for node in self)

    def endpoints_in(self, site: str) -> str:
        """Return the advertised addresses of a site's nodes, comma-separated."""
        listed = self.settings["cluster"]["nodes"]
        return ",".join(listed[node.node_id]["raft"] for node in self if node.site == site)

    def start(self, *, within_s: float = PATIENCE_S, **options: Any) -> Node:
        """Start all nodes with the options of `Node.start`, and return the result of `wait_until_ready`."""
        for node in self:
            node.start(**options)
        return self.wait_until_ready(within_s)

    def close(self) -> None:
        """Kill all nodes. They can be started again."""
        with ExitStack() as kills:
            for node in self:
                kills.callback(node.kill)

    def wait_until_ready(self, within_s: float = PATIENCE_S) -> Node:
        """Wait until the running nodes serve all features or report a problem, and return their leader.

        Raises ClusterError as soon as too few nodes are left for a majority, and WaitTimeoutError.
        """

        def ready() -> Node | None:
            statuses = {node: node.status() or _public_status(node) for node in self if node.running}
            if len(statuses) <= len(self.nodes) // 2:
                exited = ", ".join(node.node_id for node in self if node not in statuses)
                raise ClusterError(f"{exited} exited during startup; see the logs in {self.directory}")
            leader = agreed_leader(statuses)
            return leader if leader and all(_is_ready(node, statuses) for node in statuses) else None

        return eventually(ready, within_s=within_s, what=f"the nodes to start; see {self.directory}", every_s=0.02)

    def leader(self, *, among: Sequence[Node] | None = None, within_s: float = PATIENCE_S) -> Node:
        """Wait until the running nodes, or those in `among`, agree on a leader, and return it."""
        asked = among if among is not None else [node for node in self if node.running]
        what = f"one leader; see {self.directory}"
        return eventually(lambda: agreed_leader({node: node.status() for node in asked}), within_s=within_s, what=what)


def addresses_of(node: Node) -> dict[str, str]:
    """Return a node's entry in `cluster.nodes`."""
    return {"raft": node.endpoint, "http": f"{node.host}:{node.http_port}"} | ({"site": node.site} if node.site else {})


def agreed_leader(statuses: dict[Node, dict[str, Any]]) -> Node | None:
    """Return the one of these nodes that all their statuses name as the leader, if any."""
    for node in statuses:
        if all(status.get("nodes", {}).get(node.node_id, {}).get("is_leader") for status in statuses.values()):
            return node
    return None


def _public_status(node: Node) -> dict[str, Any]:
    """Return only the leader, from /health, in case the application has enabled authentication since the start."""
    leader = None if node.headers or node.tls else node.health().get("leader")
    return {"nodes": {leader: {"is_leader": True}}} if leader else {}


def _is_ready(node: Node, statuses: dict[Node, dict[str, Any]]) -> bool:
    health, status = node.health(), statuses[node]
    if not health or (node.etcd_port and not node.listens(node.etcd_port)):
        return False
    # A result of `_public_status` has no versions.
    newest = min(own["nodes"].get(each.node_id, {}).get("protocol_version", 1) for each, own in statuses.items())
    is_upgrading = len(statuses) == len(status["nodes"]) and status.get("protocol_version", 1) < newest
    is_upgrading = is_upgrading and not _is_splitting(node)     # a split holds the version back
    return bool(health["problems"]) or (health["checks"].get("caught_up", True) and not is_upgrading)


def _is_splitting(node: Node) -> bool:
    overview = node.overview()
    states = {row["name"]: row["state"] for row in overview.get("shards", ())}
    return states.get(overview.get("cluster")) in ("splitting", "released", "standby")
