"""The nodes of a run: real processes on a faulty network, configured to take snapshots frequently.

Code that stops a process sets `exit_expected` first, so that crashes can be detected. The kernel kills all nodes when
this process exits, for whatever reason.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

from fastkv.chaos.http_client import HttpClient, HttpClientError
from fastkv.chaos.network import Network
from fastkv.errors import FastKVError

KIB = 1024
PR_SET_PDEATHSIG = 1
POLL_INTERVAL_S = 0.02
START_TIMEOUT_S = 60.0
STOP_TIMEOUT_S = 30.0
NOT_INHERITED = ("KV_", "RAFT_")

LOG_BYTES = 64 * KIB

Result = TypeVar("Result")
_libc = ctypes.CDLL(None)


def settings(log_bytes: int) -> dict[str, dict[str, Any]]:
    """Return node settings that make snapshots frequent: compact the log every second, and retain only `log_bytes`.

    `log_bytes` must cover the writes made during a snapshot transfer. Otherwise a follower needs another snapshot as
    soon as it has installed one.
    """
    return {
        "raft": {
            "election_timeout_ms": 100, "heartbeat_timeout_ms": 25, "snapshot_log_bytes": log_bytes,
            "snapshot_chunk_bytes": 16 * KIB,
        },
        "storage": {
            "segment_bytes": 1024 * KIB, "memtable_bytes": 64 * KIB, "checkpoint_age_s": 1,
            "checkpoint_wal_bytes": 1024 * KIB,
        },
        "history": {"age_s": 1},        # so that old watches use the files
        "logging": {"level": "info"},
    }  # fmt: skip


class ClusterError(FastKVError):
    """A cluster operation failed. The message names the operation and the location of the logs."""

    code = "CLUSTER_FAILED"


async def eventually(
    probe: Callable[[], Awaitable[Result | None]], *, timeout_s: float, what: str, logs: Path
) -> Result:
    """Poll `probe` until it returns a true value, and return that value. Raises ClusterError on timeout."""
    deadline = time.monotonic() + timeout_s
    while True:
        result = await probe()
        if result:
            return result
        if time.monotonic() > deadline:
            raise ClusterError(f"timed out after {timeout_s:.0f} s waiting for {what}; see {logs}")
        await asyncio.sleep(POLL_INTERVAL_S)


class Node:
    """The process of one node."""

    def __init__(self, name: str, network: Network, directory: Path) -> None:
        self.name = name
        self.address = network.addresses[name]
        self.log_path = directory / f"{name}.log"
        self.data_path = directory / "data" / name
        self.process: subprocess.Popen[bytes] | None = None
        self.exit_expected = True
        """Whether the node was stopped on purpose or has not been started."""
        self.paused = False
        self._network = network
        self._config = directory / f"{name}.yaml"

    @property
    def pid(self) -> int | None:
        """The process ID, or None if the node is not running."""
        return self.process.pid if self.process is not None and self.process.poll() is None else None

    def start(self, *, join: bool = False) -> None:
        """Start the process. With `join`, a node with an empty data directory waits to be added to the cluster."""
        environ = {name: value for name, value in os.environ.items() if not name.startswith(NOT_INHERITED)}
        environ |= {"RAFT_NODE_ID": self.name, "KV_CONFIG": str(self._config)}
        if join:
            environ["KV_JOIN"] = "true"
        command = self._network.command(self.name, (sys.executable, "-m", "fastkv", "serve"))
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environ,
                start_new_session=True,     # Ctrl-C must reach only the run, which stops its nodes
                preexec_fn=_die_with_parent,
            )  # fmt: skip
        self.exit_expected = self.paused = False

    def signal(self, number: signal.Signals) -> None:
        """Send a signal. Does nothing if the process has exited."""
        if self.process is not None:
            self.process.send_signal(number)
            self.paused = number == signal.SIGSTOP or (self.paused and number != signal.SIGCONT)

    async def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.exit_expected = True
        self.signal(signal.SIGKILL)
        await self.wait()

    async def stop(self) -> int:
        """Stop the node gracefully and return its exit status. Raises ClusterError on timeout."""
        self.exit_expected = True
        self.signal(signal.SIGCONT)
        self.signal(signal.SIGTERM)
        return await self.wait()

    async def wait(self) -> int:
        """Wait for the process to exit and return its status. Raises ClusterError on timeout."""
        process = self.process
        assert process is not None

        async def status() -> tuple[int] | None:
            return None if process.poll() is None else (process.returncode,)

        what = f"{self.name} to exit"
        return (await eventually(status, timeout_s=STOP_TIMEOUT_S, what=what, logs=self.log_path))[0]

    def wipe(self) -> None:
        """Delete the data directory. The node must not be running."""
        assert self.pid is None
        shutil.rmtree(self.data_path, ignore_errors=True)

    async def request(
        self, path: str, *, method: str = "GET", document: Mapping[str, Any] | None = None, timeout_s: float = 2.0
    ) -> tuple[int, dict[str, Any]]:
        """Send an HTTP request and return the status and JSON body, or (0, {}) if there is no valid response.

        Each call opens its own connection, because calls may be concurrent.
        """
        body = b"" if document is None else json.dumps(document).encode()
        client = HttpClient(self.address.http)
        try:
            response = await client.request(method, path, body, timeout_s=timeout_s)
            return response.status, response.json()
        except (HttpClientError, ValueError):
            return 0, {}
        finally:
            client.close()


class Cluster:
    """The nodes of a run, with operations to start, stop, add and remove them."""

    def __init__(
        self, directory: Path, network: Network, *, log_bytes: int = LOG_BYTES, etcd: bool = False,
        pop_recovery: bool = False,
    ) -> None:  # fmt: skip
        self._pop_recovery = pop_recovery
        self.directory = directory
        self.network = network
        self.serves_etcd = etcd
        self._settings = settings(log_bytes)
        self.nodes = {name: Node(name, network, directory) for name in network.addresses}
        self.unexpected_exits: list[str] = []
        """A message for each node that crashed or did not stop cleanly."""

    @property
    def names(self) -> list[str]:
        """The names of all nodes."""
        return list(self.nodes)

    @property
    def endpoints(self) -> str:
        """The binary protocol addresses of all nodes, comma-separated."""
        return ",".join(address.raft for address in self.network.addresses.values())

    def _write_config(self, name: str) -> None:
        addresses = self.network.addresses
        etcd = {"etcd_port": addresses[name].etcd_port} if self.serves_etcd else {}
        document = {
            "cluster": {
                "name": "chaos", "bootstrap_id": self.names[0], "data_dir": str(self.directory / "data"),
                "nodes": {each: {"raft": address.raft, "http": address.http} for each, address in addresses.items()},
            },
            "server": {"raft_port": addresses[name].raft_port, "redis_pop_recovery": self._pop_recovery, **etcd},
            "security": {"insecure": not addresses[name].host.startswith("127.")},
            **self._settings,
        }  # fmt: skip
        (self.directory / f"{name}.yaml").write_text(json.dumps(document))      # JSON is valid YAML

    async def start(self) -> None:
        """Start all nodes and wait until they agree on a leader. Raises ClusterError on timeout."""
        for name, node in self.nodes.items():
            self._write_config(name)
            node.start()
        await self.wait_for_leader(timeout_s=START_TIMEOUT_S)

    async def close(self) -> None:
        """Stop every node, and kill those that do not stop gracefully."""
        for node in self.nodes.values():
            node.exit_expected = True
            if node.pid is not None:
                node.signal(signal.SIGCONT)
                node.signal(signal.SIGTERM)
        for node in self.nodes.values():
            with contextlib.suppress(ClusterError):
                if node.process is not None:
                    await node.wait()
            if node.pid is not None:
                await node.kill()

    def kill_all(self) -> None:
        """Kill all nodes immediately, to clean up after an aborted run."""
        for node in self.nodes.values():
            node.exit_expected = True
            if node.process is not None:
                node.process.kill()
                node.process.wait()

    def check_exits(self) -> None:
        """Record the nodes that have exited unexpectedly."""
        for node in self.nodes.values():
            if not node.exit_expected and node.process is not None and node.process.poll() is not None:
                node.exit_expected = True
                self.unexpected_exits.append(
                    f"{node.name} exited unexpectedly with status {node.process.returncode}; see {node.log_path}"
                )

    # -- leadership ----------------------------------------------------------------------------------------------------

    async def statuses(
        self, names: Sequence[str] | None = None, *, timeout_s: float = 1.0
    ) -> dict[str, dict[str, Any]]:
        """Return `GET /cluster/status` of each node that responds."""
        nodes = [self.nodes[name] for name in (names or self.names)]
        responses = await asyncio.gather(*(node.request("/cluster/status", timeout_s=timeout_s) for node in nodes))
        return {node.name: body for node, (status, body) in zip(nodes, responses, strict=True) if status == 200}

    async def leader(self, *, timeout_s: float = 1.0) -> tuple[str, int]:
        """Return the name and term of the node that claims leadership in the highest term, or ("", 0) if none does."""
        claims = [(0, "")]
        for name, reported in (await self.statuses(timeout_s=timeout_s)).items():
            if reported["is_leader"] and name in reported["nodes"]:     # a just-removed node may still lead
                claims.append((reported["nodes"][name]["term"], name))
        term, name = max(claims)
        return name, term

    async def wait_for_leader(self, *, timeout_s: float = START_TIMEOUT_S) -> str:
        """Wait until all nodes that should be running agree on a leader, and return it.

        Raises ClusterError on timeout.
        """

        async def agreed() -> str | None:
            self.check_exits()
            wanted = [node.name for node in self.nodes.values() if not node.exit_expected]
            reported = await self.statuses(wanted)
            leaders = {next((n for n, s in each["nodes"].items() if s["is_leader"]), "") for each in reported.values()}
            leader = leaders.pop() if len(leaders) == 1 and len(reported) == len(wanted) else ""
            return leader if leader in wanted and reported[leader]["is_leader"] else None

        return await eventually(agreed, timeout_s=timeout_s, what="an agreed leader", logs=self.directory)

    # -- membership ----------------------------------------------------------------------------------------------------

    async def voters(self) -> set[str]:
        """Return the voters according to the first node that responds, or an empty set if none does."""
        for node in self.nodes.values():
            if node.pid is not None and not node.paused:
                status, body = await node.request("/cluster/members")
                if status == 200:
                    return {one["id"] for one in body["members"] if one["role"] == "voter"}
        return set()

    async def remove(self, name: str) -> None:
        """Remove a member, whose process is then expected to exit. Raises ClusterError on timeout."""
        self.nodes[name].exit_expected = True

        async def removed() -> bool:
            for other in self.names:
                if other != name:
                    await self.nodes[other].request(f"/cluster/members/{name}", method="DELETE", timeout_s=6.0)
                    voters = await self.voters()
                    return bool(voters) and name not in voters
            return False

        await eventually(removed, timeout_s=START_TIMEOUT_S, what=f"{name} to be removed", logs=self.directory)
        if self.nodes[name].pid is not None:
            await self.nodes[name].stop()

    async def add(self, name: str) -> None:
        """Add a node that was started with `join`, and wait until it is a voter. Raises ClusterError on timeout."""
        address = self.nodes[name].address
        member = {"id": name, "raft": address.raft, "http": address.http}

        async def added() -> bool:
            if name in await self.voters():
                return True
            for other in self.names:
                if other != name:
                    await self.nodes[other].request("/cluster/members", method="POST", document=member, timeout_s=6.0)
                    break
            return False

        async def is_live() -> bool:
            return (await self.nodes[name].request("/livez"))[0] == 200

        await eventually(is_live, timeout_s=START_TIMEOUT_S, what=f"{name} to respond", logs=self.directory)
        await eventually(added, timeout_s=START_TIMEOUT_S, what=f"{name} to become a voter", logs=self.directory)


def _die_with_parent() -> None:
    """Ask the kernel to kill this process when its parent exits. Runs in the child, before exec."""
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
