"""The feature benchmarks for Redis: TTLs, and pub/sub in place of watches."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from functools import cached_property

from bench.compare.redis import Redis
from bench.compare.system import BenchmarkError

TIMEOUT_S = 30.0


class RedisStore(Redis):
    """Publishes each change explicitly, as Redis applications do. Keyspace notifications would slow every write."""

    features = frozenset({"watchers", "many-watchers", "ttls"})

    @cached_property
    def _connection(self) -> socket.socket:
        return self._connect()

    def _connect(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self._port), timeout=TIMEOUT_S)

    def close(self) -> None:
        if "_connection" in self.__dict__:
            self._connection.close()

    def watch(self, prefix: str, number: int) -> socket.socket:
        watcher = self._connect()
        _request(watcher, ["SUBSCRIBE", prefix], b"*3\r\n$9\r\nsubscribe\r\n")
        return watcher

    def change(self, prefix: str, number: int) -> None:
        key = f"{prefix}{number % 100}"
        _request(self._connection, ["SET", key, str(number)], b"+OK")
        _request(self._connection, ["PUBLISH", prefix, key], b":")

    def store(self, numbers: range, value: str, ttl_s: int | None) -> None:
        expiry = [] if ttl_s is None else ["EX", str(ttl_s)]
        self._connection.sendall(b"".join(_command("SET", f"more-{number:011}", value, *expiry) for number in numbers))
        responses = b""
        while len(responses) < len(b"+OK\r\n") * len(numbers):
            responses += _received(self._connection)
        if responses != b"+OK\r\n" * len(numbers):
            raise BenchmarkError(f"redis refused a write: {responses[:100]!r}")

    def grant(self, count: int, ttl_s: int) -> Sequence[int]:
        raise NotImplementedError("Redis has no leases")

    def keep_alive(self, leases: Sequence[int]) -> None:
        raise NotImplementedError("Redis has no leases")


def _command(*words: str) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word.encode()) for word in words)


def _request(connection: socket.socket, words: Sequence[str], expected: bytes) -> None:
    """Send a command. Raises BenchmarkError unless the reply starts with `expected`."""
    connection.sendall(_command(*words))
    response = _received(connection)
    if not response.startswith(expected):
        raise BenchmarkError(f"redis replied to {' '.join(words)} with {response[:100]!r}")


def _received(connection: socket.socket) -> bytes:
    received = connection.recv(1 << 16)
    if not received:
        raise BenchmarkError("redis closed the connection")
    return received
