"""Models of the cluster clients that the tests cannot install, each derived from the source of one release.

A model sends its client's handshake and topology commands, and follows its rules for routing a write, for retries and
for refreshing the topology. It has one connection to each node and one thread, so background tasks run between writes.
With `tuned`, it has the settings of docs/redis-failover.md, and otherwise the defaults.
"""

import math
import random
import socket
import time
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import hiredis

HOST = "127.0.0.1"
FLUSH_CACHE = ["invalidate", None]
SET_INFO = ("CLIENT SETINFO LIB-NAME model", "CLIENT SETINFO LIB-VER 1")


class WriteFailed(Exception):
    """The client would report an error to the application."""


class Moved(Exception):
    def __init__(self, reply: str) -> None:
        self.port = int(reply.rpartition(":")[2])


class Listed(NamedTuple):
    """A line of CLUSTER NODES."""

    port: int
    flags: list[str]
    slots: list[str]


class Model:
    """The connections and the topology. Nodes are identified by their ports."""

    handshake: Sequence[str] = ("HELLO 3", *SET_INFO)
    timeout_s: float

    def __init__(self, seeds: Sequence[int], *, tuned: bool) -> None:
        self.seeds, self.nodes, self.tuned = list(seeds), list(seeds), tuned
        self.primary = 0
        self._sockets: dict[int, socket.socket] = {}
        self._last_run = {"periodic": time.monotonic()}
        self.refresh()
        assert self.primary, "no seed has named a primary"

    def refresh(self) -> None:
        raise NotImplementedError

    def write(self, command: str) -> Any:
        """Return the reply, or raise WriteFailed."""
        raise NotImplementedError

    def close(self) -> None:
        for connection in self._sockets.values():
            connection.close()

    def is_due(self, task: str, interval_s: float) -> bool:
        """Return True at most once in each interval."""
        if due := time.monotonic() - self._last_run.get(task, -math.inf) >= interval_s:
            self._last_run[task] = time.monotonic()
        return due

    def call(self, port: int, command: str) -> Any:
        """Return a reply. Raise OSError if the connection fails, and Moved or WriteFailed for an error reply."""
        if port not in self._sockets:
            self._sockets[port] = socket.create_connection((HOST, port), self.timeout_s)
            for step in self.handshake:
                self.call(port, step)
        connection, reader = self._sockets[port], hiredis.Reader(encoding="utf-8")
        try:
            connection.sendall(hiredis.pack_command(tuple(command.split())))
            while (reply := reader.gets()) is False or reply == FLUSH_CACHE:
                if reply is False:
                    if not (received := connection.recv(1 << 16)):
                        raise ConnectionResetError
                    reader.feed(received)
        except OSError:
            self._sockets.pop(port).close()
            raise
        if isinstance(reply, hiredis.ReplyError):
            assert not str(reply).startswith("ERR"), f"{command}: {reply}"
            raise Moved(str(reply)) if str(reply).startswith("MOVED") else WriteFailed(reply)
        return reply

    def ask(self, ports: Iterable[int], command: str) -> Any:
        """Return the reply of the first node that has one, or None."""
        for port in ports:
            try:
                return self.call(port, command)
            except (OSError, WriteFailed):
                continue
        return None

    def shuffled(self) -> list[int]:
        return random.sample(self.nodes, len(self.nodes))

    def load_slots(self, ports: Iterable[int]) -> None:
        """Replace the known nodes with those in CLUSTER SLOTS."""
        if reply := self.ask(ports, "CLUSTER SLOTS"):
            ((first, last, *nodes),) = reply
            assert (first, last) == (0, 16383)
            self.nodes = [node[1] for node in nodes]
            self.primary = self.nodes[0]

    def load_nodes(self, reply: str | None, *ignored_flags: str) -> None:
        """Replace the known nodes with those in a reply of CLUSTER NODES."""
        if reply:
            lines = [line.split(" ") for line in reply.splitlines()]
            listed = [Listed(int(each[1].split("@")[0].split(":")[1]), each[2].split(","), each[8:]) for each in lines]
            assert sum("myself" in node.flags for node in listed) == 1
            self.nodes = [node.port for node in listed if set(node.flags).isdisjoint(ignored_flags)]
            (self.primary,) = (node.port for node in listed if "master" in node.flags and node.slots == ["0-16383"])


class Jedis(Model):
    """8.0: refreshes after MOVED and after every second connection error. It makes five attempts within 10 s."""

    timeout_s = 2

    def refresh(self, *first: int) -> None:
        self.load_slots(dict.fromkeys([*first, *self.seeds, *self.shuffled()]))

    def write(self, command: str) -> Any:
        deadline, failures, port = time.monotonic() + 10, 0, self.primary
        for attempts_left in reversed(range(5)):
            try:
                return self.call(port, command)
            except Moved as moved:
                self.refresh(port)
                failures, port = 0, moved.port
            except OSError:
                if (failures := failures + 1) == 2:
                    if attempts_left:
                        time.sleep(random.uniform(0, max(0, deadline - time.monotonic()) / attempts_left**2))
                    self.refresh()
                    failures, port = 0, self.primary
            if time.monotonic() > deadline:
                break
        raise WriteFailed("no attempts left")


class Lettuce(Model):
    """7.7: refreshes after MOVED and from the fifth reconnect on, at most every 5 s. A timeout triggers nothing.

    A command waits for its node to reconnect. It goes elsewhere only if that node leaves the topology.
    """

    @property
    def timeout_s(self) -> float:
        return 5 if self.tuned else 60

    def refresh(self) -> None:
        views = [self.ask([port], "CLUSTER NODES") for port in self.nodes if self.ask([port], "INFO")]
        if views := [view for view in views if view]:
            self.load_nodes(min(views, key=lambda view: view.count("noaddr")), "noaddr")    # has the most known nodes

    def write(self, command: str) -> Any:
        if self.tuned and self.is_due("periodic", 5):
            self.refresh()
        deadline, port, redirects, reconnects = time.monotonic() + self.timeout_s, self.primary, 0, 0
        while redirects <= 5 and time.monotonic() < deadline:
            try:
                return self.call(port, command)
            except Moved as moved:
                port, redirects = moved.port, redirects + 1
            except OSError:
                time.sleep(max(0.1, 2**reconnects / 1000))      # its timer ticks every 100 ms
                if (reconnects := reconnects + 1) < 5:
                    continue
            if self.is_due("adaptive", 5):
                self.refresh()
                port = port if port in self.nodes else self.primary
        raise WriteFailed("the command timed out")


class Redisson(Model):
    """4.7: asks the primary, and then the replicas, every 5 s. It closes all connections if the primary changes."""

    handshake = ("PING",)
    timeout_s = 3

    def refresh(self) -> None:
        if not self.primary:
            self.ask(self.seeds, "PUBSUB SHARDNUMSUB 0")
            self.ask(self.seeds, "PUBSUB NUMPAT")
        ports = sorted(self.shuffled(), key=lambda port: port != self.primary)
        self.load_nodes(self.ask(ports, "CLUSTER NODES"), "fail", "noaddr")

    def write(self, command: str) -> Any:
        redirected_to, attempts = 0, 0
        while attempts <= 4:
            if self.is_due("periodic", 5):
                self.refresh()
            try:
                return self.call(redirected_to or self.primary, command)
            except Moved as moved:
                if moved.port == redirected_to or moved.port not in self.nodes:
                    raise WriteFailed("redirection loop or unknown node") from None
                redirected_to = moved.port
            except OSError:
                attempts += 1
                time.sleep(random.uniform(1, 2))
        raise WriteFailed("no attempts left")


class StackExchangeRedis(Model):
    """3.1: asks only the seeds for the topology, and takes each node's role from its INFO.

    It polls the roles once it has lost the primary. Until then it regards the target of a MOVED as a replica, and
    refuses to write to it unless `replica-read-only` is off.
    """

    handshake = ("HELLO 3", "CLIENT SETNAME model", *SET_INFO, "CLIENT ID", "CONFIG GET databases", "INFO server")
    timeout_s = 20
    """It closes a connection that has been silent for four command timeouts."""

    def __init__(self, seeds: Sequence[int], *, tuned: bool) -> None:
        super().__init__(seeds, tuned=tuned)
        self._masters: set[int] = set()
        self._poll_roles(self.nodes)
        configs = {port: self.call(port, "CONFIG GET replica-read-only") for port in self.nodes}
        self._writable = {port for port, config in configs.items() if config.get("replica-read-only") == "no"}

    def refresh(self, lost: int = 0) -> None:
        self.load_nodes(self.ask((port for port in self.seeds if port != lost), "CLUSTER NODES"))

    def _poll_roles(self, ports: Iterable[int]) -> None:
        self._masters = {port for port in ports if "role:master" in (self.ask([port], "INFO replication") or "")}

    def write(self, command: str) -> Any:
        port = self.primary if self.primary in self._masters else next(iter(self._masters))
        try:
            return self.call(port, command)
        except Moved as moved:
            if self.is_due("adaptive", 5):
                self.refresh()
            if moved.port not in self._masters | self._writable:
                raise WriteFailed("a write cannot be sent to a replica") from None
            return self.call(moved.port, command)       # it follows only one redirection
        except OSError:
            for interval_s in (1, 2, 4, 8, 16):
                time.sleep(interval_s)
                self._poll_roles(set(self.nodes) - {port})
                if self._masters:
                    self.refresh(lost=port)
                    return self.write(command)          # from its backlog
            raise AssertionError("no node has become the primary") from None


class GoRedis(Model):
    """9.22: refreshes after MOVED and when its topology is 60 s old, but not after a connection error."""

    timeout_s = 5

    def refresh(self) -> None:
        if not self.primary:
            self.ask(self.seeds, "COMMAND")
        self.load_slots([*self.shuffled(), *self.seeds])

    def write(self, command: str) -> Any:
        redirected_to = 0
        for attempt in range(4):
            if self.is_due("periodic", 1 if self.tuned else 60):
                self.refresh()
            try:
                return self.call(redirected_to or self.primary, command)
            except Moved as moved:
                self.refresh()
                redirected_to = moved.port
            except OSError:
                time.sleep(0.01 * 2**attempt)
        raise WriteFailed("no attempts left")


class Rueidis(Model):
    """1.0.76: refreshes within a second of MOVED or a connection error, and never resends a write."""

    handshake = ("HELLO 3", "CLIENT TRACKING ON OPTIN", *SET_INFO)
    timeout_s = 10
    _refresh_at = math.inf

    def refresh(self) -> None:
        # It asks all nodes concurrently and takes the first reply, which is not that of a failed primary.
        self.load_slots(sorted({*self.nodes, *self.seeds}, key=lambda port: port == self.primary))
        self._refresh_at = math.inf

    def write(self, command: str) -> Any:
        if time.monotonic() >= self._refresh_at:
            self.refresh()
        port = self.primary
        while True:
            try:
                return self.call(port, command)
            except (Moved, OSError) as error:
                self._refresh_at = min(self._refresh_at, time.monotonic() + random.random())
                if not isinstance(error, Moved):
                    raise WriteFailed(error) from None
                port = error.port


MODELS: dict[str, type[Model]] = {
    "go-redis": GoRedis,
    "rueidis": Rueidis,
    "Jedis": Jedis,
    "Lettuce": Lettuce,
    "Redisson": Redisson,
    "StackExchange.Redis": StackExchangeRedis,
}
