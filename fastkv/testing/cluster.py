"""A local cluster on free ports and in a temporary directory, started like `fastkv cluster up --detach`."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import yaml

from fastkv.chaos.ports import HOST, free_ports
from fastkv.cli.installation import REMEDY, missing_server_parts
from fastkv.cli.local_cluster import detached
from fastkv.cli.local_cluster.plan import CannotStartError, ClusterPlan, make_plan
from fastkv.cli.local_cluster.processes import ProcessRecord
from fastkv.cli.local_cluster.readiness import PROBE_INTERVAL_S, fetch_status
from fastkv.client import Client
from fastkv.errors import FastKVError, Timeout, Unavailable

SETTINGS: dict[str, dict[str, Any]] = {
    "raft": {"election_timeout_ms": 500, "heartbeat_timeout_ms": 50},     # no spurious elections on a busy CI machine
    "storage": {"segment_bytes": 1 << 20, "reserve_bytes": 3 << 20},      # both are preallocated
}
NOT_INHERITED = ("KV_", "RAFT_")
"""The prefixes of variables that could point a node at the user's real data, database or ports."""
LOG_TAIL_LINES = 10
WATCHDOG = 'read -r _; "$0" -m fastkv cluster stop --data-dir "$1"; rm -rf -- "$1"'
"""Cleans up when its standard input closes, which happens even if the test process is killed."""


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
        self._settings = {name: {**SETTINGS.get(name, {}), **given.get(name, {})} for name in (*SETTINGS, *given)}
        self._count = nodes
        self._serves_etcd = etcd
        self._timeout_s = timeout
        self._plan: ClusterPlan | None = None
        self._processes: dict[str, ProcessRecord] = {}
        self._cleanup = contextlib.ExitStack()
        self.nodes: tuple[TemporaryNode, ...] = ()
        """All nodes, including killed ones."""

    def __enter__(self) -> Self:
        """Start the nodes, and wait until all of them serve requests."""
        if self._plan is not None:
            raise RuntimeError("the cluster is already running")
        if missing := missing_server_parts():
            raise CannotStartError(f"fastkv.testing needs the fastkv server (missing: {', '.join(missing)}). {REMEDY}")
        with contextlib.ExitStack() as cleanup:
            directory = Path(tempfile.mkdtemp(prefix="fastkv-")).absolute()
            cleanup.callback(shutil.rmtree, directory)
            watchdog = subprocess.Popen(
                ["/bin/sh", "-c", WATCHDOG, sys.executable, directory], env=_environment(), start_new_session=True,
                stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            )  # fmt: skip
            cleanup.enter_context(watchdog)
            cleanup.callback(watchdog.kill)
            self._plan = self._make_plan(directory)
            cleanup.callback(self._kill_all)
            self.nodes = tuple(_describe(self._plan, name) for name in self._plan.nodes)
            self._start(list(self._plan.nodes))
            self._wait_for_protocol_version()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        """Kill the nodes and delete their data."""
        self._cleanup.close()

    @property
    def endpoints(self) -> str:
        """The addresses of all nodes, for `fastkv.connect`, `fastkv.AsyncClient` or `--endpoints`."""
        self._require_plan()
        return ",".join(node.endpoint for node in self.nodes)

    def connect(self, **options: Any) -> Client:
        """Return a new client of all nodes, which the caller must close. `options` are those of `fastkv.Client`."""
        return Client(self.endpoints, **options)

    def leader(self) -> TemporaryNode:
        """Wait until the running nodes agree on a leader, and return it.

        Raises Unavailable if no majority is running, and Timeout if there is no leader in time.
        """
        plan = self._require_plan()
        if not self._has_majority():
            raise Unavailable(f"no leader: fewer than {plan.quorum} of {self._count} nodes are running; restart one")
        name = detached.wait_for_leader(plan, deadline_s=self._timeout_s)
        if name is None:
            raise Timeout(f"timed out after {self._timeout_s:g} s waiting for a leader")
        return next(node for node in self.nodes if node.name == name)

    def kill_leader(self) -> TemporaryNode:
        """Kill the leader and return it. Does not wait for the election; `leader` does."""
        leader = self.leader()
        self.kill(leader)
        return leader

    def kill(self, node: TemporaryNode) -> None:
        """Kill a node with SIGKILL and wait for it to exit. Its data is kept. Does nothing if it is not running."""
        self._require_plan()
        if node not in self.nodes:
            raise ValueError(f"{node!r} is not one of this cluster's `nodes`")
        self._kill(node.name)

    def restart(self, node: TemporaryNode) -> None:
        """Kill a node if it is running, and start it with its data. If a majority then runs, wait for a leader."""
        self.kill(node)
        self._start([node.name])

    def _require_plan(self) -> ClusterPlan:
        if self._plan is None:
            raise RuntimeError("the cluster is not running: use `with TemporaryCluster() as cluster:`")
        return self._plan

    def _make_plan(self, directory: Path) -> ClusterPlan:
        ports = iter(free_ports((3 if self._serves_etcd else 2) * self._count))
        nodes = {
            f"node-{number + 1}": {"raft": f"{HOST}:{next(ports)}", "http": f"{HOST}:{next(ports)}"}
            for number in range(self._count)
        }
        # The name is unique, so that nodes never accept those of another test that used the same ports.
        cluster = {"name": f"test-{os.urandom(6).hex()}", "bootstrap_id": "node-1", **self._settings.get("cluster", {})}
        content = {**self._settings, "cluster": {**cluster, "data_dir": str(directory), "nodes": nodes}}
        config = directory / "settings.yaml"
        config.write_text(yaml.safe_dump(content))
        return make_plan(_environment(), config=config, etcd_ports=ports)

    def _start(self, names: list[str]) -> None:
        plan = self._require_plan()
        detached.start(plan, only=names, environ=_environment())
        record = detached.read_record(plan.data_dir)
        self._processes |= {name: record[name].process for name in names}
        try:
            if self._has_majority():
                self.leader()
            if exited := [name for name in names if not self._processes[name].running]:
                raise CannotStartError(f"{', '.join(exited)} exited during startup")
        except FastKVError as error:
            for name in names:      # the log files are about to be deleted
                lines = detached.log_path(plan.data_dir, name).read_text(errors="replace").splitlines()
                error.add_note("\n".join([f"The end of the log of {name}:", *lines[-LOG_TAIL_LINES:]]))
            raise

    def _wait_for_protocol_version(self) -> None:
        """Wait until every node uses its newest protocol version; until then, it rejects TTLs and transactions."""
        deadline = time.monotonic() + self._timeout_s
        for name, config in self._require_plan().nodes.items():
            wanted = config.cluster.protocol_version
            while (fetch_status(config.cluster.nodes[name].http) or {}).get("protocol_version", 0) < wanted:
                if time.monotonic() > deadline:
                    raise Timeout(f"timed out after {self._timeout_s:g} s waiting for {name} to use protocol {wanted}")
                time.sleep(PROBE_INTERVAL_S)

    def _has_majority(self) -> bool:
        return sum(process.running for process in self._processes.values()) >= self._require_plan().quorum

    def _kill(self, name: str) -> None:
        process = self._processes.pop(name, None)
        if process is not None:
            with contextlib.suppress(ProcessLookupError, ChildProcessError):    # the application reaped it
                if process.running:
                    os.kill(process.pid, signal.SIGKILL)
                os.waitpid(process.pid, 0)

    def _kill_all(self) -> None:
        self._plan = None
        for name in list(self._processes):
            self._kill(name)


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith(NOT_INHERITED)}


def _describe(plan: ClusterPlan, name: str) -> TemporaryNode:
    address = plan.nodes[name].cluster.nodes[name]
    log_path = detached.log_path(plan.data_dir, name)
    etcd_port = plan.nodes[name].server.etcd_port
    etcd_url = f"http://{HOST}:{etcd_port}" if etcd_port else ""
    raft = address.raft
    return TemporaryNode(name, str(raft), f"http://{address.http}", f"redis://{raft}", log_path, etcd_url)
