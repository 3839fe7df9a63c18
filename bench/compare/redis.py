"""Redis or Valkey, alone or with two replicas. Each server syncs every write (`appendfsync always`)."""

import shutil
import socket
import subprocess
from pathlib import Path

from bench.compare import redis_benchmark, resp
from bench.compare.loads import Data, Load
from bench.compare.system import Measurement
from bench.processes import Servers
from fastkv.chaos.local.ports import free_ports

MAX_CLIENTS = 16_384
LOAD_TIMEOUT_S = 300.0
REPLICAS = ("replica-1", "replica-2")


class Redis:
    """One server on 127.0.0.1, driven by redis-benchmark, or by the generator of the `resp-*` loads."""

    name = "redis"

    def __init__(self, program: str = "redis-server") -> None:
        self._program = program

    def missing(self) -> str | None:
        tools = [tool for tool in (self._program, "redis-benchmark") if not shutil.which(tool)]
        return f"{' and '.join(tools)} (Debian: redis-server, redis-tools)" if tools else None

    def version(self) -> str:
        output = subprocess.run([self._program, "--version"], capture_output=True, text=True, check=True).stdout
        return output.partition("v=")[2].split()[0]

    def start(self, directory: Path, servers: Servers) -> None:
        (self._port,) = free_ports(1)
        self._servers = servers
        self._start_server("redis", directory, self._port)

    def _start_server(self, name: str, directory: Path, port: int, *arguments: str) -> None:
        directory.mkdir(exist_ok=True)
        options = {
            "port": str(port),
            "bind": "127.0.0.1",
            "dir": str(directory),
            "appendonly": "yes",
            "appendfsync": "always",
            "save": "",
            "daemonize": "no",
            "maxclients": str(MAX_CLIENTS),
        }
        flags = [part for name, value in options.items() for part in (f"--{name}", value)]
        self._servers.start(name, [self._program, *flags, *arguments])
        self._servers.until(lambda: responds(port), within_s=LOAD_TIMEOUT_S)

    @property
    def port(self) -> int:
        return self._port

    def fill(self, data: Data) -> None:
        redis_benchmark.fill(self._port, data)

    def supports(self, load: Load) -> bool:
        return not load.over_http

    def run(self, load: Load, data: Data, seconds: float) -> Measurement:
        if load.over_resp:
            return resp.fill_and_run(self._port, self._servers, load, data, seconds)
        return redis_benchmark.run(self._port, self._servers, load, data, seconds)


class ReplicatedRedis(Redis):
    """A primary and two replicas. `WAIT 1 0` is sent together with each write or pipeline."""

    name = "redis-replicated"

    def start(self, directory: Path, servers: Servers) -> None:
        self._port, *ports = free_ports(1 + len(REPLICAS))
        self._directory = directory
        self._servers = servers
        self.start_primary()
        for name, port in zip(REPLICAS, ports, strict=True):
            self._start_server(name, directory / name, port, "--replicaof", "127.0.0.1", str(self._port))
        servers.until(self.is_replicating)

    def start_primary(self) -> None:
        """Start the primary, and wait until it has loaded its data."""
        self._start_server("primary", self._directory / "primary", self._port, "--repl-diskless-sync-delay", "0")

    def is_replicating(self) -> bool:
        """Return whether both replicas acknowledge a new write. One that is online may not receive writes yet."""
        expected = b"+OK\r\n:%d\r\n" % len(REPLICAS)
        return _ask(self._port, b"SET replicated 1\r\nWAIT %d 100\r\n" % len(REPLICAS), len(expected)) == expected

    def supports(self, load: Load) -> bool:
        return load.over_resp

    def run(self, load: Load, data: Data, seconds: float) -> Measurement:
        return resp.fill_and_run(self._port, self._servers, load, data, seconds, waits=True)


def responds(port: int) -> bool:
    return _ask(port, b"PING\r\n", 5) == b"+PONG"


def _ask(port: int, commands: bytes, reply_bytes: int) -> bytes:
    """Return the start of the replies, or nothing if the server does not answer."""
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=1) as client, client.makefile("rb") as replies:
            client.sendall(commands)
            return replies.read(reply_bytes)
    except OSError:
        return b""
