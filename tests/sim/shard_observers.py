"""Clients that keep a connection to an ordinary port, and check what they hear about the keys of all shards."""

from collections import defaultdict
from itertools import count

from tests.sim.connection import Connection
from tests.sim.oracle import Violation

TAGS = "{b}", "{d}", "{x}"
"""Their slots are 3300, 11298 and 16287."""


class Observer:
    """It has at most one connection, and starts from scratch on a new one."""

    connection = None

    @property
    def is_connected(self):
        return self.connection is not None and not self.connection.is_closing()

    def connect(self, process, commands):
        def on_message(message):
            if connection is self.connection and self.is_connected:
                self.on_message(message)

        connection = self.connection = Connection(process, on_message)
        connection.send(commands)


class Subscriber(Observer):
    """Each key is set once. Its notification must arrive once, and after those of its slot's earlier writes."""

    def __init__(self, send, rng):
        self._send, self._rng, self._numbers = send, rng, count()
        self._is_subscribed, self._received, self.count = False, set(), 0
        self._awaited = defaultdict(set)
        """By tag, the keys that were set during the subscription, and have no notification yet."""
        self._earlier = {}

    def step(self, process):
        if not self.is_connected:
            self._is_subscribed, self._received, self._awaited = False, set(), defaultdict(set)
            self.connect(process, ["SUBSCRIBE __keyevent@0__:set"])
        elif self._is_subscribed:
            tag = self._rng.choice(TAGS)
            key, awaited, received = f"{tag}{next(self._numbers)}", self._awaited[tag], self._received
            self._earlier[key] = set(awaited)
            self._send(process, f"SET {key} 1", lambda reply: reply != "OK" or key in received or awaited.add(key))

    def on_message(self, message):
        if isinstance(message, Exception):
            self.connection.close()
        elif message[0] == "subscribe":
            self._is_subscribed = True
        elif (key := message[2]) in self._received:
            raise Violation(f"repeated notification: {key}")
        elif key in self._earlier:
            awaited = self._awaited[key[:3]]
            if skipped := awaited & self._earlier[key]:
                raise Violation(f"lost notification: {key} arrives before {sorted(skipped)}")
            self._received.add(key)
            awaited.discard(key)
            self.count += 1

    def check_end(self):
        if self.is_connected and (missing := [key for keys in self._awaited.values() for key in keys]):
            raise Violation(f"lost notification: {sorted(missing)}")


class Cache(Observer):
    """Like most clients, it ignores an invalidation that precedes the reply."""

    def __init__(self, keys, rng):
        self._keys, self._rng = keys, rng
        self._values, self._pending, self.hits = {}, [], 0

    def step(self, process):
        if not self.is_connected:
            self._values, self._pending = {}, [None, None]
            self.connect(process, ["HELLO 3", "CLIENT TRACKING ON"])
        elif (key := self._rng.choice(self._keys)) in self._values:
            self.hits += 1
        elif not self._pending:
            self._pending.append(key)
            self.connection.send([f"GET {key}"])

    def on_message(self, message):
        if isinstance(message, list):
            for key in message[1] or list(self._values):
                self._values.pop(key, None)
        elif (key := self._pending.pop(0)) is not None and not isinstance(message, Exception):
            self._values[key] = message

    def check_end(self, read):
        for key, value in list(self._values.items()):
            if read(key) != value and key in self._values and self.is_connected:
                raise Violation(f"stale cache: {key} is still {value}")
