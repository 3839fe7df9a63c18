"""One node of a local cluster: its process, its files and its HTTP port."""

import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import weakref
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import yaml

from fastkv.chaos.local.polling import eventually
from fastkv.chaos.local.ports import HOST

Settings = Mapping[str, Mapping[str, Any]]
"""Configuration by section, as in a file."""
NO_RESPONSE = (OSError, http.client.HTTPException)


def merge_settings(base: Settings, changes: Settings) -> dict[str, dict[str, Any]]:
    """Return `base` with the settings in `changes` added or replaced."""
    return {name: {**base.get(name, {}), **changes.get(name, {})} for name in (*base, *changes)}


class Node:
    """A node that can be started and stopped any number of times. Without `config`, it runs alone with the defaults."""

    not_inherited: tuple[str, ...] = ("KV_", "RAFT_")
    """The prefixes of variables that could point a node at the user's real data, database or ports."""
    has_own_session = True
    """Whether the node is shielded from Ctrl-C. Linux may also divide the CPU by sessions."""

    def __init__(self, node_id: str, config: Path | None, http_port: int, raft_port: int, directory: Path) -> None:
        self.node_id = node_id
        self.config = config
        self.site = ""
        self.host, self.http_port, self.raft_port, self.etcd_port = HOST, http_port, raft_port, 0
        self.log_path = directory / f"{node_id}.log"
        self.data_path = directory / "data" / node_id
        self.wrap: Sequence[str] = ()       # a command to run the node under
        self.environment: dict[str, str] = {}
        self.process: subprocess.Popen[bytes] | None = None
        self.exit_expected = True
        self.tls: ssl.SSLContext | None = None
        self.headers: dict[str, str] = {}       # sent with every request

    @property
    def endpoint(self) -> str:
        """The address on which the node serves the binary protocol and Redis clients."""
        return f"{self.host}:{self.raft_port}"

    @property
    def http_url(self) -> str:
        """The URL of the HTTP API."""
        return f"{'https' if self.tls else 'http'}://{self.host}:{self.http_port}"

    @property
    def etcd_url(self) -> str:
        """The URL of etcd's API, or "" if the node does not serve it."""
        return f"{'https' if self.tls else 'http'}://{self.host}:{self.etcd_port}" if self.etcd_port else ""

    @property
    def running(self) -> bool:
        """Whether the node has been started and has not exited."""
        return self.process is not None and self.process.poll() is None

    def configure(self, **sections: Mapping[str, Any]) -> None:
        """Give the node its own copy of the configuration file, with these changes, from its next start."""
        settings = merge_settings(yaml.safe_load(self.config.read_text()) if self.config else {}, sections)
        self.config = self.log_path.with_suffix(".yaml")
        self.config.write_text(yaml.safe_dump(settings, sort_keys=False))

    def listen_behind_proxy(self, port: int) -> None:
        """Listen on `port` from the next start, and keep advertising the current port."""
        self.configure(server={"raft_port": port})
        self.raft_port = port

    def variables(self) -> dict[str, str]:
        """Return the environment variables that configure this node."""
        etcd = {"KV_ETCD_PORT": str(self.etcd_port)} if self.etcd_port else {}
        return {"RAFT_NODE_ID": self.node_id, **etcd, **self.environment}

    def start(self, *, wrap: Sequence[str] = (), environment: Mapping[str, str] | None = None) -> None:
        """Start the process without waiting for it. The arguments add to the attributes, for this start only."""
        import fcntl  # a client-only installation on Windows can import `fastkv.testing`

        command = [*self.wrap, *wrap, sys.executable, "-P", "-m", "fastkv", "serve"]
        command += ["--config", str(self.config)] if self.config else ["--data-dir", str(self.data_path.parent)]
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(self.not_inherited)}
        reading, writing = os.pipe()
        with self.log_path.open("ab") as log, open(reading, "rb") as lifeline:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=[reading],
                env={**inherited, **self.variables(), **(environment or {})}, start_new_session=self.has_own_session,
            )  # fmt: skip
            # The kernel kills the node when the pipe's other end closes, even if this process gets SIGKILL.
            fcntl.fcntl(lifeline, fcntl.F_SETOWN, self.process.pid)
            fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
        weakref.finalize(self.process, os.close, writing).atexit = False
        self.exit_expected = False

    def signal(self, number: int) -> None:
        """Send a signal, unless the node is not running."""
        if self.process is not None:
            self.process.send_signal(number)

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit, unless the node is not running."""
        self.exit_expected = True
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def stop(self) -> int:
        """Send SIGTERM and return the exit status. Raises WaitTimeoutError."""
        self.exit_expected = True
        self.signal(signal.SIGTERM)
        return self.exit_status()

    def exit_status(self) -> int:
        """Wait for the process to exit, and return its status. Raises WaitTimeoutError."""
        assert self.process is not None
        eventually(lambda: not self.running, what=f"{self.node_id} to exit; see {self.log_path}")
        return self.process.returncode

    def log_text(self) -> str:
        """Return the output of all the node's runs."""
        return self.log_path.read_text(errors="replace")

    def listens(self, port: int = 0) -> bool:
        """Return whether a port, by default the HTTP port, accepts connections."""
        with socket.socket() as probe:
            return probe.connect_ex((self.host, port or self.http_port)) == 0

    def request(
        self, method: str, path: str, body: bytes | dict[str, Any] | None = None,
        headers: Mapping[str, str] | None = None, *, timeout_s: float = 30.0,
    ) -> tuple[int, Any]:  # fmt: skip
        """Send a request, and return the status and the body. Dictionaries travel as JSON. Raises NO_RESPONSE."""
        if isinstance(body, dict):
            body, headers = json.dumps(body).encode(), {"Content-Type": "application/json", **(headers or {})}
        connect = partial(http.client.HTTPSConnection, context=self.tls) if self.tls else http.client.HTTPConnection
        connection = connect(self.host, self.http_port, timeout=timeout_s)
        try:
            connection.request(method, path, body, {**self.headers, **(headers or {})})
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        is_json = response.headers.get_content_type() == "application/json"
        return response.status, json.loads(content) if is_json else content

    def status(self, timeout_s: float = 10.0) -> dict[str, Any]:
        """Return the body of GET /cluster/status, or {} if the request fails."""
        return self._report("/cluster/status", "nodes", timeout_s)

    def health(self) -> dict[str, Any]:
        """Return the body of GET /health, whether the node is healthy or not, or {} if the request fails."""
        return self._report("/health", "status", 30.0)

    def overview(self) -> dict[str, Any]:
        """Return the body of GET /cluster/overview, or {} if the request fails."""
        return self._report("/cluster/overview", "shards", 30.0)

    def _report(self, path: str, field: str, timeout_s: float) -> dict[str, Any]:
        try:
            body = self.request("GET", path, timeout_s=timeout_s)[1]
        except NO_RESPONSE:
            return {}
        return body if isinstance(body, dict) and field in body else {}
