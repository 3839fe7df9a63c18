"""Models of the Sentinel clients that tests cannot install. Each sends its library's commands, and applies its rules.

A docstring names the version and the source that the model follows. One timeout stands for all those of the library.
"""

import contextlib
import random
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import redis

Address = tuple[str, int]
TIMEOUT_S = 3


def fields_of(reply: list[str]) -> dict[str, str]:
    return dict(zip(reply[::2], reply[1::2], strict=True))


def address_of(host: str, port: str) -> Address:
    return host, int(port)


def addresses_of(instances: list[list[str]], *excluded_flags: str) -> list[Address]:
    usable = (each for each in map(fields_of, instances) if set(each["flags"].split(",")).isdisjoint(excluded_flags))
    return [address_of(each["ip"], each["port"]) for each in usable]


def first_result(sentinels: Iterable[Address], query: Callable[[Address], Any]) -> Any:
    for sentinel in sentinels:
        with contextlib.suppress(redis.RedisError):
            return query(sentinel)
    raise redis.ConnectionError("no sentinel answered")


class Model:
    """A client that writes to `master`. A subclass finds that in `start`, and follows it in `poll` or `on_failure`."""

    def __init__(self, name: str, sentinels: list[Address]) -> None:
        self.name, self.sentinels = name, list(sentinels)
        self.master: Address = ("", 0)
        self.masters: list[Address] = []
        """The nodes that have acknowledged writes, in order, without immediate repetitions."""
        self.acknowledged = 0
        self.connections: dict[Address, redis.Connection] = {}
        self.subscriptions: dict[Address, redis.Connection] = {}
        self.due_at = 0.0

    def start(self) -> None:
        raise NotImplementedError

    def poll(self) -> None:
        """Do the library's background work."""

    def on_failure(self) -> None:
        """React to a lost connection to the master."""

    def step(self) -> None:
        """Try one write. Errors are expected during a failover, so tests check the progress instead."""
        with contextlib.suppress(redis.RedisError):
            self.poll()
        with contextlib.suppress(redis.RedisError):
            try:
                self.call(self.master, "INCR", type(self).__name__)
            except (redis.ConnectionError, redis.TimeoutError):
                self.on_failure()
                return
            if self.masters[-1:] != [self.master]:
                self.masters.append(self.master)
            self.acknowledged += 1

    def call(self, address: Address, *command: str, pool: dict[Address, redis.Connection] | None = None) -> Any:
        pool = self.connections if pool is None else pool
        if address not in pool:
            pool[address] = redis.Connection(*address, socket_timeout=TIMEOUT_S, decode_responses=True, protocol=2)
        try:
            pool[address].send_command(*command)
            return pool[address].read_response()
        except (redis.ConnectionError, redis.TimeoutError):
            del pool[address]
            raise

    def ask(self, sentinel: Address, subcommand: str) -> Any:
        return self.call(sentinel, "SENTINEL", subcommand, self.name)

    def ask_master(self, sentinel: Address) -> Address:
        return address_of(*self.ask(sentinel, "GET-MASTER-ADDR-BY-NAME"))

    def subscribe(self, sentinel: Address, command: str) -> None:
        self.call(sentinel, *command.split(), pool=self.subscriptions)

    def events(self) -> Iterator[tuple[str, str]]:
        """Yield the channel and the text of the events that have arrived. Drop the subscriptions that are closed."""
        for sentinel, connection in list(self.subscriptions.items()):
            try:
                while connection.can_read():
                    kind, *_, channel, text = connection.read_response()
                    if kind.endswith("message"):
                        yield channel, text
            except redis.ConnectionError:
                del self.subscriptions[sentinel]

    def switches(self) -> list[Address]:
        texts = [text.split() for channel, text in self.events() if channel == "+switch-master"]
        return [address_of(host, port) for name, _, _, host, port in texts if name == self.name]

    def is_due(self, interval_s: float) -> bool:
        if is_due := time.monotonic() >= self.due_at:
            self.due_at = time.monotonic() + interval_s
        return is_due

    def close(self) -> None:
        for pool in (self.connections, self.subscriptions):
            while pool:
                pool.popitem()[1].disconnect()


class Redisson(Model):
    """Redisson 4.7, SentinelConnectionManager: polls a random sentinel, and trusts it. It reads from replicas."""

    def start(self) -> None:
        self._update(self.sentinels[0])
        assert len([self.call(each, "PING") for each in self.sentinels]) >= 2, "checkSentinelsList"
        assert len([self.call(each, "GET", "Redisson") for each in self.replicas]) == 2

    def poll(self) -> None:
        if self.is_due(0.2):        # five times as often as the library, to notice any disagreement
            first_result(random.sample(self.sentinels, len(self.sentinels)), self._update)

    def _update(self, sentinel: Address) -> None:
        if listed := self.ask(sentinel, "SENTINELS"):
            self.sentinels = [sentinel, *addresses_of(listed, "s_down", "disconnected")]
        self.master = self.ask_master(sentinel)
        following = list(filter(self._follows, self.ask(sentinel, "SLAVES")))
        self.replicas = addresses_of(following, "s_down", "disconnected")

    def _follows(self, replica: list[str]) -> bool:
        fields = fields_of(replica)
        its_master = address_of(fields["master-host"], fields["master-port"])
        return fields["master-link-status"] != "err" and its_master == self.master


class Jedis(Model):
    """Jedis 8, RedisSentinelClient: follows the events of all sentinels, and queries one only before it subscribes."""

    def start(self) -> None:
        for sentinel in self.sentinels:
            self._listen(sentinel)

    def poll(self) -> None:
        for address in self.switches():
            self.master = address
        if (lost := set(self.sentinels) - set(self.subscriptions)) and self.is_due(5):
            first_result(lost, self._listen)

    def _listen(self, sentinel: Address) -> None:
        self.master = self.ask_master(sentinel)
        self.subscribe(sentinel, "SUBSCRIBE +switch-master")


class Lettuce(Model):
    """Lettuce 7.7, RedisClient.connect: on each reconnect, queries only the first sentinel that accepts its handshake.

    The library does not reconnect after a timeout, so only `LettuceMasterReplica` leaves a frozen master.
    """

    def start(self) -> None:
        self.master = self.ask_master(self.connect_to_sentinel())

    on_failure = start

    def connect_to_sentinel(self) -> Address:
        while self.connections:
            self.connections.popitem()[1].disconnect()
        return first_result(self.sentinels, lambda sentinel: self.call(sentinel, "PING") and sentinel)


class LettuceMasterReplica(Lettuce):
    """Lettuce 7.7, SentinelTopologyRefresh: queries once, five seconds after an event, and ignores events meanwhile."""

    def start(self) -> None:
        self._refresh()
        for sentinel in self.sentinels:
            self.subscribe(sentinel, "PSUBSCRIBE *")

    on_failure = Model.on_failure

    def poll(self) -> None:
        for channel, text in self.events():
            if channel == "+switch-master" or (channel in ("+slave", "+sdown", "-sdown") and f"@ {self.name} " in text):
                self.due_at = self.due_at or time.monotonic() + 5
        if 0 < self.due_at <= time.monotonic():
            self.due_at = 0
            self._refresh()

    def _refresh(self) -> None:
        sentinel = self.connect_to_sentinel()
        self.replicas = addresses_of(self.ask(sentinel, "REPLICAS"), "s_down", "o_down", "disconnected")
        (self.master,) = addresses_of([self.ask(sentinel, "MASTER")])


class GoRedis(Model):
    """go-redis 9.22, sentinelFailover: keeps one sentinel, follows its events, and queries it for each connection.

    The library leaves a frozen sentinel only if the query fails before `DialTimeout`, as in docs/redis-failover.md.
    """

    def start(self) -> None:
        first_result([*self.subscriptions, *self.sentinels], self._use)

    on_failure = start

    def poll(self) -> None:
        for address in self.switches():
            self.master = address

    def _use(self, sentinel: Address) -> None:
        self.master = self.ask_master(sentinel)
        if sentinel not in self.subscriptions:
            self.close()
            self.sentinels = list(dict.fromkeys([sentinel, *addresses_of(self.ask(sentinel, "SENTINELS"))]))
            self.subscribe(sentinel, "SUBSCRIBE +switch-master +replica-reconf-done")


class Rueidis(Model):
    """rueidis 1.0.76, sentinelClient: follows the events of one sentinel, and queries only when it has lost that.

    The library pings that sentinel only if `Sentinel.Dialer.KeepAlive` is set, as in docs/redis-failover.md.
    """

    def start(self) -> None:
        first_result(self.sentinels, self._use)

    def poll(self) -> None:
        with self._closing_on_error():
            for address in self.switches():
                self._switch(address)
            if not self.subscriptions:
                self.start()
            elif self.is_due(1):
                self.call(*self.subscriptions, "PING")

    @contextlib.contextmanager
    def _closing_on_error(self) -> Iterator[None]:
        try:
            yield
        except redis.RedisError:
            self.close()
            raise

    def _use(self, sentinel: Address) -> None:
        with self._closing_on_error():
            self.subscribe(sentinel, "SUBSCRIBE +sentinel +slave -sdown +sdown +switch-master +reboot")
            self.sentinels = list(dict.fromkeys([*self.sentinels, *addresses_of(self.ask(sentinel, "SENTINELS"))]))
            self._switch(self.ask_master(sentinel))

    def _switch(self, address: Address) -> None:
        if self.call(address, "ROLE")[0] != "master":
            raise redis.ResponseError("not the master")
        self.master = address


class StackExchangeRedis(Model):
    """StackExchange.Redis 2.8 and 3.1, ConnectionMultiplexer: connects to the master and the replicas.

    It writes to the first of them that was a master in its handshake, and chooses again when a connection fails.
    """

    def start(self) -> None:
        for sentinel in self.sentinels:
            assert self.handshake(sentinel)["redis_mode"] == "sentinel"
            self.subscribe(sentinel, "SUBSCRIBE +switch-master +sentinel")
        named = first_result(self.sentinels, self.ask_master)
        self.nodes = [named, *addresses_of(self.ask(self.sentinels[0], "REPLICAS"))]
        self.roles = {node: self.handshake(node)["role"] for node in self.nodes}
        assert self.call(named, "ROLE")[0] == "master"
        self.on_failure()

    def handshake(self, address: Address) -> dict[str, str]:
        for command in ("CONFIG GET replica-read-only", "CONFIG GET databases", "SENTINEL MASTERS"):
            with contextlib.suppress(redis.ResponseError):
                self.call(address, *command.split())
        lines = (self.call(address, "INFO", "replication") + self.call(address, "INFO", "server")).splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def poll(self) -> None:
        if self.roles[self.master] != "master":
            self.on_failure()

    def on_failure(self) -> None:
        self.master = first_result(self.nodes, self._require_master)

    def _require_master(self, node: Address) -> Address:
        if node not in self.connections:
            self.roles[node] = self.handshake(node)["role"]
        self.call(node, "ECHO", "tracer")
        if self.roles[node] != "master":
            raise redis.ResponseError("not a master")
        return node


MODELS: dict[str, tuple[type[Model], ...]] = {
    "go-redis": (GoRedis,),
    "rueidis": (Rueidis,),
    "Jedis": (Jedis,),
    "Lettuce": (Lettuce, LettuceMasterReplica),
    "Redisson": (Redisson,),
    "StackExchange.Redis": (StackExchangeRedis,),
}
