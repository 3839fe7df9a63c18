"""A cluster of real node processes on free local ports, for end-to-end tests."""

from __future__ import annotations

import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

import yaml

from fastkv.chaos.ports import free_ports
from fastkv.cli.local_cluster.readiness import has_started
from fastkv.config.settings import RaftSettings

Result = TypeVar("Result")
START_TIMEOUT_S = 60.0
TOLERANT_ELECTION_MS = 2000
"""The default election timeout of test clusters: long enough that a busy machine causes no election."""
FAST_ELECTIONS = f"raft:\n  election_timeout_ms: {RaftSettings().election_timeout_ms}\n"
"""`extra` for tests of failover: the shipped timeout. Such tests must tolerate an election at any moment."""


def eventually(probe: Callable[[], Result | None], *, within_s: float, what: str) -> Result:
    """Poll `probe` until it returns a true value, and return that value. No event can be awaited across processes."""
    deadline = time.monotonic() + within_s
    while True:
        answer = probe()
        if answer:
            return answer
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {within_s} s: {what}")
        time.sleep(0.01)


class Node:
    """One node's process, its ports and its files."""

    def __init__(self, node_id: str, config: Path | None, http_port: int, raft_port: int, directory: Path) -> None:
        self.node_id = node_id
        self.http_port = http_port
        self.raft_port = raft_port
        self.log_path = directory / f"{node_id}.log"
        self.data_path = directory / "data" / node_id
        self.config = config
        self._directory = directory
        self._has_proxy = False
        self.process: subprocess.Popen[bytes] | None = None
        self.tls: ssl.SSLContext | None = None
        """The TLS context for HTTP requests."""
        self.headers: dict[str, str] = {}
        """Headers sent with every request, such as credentials."""

    @property
    def endpoint(self) -> str:
        return f"127.0.0.1:{self.raft_port}"

    def ports(self) -> dict[str, str]:
        """Return the environment variables that set the node's ports."""
        return {} if self._has_proxy else {"KV_HTTP_PORT": str(self.http_port), "KV_RAFT_PORT": str(self.raft_port)}

    def listen_behind_proxy(self, port: int) -> None:
        """Listen on `port` from the next start, and keep advertising the current port to the peers."""
        text, self.config = self.config.read_text(), self._directory / f"{self.node_id}.yaml"
        self.config.write_text(f"{text}server: {{raft_port: {port}}}\n")
        self._has_proxy, self.raft_port = True, port

    def start(self, *, wrap: tuple[str, ...] = (), environment: Mapping[str, str] | None = None) -> None:
        """Start the process; `wrap` is a command to run it under."""
        command = [*wrap, sys.executable, "-m", "fastkv", "serve"]
        command += ["--config", str(self.config)] if self.config else ["--data-dir", str(self._directory / "data")]
        env = {**os.environ, "RAFT_NODE_ID": self.node_id, **self.ports(), **(environment or {})}
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=env)

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def stop(self) -> int:
        """Send SIGTERM and return the exit status."""
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(timeout=60)

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def listens(self) -> bool:
        """Return whether the HTTP port accepts connections."""
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.http_port)) == 0

    def log_text(self) -> str:
        return self.log_path.read_text(errors="replace")

    def request(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        *,
        timeout_s: float = 30.0,
    ) -> tuple[int, Any]:
        """Send a request, and return the status and the body (parsed if JSON). Raises OSError if the node is down."""
        if self.tls is None:
            connection = http.client.HTTPConnection("127.0.0.1", self.http_port, timeout=timeout_s)
        else:
            connection = http.client.HTTPSConnection("127.0.0.1", self.http_port, timeout=timeout_s, context=self.tls)
        try:
            connection.request(method, path, body, {**self.headers, **(headers or {})})
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        is_json = response.headers.get_content_type() == "application/json"
        return response.status, json.loads(content) if is_json else content

    def put(self, key: str, value: str) -> tuple[int, Any]:
        body = json.dumps({"value": value}).encode()
        return self.request("PUT", f"/kv/{key}", body, {"Content-Type": "application/json"})

    def get(self, key: str, query: str = "") -> tuple[int, Any]:
        return self.request("GET", f"/kv/{key}{query}")

    def status(self) -> dict[str, Any]:
        """Return the response to GET /cluster/status, or {} if the request fails."""
        try:
            status, answer = self.request("GET", "/cluster/status", timeout_s=10)
        except (OSError, http.client.HTTPException):
            return {}
        return answer if status == 200 else {}


def _to_yaml(sections: dict[str, Any]) -> str:
    return yaml.safe_dump(sections) if sections else ""


class Cluster:
    """Several nodes with one configuration file."""

    def __init__(
        self, directory: Path, nodes: int = 3, *, extra: str = "", ports: Sequence[int] | None = None,
        in_process: bool = False,
    ) -> None:
        """Write the configuration. `extra` is more YAML; `ports` lets nodes keep the ports of an earlier run.

        The election timeout is TOLERANT_ELECTION_MS unless `extra` sets it. A single node keeps the shipped timeout:
        it cannot lose leadership, and every restart waits for one timeout.
        """
        self.directory = directory
        self.ports = ports = ports or free_ports(2 * nodes)
        names = [f"node-{i + 1}" for i in range(nodes)]
        listing = "".join(
            f'    {name}: {{raft: "127.0.0.1:{ports[2 * i]}", http: "127.0.0.1:{ports[2 * i + 1]}"}}\n'
            for i, name in enumerate(names)
        )
        sections = yaml.safe_load(extra) or {}
        raft = sections.pop("raft", {})
        own = "".join(f"  {key}: {json.dumps(value)}\n" for key, value in sections.pop("cluster", {}).items())
        if nodes > 1:
            raft.setdefault("election_timeout_ms", TOLERANT_ELECTION_MS)
        config = directory / "cluster.yaml"
        config.write_text(      # `raft` comes first, so that tests can append nodes to the file
            f'{_to_yaml({"raft": raft} if raft else {})}'
            f'cluster:\n{own}  name: "test-{directory.name}"\n  bootstrap_id: "node-1"\n'
            f'  data_dir: "{directory / "data"}"\n  nodes:\n{listing}{_to_yaml(sections)}'
        )
        self.config = config
        kind = Node
        if in_process:
            from tests.framework.in_process import InProcessNode  # it imports this module, and the whole server

            kind = InProcessNode
        self.nodes = {
            name: kind(name, config, ports[2 * i + 1], ports[2 * i], directory) for i, name in enumerate(names)
        }

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes.values())

    @property
    def endpoints(self) -> str:
        return ",".join(node.endpoint for node in self)

    def start(self) -> None:
        """Start all nodes, and wait until they have a leader and have caught up with it."""
        first, *others = self
        is_new = not first.data_path.exists()
        first.start()
        if is_new and others:
            # The bootstrap node campaigns only once, as soon as it has dialled a peer. If that peer has not dialled it
            # yet, the vote is lost and the cluster waits for an election timeout. So let it listen first.
            eventually(first.listens, within_s=START_TIMEOUT_S, what=f"{first.node_id} to listen; see {first.log_path}")
        for node in others:
            node.start()
        self.leader()
        eventually(
            lambda: all(has_started(node.request("GET", "/health")[1]) for node in self if node.running),
            within_s=START_TIMEOUT_S, what=f"the nodes to catch up; logs in {self.directory}",
        )  # fmt: skip

    def close(self) -> None:
        for node in self:
            node.kill()

    def leader(self, *, among: list[Node] | None = None, within_s: float = START_TIMEOUT_S) -> Node:
        """Wait until the running nodes, or those in `among`, agree on a leader, and return it."""
        asked = among if among is not None else [node for node in self if node.running]

        def agreed() -> Node | None:
            leaders = set()
            for node in asked:
                nodes = node.status().get("nodes", {})
                leaders.add(next((name for name, shown in nodes.items() if shown["is_leader"]), None))
            leader = leaders.pop() if len(leaders) == 1 else None
            return self.nodes[leader] if leader in {node.node_id for node in asked} else None

        return eventually(agreed, within_s=within_s, what=f"one leader; logs in {self.directory}")

    def followers(self) -> list[Node]:
        leader = self.leader()
        return [node for node in self if node is not leader and node.running]


@contextmanager
def paused(*nodes: Node) -> Iterator[None]:
    """Stop the nodes with SIGSTOP, wait until they have stopped, and resume them on exit."""
    processes = [node.process for node in nodes if node.process is not None]
    try:
        for process in processes:
            process.send_signal(signal.SIGSTOP)
        for process in processes:
            os.waitid(os.P_PID, process.pid, os.WSTOPPED)
        yield
    finally:
        for process in processes:
            process.send_signal(signal.SIGCONT)


@contextmanager
def running_cluster(directory: Path, nodes: int = 3, *, extra: str = "", in_process: bool = False) -> Iterator[Cluster]:
    """Start a cluster, wait for a leader, and kill the nodes on exit."""
    cluster = Cluster(directory, nodes, extra=extra, in_process=in_process)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.close()
