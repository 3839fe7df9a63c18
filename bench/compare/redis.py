"""A single Redis server without replication, which syncs every write before replying (`appendfsync always`)."""

from __future__ import annotations

import shutil
import socket
import subprocess
from pathlib import Path

from bench.compare import redis_benchmark
from bench.compare.loads import Data, Load
from bench.compare.system import Measurement
from bench.processes import Servers
from fastkv.chaos.local.ports import free_ports

MAX_CLIENTS = 16_384


class Redis:
    """One server on 127.0.0.1, driven by redis-benchmark."""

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
        options = {
            "port": str(self._port),
            "bind": "127.0.0.1",
            "dir": str(directory),
            "appendonly": "yes",
            "appendfsync": "always",
            "save": "",
            "daemonize": "no",
            "maxclients": str(MAX_CLIENTS),
        }
        flags = [part for name, value in options.items() for part in (f"--{name}", value)]
        servers.start("redis", [self._program, *flags])
        servers.until(self._responds)

    @property
    def port(self) -> int:
        return self._port

    def _responds(self) -> bool:
        try:
            with socket.create_connection(("127.0.0.1", self._port), timeout=1) as client:
                client.sendall(b"PING\r\n")
                return client.recv(16).startswith(b"+PONG")
        except OSError:
            return False

    def fill(self, data: Data) -> None:
        redis_benchmark.fill(self._port, data)

    def supports(self, load: Load) -> bool:
        return not load.over_http

    def run(self, load: Load, data: Data, seconds: float) -> Measurement:
        return redis_benchmark.run(self._port, self._servers, load, data, seconds)
