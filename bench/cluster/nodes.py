"""A fastkv cluster on 127.0.0.1 whose nodes can be stopped, wiped and started individually."""

from __future__ import annotations

import json
import os
import shutil
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from bench.processes import Servers
from fastkv.chaos.ports import free_ports

CHECKOUT = Path(__file__).parents[2]
HTTP_TIMEOUT_S = 20.0


class Nodes:
    """`node-1` to `node-N` on free ports, with their data, logs and configuration in `directory`.

    The nodes run the code in `checkout`. `settings` are additional sections of the configuration file. `delay_ms`
    delays all traffic between nodes, but not that of clients. `credentials` is the `Authorization` header of HTTP
    requests. With `etcd`, the nodes also serve etcd's API.
    """

    def __init__(
        self,
        directory: Path,
        servers: Servers,
        *,
        count: int = 3,
        settings: Mapping[str, Any] | None = None,
        delay_ms: float = 0.0,
        checkout: Path = CHECKOUT,
        credentials: bytes = b"",
        etcd: bool = False,
    ) -> None:
        ports = free_ports(3 * count)
        self.names = tuple(f"node-{number}" for number in range(1, count + 1))
        self.raft_ports = dict(zip(self.names, ports[:count], strict=True))
        self._http_ports = dict(zip(self.names, ports[count : 2 * count], strict=True))
        self._link_ports = dict(zip(self.names, ports[2 * count :], strict=True)) if delay_ms else self.raft_ports
        self._etcd_ports = dict(zip(self.names, free_ports(count), strict=True)) if etcd else {}
        self._delay_ms = delay_ms
        self._checkout = checkout
        self._headers = {"Authorization": credentials.decode()} if credentials else {}
        self.servers = servers
        self._directory = directory
        self._data = directory / "data"
        self._settings = settings or {}
        for name in self.names:
            self._write_config(name)

    def _write_config(self, name: str) -> None:
        nodes = {
            each: {"raft": f"127.0.0.1:{self._link_ports[each]}", "http": self.http_address(each)}
            for each in self.names
        }
        cluster = {"name": "bench", "bootstrap_id": self.names[0], "data_dir": str(self._data), "nodes": nodes}
        etcd = {"etcd_port": self._etcd_ports[name]} if self._etcd_ports else {}
        document = {
            "cluster": cluster,
            "server": {"raft_port": self.raft_ports[name], **etcd},
            "logging": {"level": "warning"},
            **self._settings,
        }
        self._config(name).write_text(json.dumps(document))       # JSON is valid YAML

    def _config(self, name: str) -> Path:
        return self._directory / f"{name}.yaml"

    # -- lifecycle -----------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start all nodes and wait for a leader. Raises TimeoutError, including the logs, if none is elected."""
        if self._delay_ms:
            ports = [f"{name}={self._link_ports[name]}:{self.raft_ports[name]}" for name in self.names]
            command = [sys.executable, "-m", "bench.cluster.delay_proxy", "--delay-ms", str(self._delay_ms), *ports]
            self.servers.start("links", command, {"PYTHONPATH": str(CHECKOUT)})
        for name in self.names:
            self.start_one(name)
        self.wait_for_leader()

    def fill(self, keys: int, value_bytes: int = 128, *, connections: int = 16, depth: int = 64) -> None:
        """Write every key once through the leader. Raises RuntimeError if a write fails."""
        from fastkv.loadgen import runner  # imported late, so that this module works without a build

        found = runner.fill(
            self.leader_address(), keys=keys, value_bytes=value_bytes, connections=connections, depth=depth
        )
        if found["ok"] != keys:
            raise RuntimeError(f"failed to store the initial keys: {found}")

    def start_one(self, name: str, *, join: bool = False) -> None:
        """Start a node. With `join`, a node with an empty data directory waits to be added to the cluster."""
        environ = {
            "RAFT_NODE_ID": name,
            "KV_CONFIG": str(self._config(name)),
            "PYTHONPATH": str(self._checkout),
            # Cache bytecode as an installed package does, so that restarts do not recompile the sources.
            "PYTHONDONTWRITEBYTECODE": "",
        }
        if join:
            environ["KV_JOIN"] = "true"
        self.servers.start(name, [sys.executable, "-m", "fastkv", "serve"], environ)

    def discard_rows(self) -> None:
        """Delete the stopped nodes' rows in PostgreSQL, if any. The next cluster would refuse to replace them."""
        if self._settings.get("storage", {}).get("engine") == "postgres":
            from fastkv.config import load_config
            from fastkv.offline.postgres import discard

            for name in self.names:
                discard(load_config(self._config(name), os.environ, {"node_id": name}))

    def wipe(self, name: str) -> None:
        """Delete the data directory of a stopped node."""
        shutil.rmtree(self._data / name)

    def wait_for_leader(self) -> str:
        """Wait until all nodes agree on a leader, and return its name."""
        return self.servers.until(self.leader)

    # -- queries -------------------------------------------------------------------------------------------------------

    def data_path(self, name: str) -> Path:
        """Return a node's data directory."""
        return self._data / name

    def address(self, name: str) -> str:
        """Return a node's binary protocol address."""
        return f"127.0.0.1:{self.raft_ports[name]}"

    def leader_address(self) -> str:
        """Wait until all nodes agree on a leader, and return its binary protocol address."""
        return self.address(self.wait_for_leader())

    def http_address(self, name: str) -> str:
        """Return a node's HTTP address."""
        return f"127.0.0.1:{self._http_ports[name]}"

    def etcd_url(self, name: str) -> str:
        """Return the URL of a node's etcd port."""
        return f"http://127.0.0.1:{self._etcd_ports[name]}"

    @property
    def endpoints(self) -> str:
        """The binary protocol addresses of all nodes, comma-separated."""
        return ",".join(self.address(name) for name in self.names)

    def leader(self) -> str:
        """Return the leader that all nodes agree on, or "" if they disagree or one does not respond."""
        leaders = set()
        for name in self.names:
            try:
                nodes = self.request(name, "GET", "/cluster/status")["nodes"]
            except (OSError, ValueError, KeyError):     # KeyError: the admin user does not exist yet
                return ""
            leaders.add(next((other for other, node in nodes.items() if node["is_leader"]), ""))
        return leaders.pop() if len(leaders) == 1 else ""

    def request(self, name: str, method: str, path: str, document: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """Send an HTTP request and return the JSON body, whatever the status. Raises OSError without a response."""
        body = None if document is None else json.dumps(document).encode()
        request = urllib.request.Request(
            f"http://{self.http_address(name)}{path}", body, self._headers, method=method
        )
        try:
            with urllib.request.urlopen(request, timeout=HTTP_TIMEOUT_S) as response:
                parsed: dict[str, Any] = json.load(response)
        except urllib.error.HTTPError as refused:
            parsed = json.load(refused)
        return parsed

    def leader_changes(self) -> int:
        """Return the number of leader changes: the maximum across nodes, since a node may miss one."""
        return int(max(self.metric(name, "fastkv_server_leader_changes_total") for name in self.names))

    def metric(self, name: str, metric: str) -> float:
        """Return one metric of a node, by its full name including labels."""
        return self.metrics(name)[metric]

    def metrics(self, name: str) -> dict[str, float]:
        """Return all metrics of a node from one scrape, by full name including labels."""
        with urllib.request.urlopen(f"http://{self.http_address(name)}/metrics", timeout=HTTP_TIMEOUT_S) as response:
            lines = [line for line in response.read().decode().splitlines() if not line.startswith("#")]
        return {metric: float(value) for metric, value in (line.rsplit(" ", 1) for line in lines)}


@contextmanager
def running(
    purpose: str,
    parent: Path,
    *,
    count: int = 3,
    settings: Mapping[str, Any] | None = None,
    delay_ms: float = 0.0,
    checkout: Path = CHECKOUT,
    credentials: bytes = b"",
    etcd: bool = False,
) -> Iterator[Nodes]:
    """Start a cluster in a temporary directory under `parent` and wait for a leader. Remove both on exit."""
    parent.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(prefix=f"{purpose}-", dir=parent.resolve()) as directory,
        ExitStack() as after_stop,
        Servers(Path(directory)) as servers,
    ):
        nodes = Nodes(
            Path(directory), servers, count=count, settings=settings, delay_ms=delay_ms, checkout=checkout,
            credentials=credentials, etcd=etcd,
        )  # fmt: skip
        after_stop.callback(nodes.discard_rows)
        nodes.start()
        yield nodes
