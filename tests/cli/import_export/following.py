"""Runs `fastkv import --follow` against a real Redis, and compares the two stores."""

import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from click.testing import CliRunner, Result

from fastkv.chaos.local.ports import free_ports
from fastkv.cli import cli
from fastkv.import_export.follow.target import STATE_KEY
from tests.api.redis.real_redis import RealRedis
from tests.e2e.redis_collections import contents, raw_redis
from tests.framework.cluster import Node, eventually

PATIENCE_S = 120
DATABASES = range(4)


@dataclass
class Source:
    """A Redis. `call` uses its Unix socket, if it has one."""

    port: int
    socket_url: str
    call: Any

    @property
    def url(self) -> str:
        return f"redis://127.0.0.1:{self.port}"

    def info(self, name: str) -> str:
        lines = self.call("INFO").decode().splitlines()
        return next(line for line in lines if line.startswith(f"{name}:")).partition(":")[2]


@contextmanager
def running_redis(*options: str, password: str | None = None, program: str = "redis-server") -> Iterator[Source]:
    """Start a Redis on a free port."""
    (port,) = free_ports(1)
    defaults = ["--port", str(port), "--bind", "127.0.0.1", "--repl-diskless-sync-delay", "0"]
    defaults += ["--requirepass", password] if password else []
    with tempfile.TemporaryDirectory() as directory:        # a socket's path must be short
        socket_url = f"unix://{directory}/redis.sock"
        with (
            closing(RealRedis(Path(directory), 16, [*defaults, *options], program)),
            raw_redis(socket_url, password=password) as call,
        ):
            yield Source(port, socket_url, call)


@contextmanager
def running_replica(primary: Source, *options: str, **more: Any) -> Iterator[Source]:
    """Start a replica, and wait until it is in sync."""
    with running_redis("--replicaof", "127.0.0.1", str(primary.port), *options, **more) as replica:
        eventually(lambda: replica.info("master_link_status") == "up", within_s=PATIENCE_S, what="the replica")
        yield replica


@contextmanager
def running_sentinel(primary: Source, password: str | None = None, program: str = "redis-server") -> Iterator[Source]:
    """Start a Sentinel that monitors a primary as `main`, and wait until it has subscribed there."""

    def subscribers() -> Any:
        return primary.call("PUBSUB", "NUMSUB", "__sentinel__:hello")[1]

    (port,), before = free_ports(1), subscribers()
    with tempfile.TemporaryDirectory() as directory:
        config, url = Path(directory, "sentinel.conf"), f"redis://127.0.0.1:{port}"
        lines = ["bind 127.0.0.1", f"port {port}", f"sentinel monitor main 127.0.0.1 {primary.port} 2"]
        config.write_text("\n".join([*lines, f'requirepass "{password or ""}"']))
        with subprocess.Popen([program, config, "--sentinel"], stdout=subprocess.DEVNULL, cwd=directory) as process:
            try:
                eventually(lambda: subscribers() > before, within_s=PATIENCE_S, what="the Sentinel")
                with raw_redis(url, password=password) as call:
                    yield Source(port, url, call)
            finally:
                process.kill()


def is_paused(server: Source) -> bool:
    """Return whether a command that counts as a write waits. Unlike SET, PFCOUNT is valid on a replica too."""
    with socket.create_connection(("127.0.0.1", server.port), PATIENCE_S) as writer:
        writer.sendall(b"CLIENT ID\r\nPFCOUNT none\r\n")
        client_id = int(writer.recv(100).split()[0][1:])
        return b" flags=b " in server.call("CLIENT", "LIST", "ID", client_id)


def run(node: Node, *arguments: str, **environment: str) -> Result:
    """Run an import in this process."""
    words = ["import", *arguments, "--endpoints", node.endpoint, "--timeout", "60"]
    return CliRunner().invoke(cli, words, env=environment, catch_exceptions=False)


class Import:
    """A process of `fastkv import`. As a context manager, it is killed on exit."""

    def __init__(self, endpoints: str, *arguments: str, **environment: str) -> None:
        self._output = tempfile.TemporaryFile("a+")     # noqa: SIM115 - closed on exit
        command = [sys.executable, "-m", "fastkv", "import", *arguments, "--endpoints", endpoints, "--timeout", "30"]
        self.process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=self._output, stderr=self._output, env=os.environ | environment
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()
        self._output.close()

    @property
    def output(self) -> str:
        return os.pread(self._output.fileno(), 1 << 20, 0).decode()

    def wait(self) -> tuple[int, str]:
        """Return the exit status and the output."""
        return self.process.wait(PATIENCE_S), self.output

    def wait_until(self, condition: Any, what: str) -> None:
        def holds() -> bool:
            assert self.process.poll() is None, self.output
            return bool(condition())

        eventually(holds, within_s=PATIENCE_S, what=what)

    def wait_for_output(self, text: str) -> None:
        self.wait_until(lambda: text in self.output, f"the output {text!r}")

    def catch_up(self, source: Source, node: Node, db: int = 0) -> None:
        """Wait until fastkv has everything that Redis has now."""
        source.call("PUBLISH", "tests", "moves the offset")
        self.wait_until(lambda: source.info("connected_slaves") != "0", "the link")
        goal = source.info("master_replid"), int(source.info("master_repl_offset"))
        with raw_redis(node, db=db) as call:

            def has_applied() -> bool:
                state = json.loads(call("HGET", STATE_KEY, "state") or "{}")
                is_loaded = state.get("phase", "incomplete") != "incomplete"
                return is_loaded and state["replication_id"] == goal[0] and state["offset"] >= goal[1]

            self.wait_until(has_applied, f"the position {goal}")


def finish(endpoints: str, *arguments: str, **environment: str) -> tuple[int, str]:
    """Run an import to its end, and return its exit status and output."""
    with Import(endpoints, *arguments, **environment) as running:
        return running.wait()


def everything(where: Node | str, **options: Any) -> dict[tuple[int, bytes], Any]:
    """Return the keys of the first databases with their exact deadlines, without the importer's state."""
    found = {}
    for db in DATABASES:
        with raw_redis(where, db=db, **options) as call:
            for key, value in contents(call).items():
                if key != STATE_KEY:
                    found[db, key] = value, call("PEXPIRETIME", key)
    return found
