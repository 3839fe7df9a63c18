"""The loads of `bench.cluster.redis_commands`: each command, the data that it needs, and how it is measured."""

import hashlib
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

import redis

from bench.compare import redis_benchmark
from bench.compare.system import BenchmarkError

CONNECTIONS = 50
PIPELINE = 16
RANDOM = "__rand_int__"
"""redis-benchmark replaces each occurrence with twelve random digits."""
HOT = "hot-00000000"
UNBOUNDED_KEYS = 2_000_000_000
VALUE = RANDOM.ljust(128, "v")
"""It varies, so that no write leaves a key unchanged."""
NEW_MEMBER = RANDOM * 2
HOUR_S = 3600
"""Nothing expires during a run, where it would disturb a later load."""
SMALL_COLLECTION = 5
FILL_ELEMENTS = 200
FILL_COMMANDS = 500
WARM_UP_ROUND_TRIPS = 5
LIMITER = """
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end
return count <= tonumber(ARGV[2]) and 1 or 0
"""
LIMITER_SHA = hashlib.sha1(LIMITER.encode(), usedforsecurity=False).hexdigest()


@dataclass(frozen=True, slots=True)
class Command:
    """A command line, in which `{key}` is the key and `{member}` is an existing field or member."""

    label: str
    line: str
    prefix: str
    """The first four bytes of its keys. Commands with the same prefix share their data."""
    reference: str = "set"
    """The command that it is compared with."""
    fill: str = ""
    """The command that creates its data, if it needs any."""
    length: str = ""
    """For a pop, the command that counts the elements."""
    new_keys: bool = False


COMMANDS: Mapping[str, Command] = {
    "set": Command("SET", f"SET {{key}} {VALUE}", "key:", fill="SET"),
    "get": Command("GET", "GET {key}", "key:", "get", fill="SET"),
    "set-nx": Command("SET NX PX", f"SET {{key}} {VALUE} NX PX {HOUR_S * 1000}", "lck:", new_keys=True),
    "expire": Command("EXPIRE", f"EXPIRE {{key}} {HOUR_S}", "ttl:", fill="SETEX"),
    "hset": Command("HSET", f"HSET {{key}} {NEW_MEMBER} {VALUE}", "hst:"),
    "lpush": Command("LPUSH", f"LPUSH {{key}} {VALUE}", "psh:"),
    "rpop": Command("RPOP", "RPOP {key}", "pop:", fill="LPUSH", length="LLEN"),
    "brpop": Command("BRPOP", "BRPOP {key} 1", "pop:", fill="LPUSH", length="LLEN"),
    "sadd": Command("SADD", f"SADD {{key}} {NEW_MEMBER}", "sad:"),
    "zadd": Command("ZADD", f"ZADD {{key}} {RANDOM} {NEW_MEMBER}", "zad:"),
    "zpopmin": Command("ZPOPMIN", "ZPOPMIN {key}", "zpo:", fill="ZADD", length="ZCARD"),
    "xadd": Command("XADD", f"XADD {{key}} * field {VALUE}", "xad:"),
    "ttl": Command("TTL", "TTL {key}", "ttl:", "get", fill="SETEX"),
    "exists": Command("EXISTS", "EXISTS {key}", "key:", "get", fill="SET"),
    "hget": Command("HGET", "HGET {key} {member}", "hgt:", "get", fill="HSET"),
    "zscore": Command("ZSCORE", "ZSCORE {key} {member}", "zsc:", "get", fill="ZADD"),
    "mget": Command("MGET of 10", "MGET" + " {key}" * 10, "key:", "get", fill="SET"),
    "limiter": Command("Rate limiter", f"EVALSHA {LIMITER_SHA} 1 {{key}} {HOUR_S} 100", "lim:"),
}


@dataclass(frozen=True, slots=True)
class Load:
    """A command on the hot key or on many keys, with `depth` commands in flight on each connection."""

    command: Command
    hot: bool
    depth: int

    @property
    def arguments(self) -> list[str]:
        """The command as redis-benchmark takes it."""
        key = self.command.prefix + (HOT if self.hot else RANDOM)
        return self.command.line.format(key=key, member="mem:" + (RANDOM if self.hot else "0" * 12)).split()


class Target:
    """A server under test. As a context manager, it closes its connection on exit."""

    def __init__(self, port: int, keys: int, pid: int) -> None:
        self.client: Any = redis.Redis("127.0.0.1", port, protocol=2, socket_timeout=60)
        self.port = port
        self.cpu_s = (0.0, 0.0)
        """The CPU time of the last load: of the main thread, and of all threads."""
        self._keys, self._pid = keys, pid
        self._filled: set[tuple[str, bool]] = set()
        self._rates: dict[Load, float] = {}
        self._next_member = 0

    def __enter__(self) -> Target:
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()

    def measure(self, load: Load, seconds: float) -> float:
        """Run a load for about `seconds`, and return its rate. Raises BenchmarkError if it did not do its work."""
        least = WARM_UP_ROUND_TRIPS * CONNECTIONS * load.depth
        if load not in self._rates:
            self._prepare(load)
            # redis-benchmark takes a count, not a duration, so each run is sized by the rate of the previous one.
            self._rates[load] = self.run(load, least)
        count = max(least, int(self._rates[load] * seconds) // load.depth * load.depth)
        self._rates[load] = self.run(load, count)
        return self._rates[load]

    @contextmanager
    def timed(self) -> Iterator[None]:
        """Set `cpu_s` for a block."""

        def read() -> dict[int, int]:
            tasks = Path(f"/proc/{self._pid}/task").iterdir()
            return {int(task.name): int((task / "schedstat").read_text().split()[0]) for task in tasks}

        before = read()
        yield
        used = {thread: (total_ns - before.get(thread, 0)) / 1e9 for thread, total_ns in read().items()}
        self.cpu_s = used[self._pid], sum(used.values())

    def run(self, load: Load, count: int) -> float:
        """Execute a command `count` times, and return its rate."""
        before = self._refill(load, count) if load.command.length else 0
        with self.timed():
            row = redis_benchmark.execute(
                self.port, load.arguments, connections=CONNECTIONS, depth=load.depth, count=count,
                keys=UNBOUNDED_KEYS if load.command.new_keys else self._keys,
            )  # fmt: skip
        if load.command.length and (popped := before - sum(self._lengths(load))) < count:
            raise BenchmarkError(f"{count} calls of {load.command.label} removed only {popped} elements")
        return float(row["rps"])

    def _prepare(self, load: Load) -> None:
        """Create the data that a load reads, and check that its command finds it."""
        command = load.command
        if LIMITER_SHA in command.line:
            self.client.script_load(LIMITER)
        if not command.fill or command.length:
            return
        if (command.prefix, load.hot) not in self._filled:
            self._filled.add((command.prefix, load.hot))
            members = range(self._keys if load.hot else SMALL_COLLECTION)
            self._send(line for key in self._key_names(load) for line in _fill_commands(command.fill, key, members))
        last = f"{self._keys - 1:012d}"
        (reply,) = self._send([[argument.replace(RANDOM, last) for argument in load.arguments]])
        if any(part in (None, 0, -1, -2) for part in (reply if isinstance(reply, list) else [reply])):
            raise BenchmarkError(f"{command.label} did not find its data: it replied {reply!r}")

    def _refill(self, load: Load, pops: int) -> int:
        """Add elements until `pops` pops of random keys will leave no key empty. Return the number of elements."""
        keys, lengths = self._key_names(load), self._lengths(load)
        mean = pops / len(keys)
        wanted = math.ceil(mean + 7 * math.sqrt(mean)) + 7      # the pops of a key have a Poisson distribution
        first, self._next_member = self._next_member, self._next_member + wanted
        self._send(
            line
            for key, length in zip(keys, lengths, strict=True)
            if length < wanted
            for line in _fill_commands(load.command.fill, key, range(first + length, first + wanted))
        )
        return sum(max(length, wanted) for length in lengths)

    def _key_names(self, load: Load) -> list[str]:
        prefix = load.command.prefix
        return [prefix + HOT] if load.hot else [f"{prefix}{number:012d}" for number in range(self._keys)]

    def _lengths(self, load: Load) -> list[int]:
        return self._send([load.command.length, key] for key in self._key_names(load))

    def _send(self, commands: Iterable[Sequence[str]]) -> list[Any]:
        replies, remaining = [], iter(commands)
        while batch := list(islice(remaining, FILL_COMMANDS)):
            pipeline = self.client.pipeline(transaction=False)
            for command in batch:
                pipeline.execute_command(*command)
            replies += pipeline.execute()
        return replies


def _fill_commands(name: str, key: str, members: range) -> list[list[str]]:
    """Return the commands that create a string, or add the numbered members to a collection."""
    if name == "SET":
        return [[name, key, VALUE]]
    if name == "SETEX":
        return [["SET", key, VALUE, "EX", str(HOUR_S)]]
    chunks = (members[start : start + FILL_ELEMENTS] for start in range(0, len(members), FILL_ELEMENTS))
    return [[name, key, *(part for number in chunk for part in _element(name, number))] for chunk in chunks]


def _element(name: str, number: int) -> tuple[str, ...]:
    if name == "LPUSH":
        return (VALUE,)
    member = f"mem:{number:012d}"
    return (member, VALUE) if name == "HSET" else (str(number + 1), member)
