"""A local cluster on free ports and in a temporary directory."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from fastkv.chaos.local.cluster import Cluster, ClusterError
from fastkv.chaos.local.node import Node, merge_settings
from fastkv.chaos.local.polling import WaitTimeoutError
from fastkv.cli.installation import REMEDY, missing_server_parts
from fastkv.cli.local_cluster.plan import CannotStartError, make_plan
from fastkv.client import Client
from fastkv.errors import FastKVError, Timeout, Unavailable

SETTINGS: dict[str, dict[str, Any]] = {
    "raft": {"election_timeout_ms": 500, "heartbeat_timeout_ms": 50},     # no spurious elections on a busy CI machine
    "storage": {"segment_bytes": 1 << 20, "reserve_bytes": 3 << 20},      # both are preallocated
}
LOG_TAIL_LINES = 10
WATCHDOG = 'read -r _; exec >/dev/null 2>&1; sleep 1; rm -rf -- "$0"'
"""Deletes the data if the test process is killed, after the nodes have died with it."""


@dataclass(frozen=True)
class TemporaryNode:
    """One node of a `TemporaryCluster`. Its addresses stay the same after a restart."""

    name: str
    endpoint: str
    """`host:port` of the binary protocol."""
    http_url: str
    redis_url: str
    log_path: Path
    etcd_url: str = ""
    """Empty unless the cluster was created with `etcd=True`."""


class TemporaryCluster:
    """A context manager that runs real nodes. Leaving it kills them and deletes their data.

    Args:
        nodes: The number of nodes. Three tolerate the loss of one.
        settings: Configuration by section, as in a file: `{"limits": {"value_bytes": 1024}}`.
        timeout: The time limit for each wait for a leader, in seconds.
        etcd: Whether the nodes also serve etcd clients.

    Raises:
        ValueError: `nodes` is less than 1, or `settings` sets addresses or the data directory.
        FastKVError: On entering, if the server is not installed, a setting is invalid or a node does not start.
    """

    def __init__(
        self,
        nodes: int = 1,
        *,
        settings: Mapping[str, Mapping[str, Any]] | None = None,
        timeout: float = 60.0,
        etcd: bool = False,
    ) -> None:
        if nodes < 1:
            raise ValueError(f"a cluster needs at least 1 node, got {nodes}")
        given = settings or {}
        if fixed := sorted({"nodes", "data_dir"} & given.get("cluster", {}).keys()):
            raise ValueError(f"cluster.{fixed[0]} cannot be set: a temporary cluster chooses its own")
        self._settings = merge_settings(SETTINGS, given)
        self._count = nodes
        self._serves_etcd = etcd
        self._timeout_s = timeout
        self._cluster: Cluster | None = None
        self._cleanup = contextlib.ExitStack()
        self.nodes: tuple[TemporaryNode, ...] = ()
        """All nodes, including killed ones."""

    def __enter__(self) -> Self:
        """Start the nodes, and wait until all of them serve requests."""
        if self._cluster is not None:
            raise RuntimeError("the cluster is already running")
        if missing := missing_server_parts():
            raise CannotStartError(f"fastkv.testing needs the fastkv server (missing: {', '.join(missing)}). {REMEDY}")
        with contextlib.ExitStack() as cleanup:
            directory = Path(tempfile.mkdtemp(prefix="fastkv-")).absolute()
            cleanup.callback(shutil.rmtree, directory)
            watchdog = subprocess.Popen(
                ["/bin/sh", "-c", WATCHDOG, directory], stdin=subprocess.PIPE, start_new_session=True
            )
            cleanup.callback(cleanup.enter_context(watchdog).kill)
            # The name is unique, so that nodes never accept those of another test that used the same ports.
            own = {"name": f"test-{os.urandom(6).hex()}", "data_dir": str(directory)}
            settings = merge_settings({"cluster": own}, self._settings)
            cluster = cleanup.enter_context(Cluster(directory, self._count, settings=settings, etcd=self._serves_etcd))
            plan = make_plan({}, config=cluster.config)     # validates the settings
            for node in cluster:
                node.etcd_port = node.etcd_port or plan.nodes[node.node_id].server.etcd_port
            self._cluster, self.nodes = cluster, tuple(map(_describe, cluster))
            cleanup.callback(setattr, self, "_cluster", None)
            self._start(list(cluster))
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        """Kill the nodes and delete their data."""
        self._cleanup.close()

    @property
    def endpoints(self) -> str:
        """The addresses of all nodes, for `fastkv.connect`, `fastkv.AsyncClient` or `--endpoints`."""
        return self._require_cluster().endpoints

    def connect(self, **options: Any) -> Client:
        """Return a new client of all nodes, which the caller must close. `options` are those of `fastkv.Client`."""
        return Client(self.endpoints, **options)

    def leader(self) -> TemporaryNode:
        """Wait until the running nodes agree on a leader, and return it.

        Raises Unavailable if no majority is running, and Timeout if there is no leader in time.
        """
        if not self._has_majority():
            quorum = self._count // 2 + 1
            raise Unavailable(f"no leader: fewer than {quorum} of {self._count} nodes are running; restart one")
        try:
            name = self._require_cluster().wait_until_ready(self._timeout_s).node_id
        except WaitTimeoutError:
            raise Timeout(f"timed out after {self._timeout_s:g} s waiting for a leader") from None
        except ClusterError as error:
            raise CannotStartError(str(error)) from None
        return next(node for node in self.nodes if node.name == name)

    def kill_leader(self) -> TemporaryNode:
        """Kill the leader and return it. Does not wait for the election; `leader` does."""
        leader = self.leader()
        self.kill(leader)
        return leader

    def kill(self, node: TemporaryNode) -> None:
        """Kill a node with SIGKILL and wait for it to exit. Its data is kept. Does nothing if it is not running."""
        cluster = self._require_cluster()
        if node not in self.nodes:
            raise ValueError(f"{node!r} is not one of this cluster's `nodes`")
        cluster.nodes[node.name].kill()

    def restart(self, node: TemporaryNode) -> None:
        """Kill a node if it is running, and start it with its data. If a majority then runs, wait for a leader."""
        self.kill(node)
        self._start([self._require_cluster().nodes[node.name]])

    def _require_cluster(self) -> Cluster:
        if self._cluster is None:
            raise RuntimeError("the cluster is not running: use `with TemporaryCluster() as cluster:`")
        return self._cluster

    def _has_majority(self) -> bool:
        return sum(node.running for node in self._require_cluster()) > self._count // 2

    def _start(self, nodes: list[Node]) -> None:
        for node in nodes:
            node.start()
        try:
            if self._has_majority():
                self.leader()
            if exited := [node.node_id for node in nodes if not node.running]:
                raise CannotStartError(f"{', '.join(exited)} exited during startup")
        except FastKVError as error:
            for node in nodes:      # the log files are about to be deleted
                lines = node.log_text().splitlines()[-LOG_TAIL_LINES:]
                error.add_note("\n".join([f"The end of the log of {node.node_id}:", *lines]))
            raise


def _describe(node: Node) -> TemporaryNode:
    redis_url = f"redis://{node.endpoint}"
    return TemporaryNode(node.node_id, node.endpoint, node.http_url, redis_url, node.log_path, node.etcd_url)
