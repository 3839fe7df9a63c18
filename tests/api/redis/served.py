"""The Redis port of a real node in this process, and the clients that a test has connected to it."""

import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from argon2 import PasswordHasher

from fastkv._core.codes import Status
from fastkv.api.redis.session import Session
from fastkv.chaos.local.polling import PATIENCE_S, until
from fastkv.chaos.local.ports import free_ports
from tests.api.redis.client import OK, Client
from tests.framework.in_process import InProcessNode, running_node

PASSWORD = "geheim:ü"
CHEAP_HASH = PasswordHasher(time_cost=1, memory_cost=8, parallelism=1).hash(PASSWORD)


class Served:
    """A running node. Change its objects only through `node.call`."""

    def __init__(self, node: InProcessNode) -> None:
        self.node, self.port = node, node.runtime.config.server.redis_port or node.raft_port
        self.service, self.server, self.machine = node.runtime.service, node.runtime.redis, node.runtime.machine
        self._clients: list[Client] = []

    def connect(self, *commands: str, port: int = 0) -> Client:
        """Open a connection, and execute commands that must succeed."""
        self._clients.append(client := Client(port or self.port))
        output = client.output(*commands) if commands else b""
        assert b"\n-" not in b"\n" + output, output
        return client

    def login(self, user: str = "alice", *commands: str) -> Client:
        return self.connect(f"auth {user} {PASSWORD}", *commands)

    def concurrently(self, pipelines: list[list[str]], after: str = "ping") -> list[list[Any]]:
        """Let each pipeline arrive on a connection of its own in the same iteration, and return their replies."""
        clients = {self.connect(after): commands for commands in pipelines}
        with self.node.paused():
            for client, commands in clients.items():
                client.send(*commands)
        return [client.answers(len(commands)) for client, commands in clients.items()]

    def change_users(self, **change: Any) -> None:
        """Set a user, a role or a token. A password must be hashed."""
        done: Future[tuple[int, object]] = Future()
        # The authenticator adds `secured`. Without it, the node submits a change of its own, which may refuse the next.
        request = {"do": "rules", "secured": bool(self.node.runtime.config.auth.enabled), **change}
        self.node.call(lambda: self.node.runtime.node.admin(request, lambda *reply: done.set_result(reply)))
        assert done.result(PATIENCE_S)[0] == Status.OK, done.result()

    def bob(self, **role: Any) -> Client:
        """Give the user `bob` only this role, which is named `web`, and connect as him."""
        self.change_users(set="role", name="web", **{"read": [], "write": [], "rights": [], **role})
        self.change_users(set="user", name="bob", roles=["web"], password=CHEAP_HASH)
        return self.login("bob")

    def session(self, client: Client) -> Session:
        """Return the node's side of a connection."""
        sessions = self.server.connections.values()
        return self.node.wait(until(lambda: [each for each in sessions if each.info.peer == client.address]))[0]

    @contextmanager
    def _iterations_through(self, wrapper: Callable[[Callable[[], None]], object]) -> Iterator[None]:
        scheduler, loop = self.node.runtime._scheduler, self.node.loop
        scheduler._call_soon = partial(loop.call_soon, wrapper)
        try:
            self.node.call(lambda: None)    # after any iteration that is scheduled already
            yield
        finally:
            self.node.call(lambda: setattr(scheduler, "_call_soon", loop.call_soon))
            self.node.call(lambda: None)

    @contextmanager
    def stalled(self) -> Iterator[None]:
        """Let the connections receive commands, but leave their batches open."""
        skipped: list[Callable[[], None]] = []
        with self._iterations_through(skipped.append):
            yield
        for iterate in skipped:
            self.node.call(iterate)

    def submit(self, client: Client, *commands: str) -> None:
        """Send commands that cannot finish yet, and wait until they have started."""
        connection = self.session(client).connection
        client.send(*commands)
        self.node.until(lambda: connection.is_busy)

    def failing_reads(self, status: Status = Status.NO_LEADER) -> AbstractContextManager[None]:
        """Fail every read that needs a read round, as without a majority."""

        def fail_first(iterate: Callable[[], None]) -> None:
            if (batch := self.node.runtime.node.ingress.take_reads()) is not None:
                batch.fail(status)
            iterate()

        return self._iterations_through(fail_first)

    def reset(self) -> Served:
        """Remove the connections, the data and the statistics of an earlier test."""
        self.close()
        self.node.until(lambda: not self.server.connections)
        admin = self.login() if self.service.auth_required else self.connect()
        commands = "client unpause", "flushall", "function flush", "acl log reset", "config resetstat", "quit"
        assert set(admin.replies(*commands)) == {OK}
        self.node.until(lambda: not self.server.connections)
        return self

    def close(self) -> None:
        """Close the clients."""
        while self._clients:
            self._clients.pop().close()


@contextmanager
def serving(directory: Path, version: int | None = None, **sections: Any) -> Iterator[Served]:
    """Run a node with these settings, and at most this protocol version. With `auth`, `alice` is its administrator."""
    sections["server"] = {"redis_port": free_ports(1)[0], **sections.get("server", {})}
    if version is not None:
        sections["cluster"] = {"protocol_version": version}
    with running_node(directory, **sections) as node, closing(Served(node)) as served:
        if "auth" in sections:
            served.change_users(set="user", name="alice", roles=["admin"], password=CHEAP_HASH)
        yield served
    shutil.rmtree(node.data_path)       # a node preallocates 25 MB
