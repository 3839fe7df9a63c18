"""A cluster of fastkv on 127.0.0.1, from this checkout, whose nodes can be stopped, emptied and started one by one."""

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
    """`node-1` to `node-N`, on free ports, with their data, logs and configuration in `directory`.

    They run the source of `checkout`. `settings` are sections of the configuration file besides `cluster` and
    `logging`. With `delay_ms`, whatever a node says takes so long to another one; clients are as near as ever.
    `credentials` are what HTTP requests have in `Authorization`.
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
    ) -> None:
        ports = free_ports(3 * count)
        self.names = tuple(f"node-{number}" for number in range(1, count + 1))
        self.raft_ports = dict(zip(self.names, ports[:count], strict=True))
        self._http_ports = dict(zip(self.names, ports[count : 2 * count], strict=True))
        self._link_ports = dict(zip(self.names, ports[2 * count :], strict=True)) if delay_ms else self.raft_ports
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
        document = {
            "cluster": cluster,
            "server": {"raft_port": self.raft_ports[name]},
            "logging": {"level": "warning"},
            **self._settings,
        }
        self._config(name).write_text(json.dumps(document))       # JSON is YAML

    def _config(self, name: str) -> Path:
        return self._directory / f"{name}.yaml"

    # -- life --------------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start all of them, and wait for a leader. TimeoutError, with their logs, where none comes."""
        if self._delay_ms:
            ports = [f"{name}={self._link_ports[name]}:{self.raft_ports[name]}" for name in self.names]
            command = [sys.executable, "-m", "bench.cluster.delay_proxy", "--delay-ms", str(self._delay_ms), *ports]
            self.servers.start("links", command, {"PYTHONPATH": str(CHECKOUT)})
        for name in self.names:
            self.start_one(name)
        self.wait_for_leader()

    def fill(self, keys: int, value_bytes: int = 128, *, connections: int = 16, depth: int = 64) -> None:
        """Write every key once, through the leader. RuntimeError where one of them fails."""
        from fastkv.loadgen import runner  # compiled: a node can be asked for before it is built

        found = runner.fill(
            self.leader_address(), keys=keys, value_bytes=value_bytes, connections=connections, depth=depth
        )
        if found["ok"] != keys:
            raise RuntimeError(f"failed to store the initial keys: {found}")

    def start_one(self, name: str, *, join: bool = False) -> None:
        """Start a node; with `join` it waits to be added, where its data directory is empty."""
        environ = {
            "RAFT_NODE_ID": name,
            "KV_CONFIG": str(self._config(name)),
            "PYTHONPATH": str(self._checkout),
            # An installed package has its bytecode: a second start does not translate the sources again.
            "PYTHONDONTWRITEBYTECODE": "",
        }
        if join:
            environ["KV_JOIN"] = "true"
        self.servers.start(name, [sys.executable, "-m", "fastkv", "serve"], environ)

    def discard_rows(self) -> None:
        """Delete the stopped nodes' rows in PostgreSQL, if any: the next cluster would refuse to replace them."""
        if self._settings.get("storage", {}).get("engine") == "postgres":
            from fastkv.config import load_config
            from fastkv.offline.postgres import discard

            for name in self.names:
                discard(load_config(self._config(name), os.environ, {"node_id": name}))

    def wipe(self, name: str) -> None:
        """Empty the data directory of a node that does not run."""
        shutil.rmtree(self._data / name)

    def wait_for_leader(self) -> str:
        """The leader, once every node knows it."""
        return self.servers.until(self.leader)

    # -- looking and asking --------------------------------------------------------------------------------------------

    def address(self, name: str) -> str:
        """Its raw-TCP port."""
        return f"127.0.0.1:{self.raft_ports[name]}"

    def leader_address(self) -> str:
        """The leader's raw-TCP port, once every node knows the leader."""
        return self.address(self.wait_for_leader())

    def http_address(self, name: str) -> str:
        """Its HTTP port."""
        return f"127.0.0.1:{self._http_ports[name]}"

    @property
    def endpoints(self) -> str:
        """All raw-TCP ports, as clients take them."""
        return ",".join(self.address(name) for name in self.names)

    def leader(self) -> str:
        """Whom every node takes for the leader; empty while they do not agree, or one does not answer."""
        leaders = set()
        for name in self.names:
            try:
                nodes = self.request(name, "GET", "/cluster/status")["nodes"]
            except (OSError, ValueError, KeyError):     # KeyError: it refuses, as there is nobody yet who may ask
                return ""
            leaders.add(next((other for other, node in nodes.items() if node["is_leader"]), ""))
        return leaders.pop() if len(leaders) == 1 else ""

    def request(self, name: str, method: str, path: str, document: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """What a node answers over HTTP, whatever the status. OSError where it does not."""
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
        """How many have begun: one that a node has missed another has seen."""
        return int(max(self.metric(name, "fastkv_server_leader_changes_total") for name in self.names))

    def metric(self, name: str, metric: str) -> float:
        """One of its metrics, by its whole name."""
        return self.metrics(name)[metric]

    def metrics(self, name: str) -> dict[str, float]:
        """All of them at one moment, by their whole names."""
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
) -> Iterator[Nodes]:
    """Nodes that have a leader, in a directory of their own below `parent`; all of it is gone at the end."""
    parent.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(prefix=f"{purpose}-", dir=parent.resolve()) as directory,
        ExitStack() as after_stop,
        Servers(Path(directory)) as servers,
    ):
        nodes = Nodes(
            Path(directory), servers, count=count, settings=settings, delay_ms=delay_ms, checkout=checkout,
            credentials=credentials,
        )  # fmt: skip
        after_stop.callback(nodes.discard_rows)
        nodes.start()
        yield nodes
