"""Random commands get the same answers, to the byte, as from a real Redis 7.4."""

from __future__ import annotations

import random
import time
from collections.abc import Callable

import pytest

from fastkv.api.redis.replies import encode
from tests.api.redis.conftest import Client
from tests.api.redis.real_redis import RealRedis, installed
from tests.seeds import seeds

TIMES = {b"ttl": 40, b"pttl": 40_000, b"expiretime": 40, b"pexpiretime": 40_000}
"""Commands that answer times, and how much these may differ: the two servers are not asked at the same moment."""

KEYS = [b"a", b"b", b"c", b"\xff\0", b"k" * 4096]
DATABASES = [b"0", b"0", b"1", b"1", b"15", b"16", b"-1", b"x", b"01", b"2147483648", b"-2147483649"]
NUMBERS = [
    b"0", b"1", b"-1", b"7", b"12", b"-12", b"9223372036854775807", b"-9223372036854775808", b"9223372036854775808",
    b"92233720368547758070", b"", b"+1", b"01", b"-0", b" 1", b"1 ", b"x",
]  # fmt: skip
FLOATS = [
    b"0.1", b"-0.1", b"5e3", b"3.0", b"1e-17", b"1e-18", b"1e20", b"123456789.123456789", b"inf", b"-inf", b"nan",
    b".5", b"5.", b".", b"-.25e1", b"+2", b"1e5000", b"1e-5000", b"1e300", b"1e", b"3.14159265358979323846",
    b"0e999999",
]  # fmt: skip
DATA = [b"", b"hello", b"foobar\r\n", b"\0\xff", b"x" * 50, *NUMBERS, *FLOATS]
OPTIONS = [b"nx", b"XX", b"gt", b"LT", b"get", b"keepttl", b"PERSIST", b"odd"]


class Commands:
    """Makes random ones. `now` is a time in seconds from which on deadlines are far enough away."""

    def __init__(self, seed: int, now: int) -> None:
        self._random = random.Random(seed)
        self._now = now
        self._times = 0

    def _one(self, *some: bytes) -> bytes:
        return self._random.choice(some)

    def _key(self) -> bytes:
        return self._one(*KEYS)

    def _number(self) -> bytes:
        return self._one(*NUMBERS) if self._random.random() < 0.5 else b"%d" % self._random.randint(-20, 20)

    def _data(self) -> bytes:
        return self._one(*DATA)

    def _time(self, unit: int, *, at: bool) -> bytes:
        """A time that the two servers cannot judge differently, because it is neither now nor soon."""
        if self._random.random() < 0.2:
            too_late = [] if at else [b"9223372036854775807"]
            return self._one(b"0", b"-1", b"-9223372036854775808", b"x", b"", *too_late)
        self._times += 1        # no two are the same, because it depends on the moment which is later then
        seconds = self._random.choice([100_000, 500_000, 7_000_000, -500_000 * at or 100_000])
        seconds += 100 * self._times + 50 * at
        return b"%d" % ((seconds + self._now * at) * unit)

    def _timed(self) -> list[bytes]:
        option, unit, at = self._random.choice([(b"EX", 1, 0), (b"px", 1000, 0), (b"exat", 1, 1), (b"PXAT", 1000, 1)])
        return [option, self._time(unit, at=bool(at))][: 1 if self._random.random() < 0.03 else 2]

    def _options(self, *likely: bytes) -> list[bytes]:
        """Some, mostly such that go together."""
        found = []
        while self._random.random() < 0.4:
            found += self._timed() if self._random.random() < 0.4 else [self._one(*likely, *likely, *OPTIONS)]
        return found

    def _few(self, make: Callable[[], list[bytes]]) -> list[bytes]:
        return [part for _ in range(self._random.randint(1, 4)) for part in make()]

    def next(self) -> list[bytes]:
        """A command."""
        chosen = self._random.choice(
            [
                lambda: [b"set", self._key(), self._data(), *self._options(b"nx", b"xx", b"get", b"keepttl")],
                lambda: [b"getex", self._key(), *self._options(b"persist")],
                lambda: [self._one(b"setnx", b"getset", b"append"), self._key(), self._data()],
                lambda: [b"setex", self._key(), self._time(1, at=False), self._data()],
                lambda: [b"psetex", self._key(), self._time(1000, at=False), self._data()],
                lambda: [self._one(b"get", b"getdel", b"strlen", b"type", b"incr", b"decr", b"persist"), self._key()],
                lambda: [self._one(b"get", b"ttl", b"pttl", b"expiretime", b"pexpiretime"), self._key()],
                lambda: [self._one(b"incrby", b"decrby"), self._key(), self._number()],
                lambda: [b"incrbyfloat", self._key(), self._one(*FLOATS, *NUMBERS)],
                lambda: [self._one(b"getrange", b"substr"), self._key(), self._number(), self._number()],
                lambda: [b"setrange", self._key(), self._number(), self._data()],
                lambda: [self._one(b"del", b"unlink", b"exists", b"touch", b"mget"), *self._few(lambda: [self._key()])],
                lambda: [self._one(b"mset", b"msetnx"), *self._few(lambda: [self._key(), self._data()])],
                lambda: [self._one(b"rename", b"renamenx"), self._key(), self._key()],
                lambda: [b"copy", self._key(), self._key(), *self._copy_options()],
                lambda: [b"lcs", self._key(), self._key(), *self._lcs_options()],
                lambda: [b"setbit", self._key(), self._number(), self._one(b"0", b"1", b"1", b"2", b"x")],
                lambda: [b"getbit", self._key(), self._number()],
                lambda: [b"bitcount", self._key(), *self._bounds()],
                lambda: [b"select", self._one(*DATABASES)],
                lambda: [b"move", self._key(), self._one(*DATABASES)],
                self._expire,
                self._wrong,
            ]
        )
        return chosen()

    def _expire(self) -> list[bytes]:
        name, unit, at = self._random.choice(
            [(b"expire", 1, 0), (b"pexpire", 1000, 0), (b"expireat", 1, 1), (b"pexpireat", 1000, 1)]
        )
        likely = [*OPTIONS[:4], *OPTIONS[:4], b"odd"]
        conditions = self._random.choices(likely, k=self._random.choice([0, 0, 1, 1, 2]))
        return [name, self._key(), self._time(unit, at=bool(at)), *conditions]

    def _lcs_options(self) -> list[bytes]:
        likely = [[b"len"], [b"idx"], [b"IDX"], [b"minmatchlen", self._number()], [b"withmatchlen"], [b"odd"]]
        return [word for option in self._random.sample(likely, self._random.choice([0, 1, 1, 2, 3])) for word in option]

    def _bounds(self) -> list[bytes]:
        bounds = [self._number(), self._number(), self._one(b"bit", b"BYTE", b"bit", b"odd")]
        return bounds[: self._random.choice([0, 1, 2, 2, 3, 3])]

    def _copy_options(self) -> list[bytes]:
        db = [b"db", self._one(*DATABASES)]
        return self._random.choice([[], [], [b"replace"], [b"REPLACE", *db], db, db, [b"db"], [b"odd"]])

    def _wrong(self) -> list[bytes]:
        """Any number of arguments."""
        name = self._one(b"get", b"SET", b"mset", b"msetnx", b"getex", b"incr", b"expire", b"del", b"LPUSHY")
        return [name, *(self._data() or b"e" for _ in range(self._random.randint(0, 5)))]


def same(name: bytes, ours: bytes, real: bytes) -> bool:
    if name in TIMES and ours[:1] == real[:1] == b":" and int(real[1:]) >= 0:
        return abs(int(ours[1:]) - int(real[1:])) <= TIMES[name]
    return ours == real


@pytest.fixture(scope="module")
def redis(tmp_path_factory):
    server = RealRedis(tmp_path_factory.mktemp("redis"), databases=16)
    yield server
    server.close()


def set_out(conn: Client, redis: RealRedis, seed: int) -> Commands:
    """Both servers empty, and of one time."""
    conn.pass_time(time.time() - conn.service.time_ms / 1000)
    redis(b"flushall")
    assert encode(conn("select 0"), 2) == redis(b"select", b"0")
    return Commands(seed, round(time.time()))


@installed
@pytest.mark.parametrize("seed", seeds(40, quick=20))
def test_random_commands_are_answered_as_by_redis(conn: Client, redis: RealRedis, seed: int) -> None:
    commands = set_out(conn, redis, seed)
    rng = random.Random(seed)
    said = []
    for _ in range(200):
        command = commands.next()
        if rng.random() < 0.1:
            command = rng.choice([[b"dbsize"]] * 4 + [[b"keys", b"a*"]] * 2 + [[b"flushdb"], [b"flushall"]])
            redis(b"exists", *KEYS)     # Redis counts expired keys until they are accessed
        said.append(command)
        ours, real = encode(conn(*command), 2), redis(*command)
        assert same(command[0], ours, real), (said[-12:], ours, real)


@installed
@pytest.mark.parametrize("seed", seeds(30, quick=10))
def test_random_transactions_are_answered_as_by_redis(conn: Client, redis: RealRedis, seed: int) -> None:
    """Of two clients in turn. Only keys that are there are watched: see `docs/redis.md`."""
    clients = [conn, conn.another()]
    for number in (0, 1):
        redis(b"reset", connection=number)
        clients[number]("select 0")     # a first SELECT that fails differs from Redis
    commands = set_out(conn, redis, seed)
    rng = random.Random(seed)
    said = []
    for _ in range(300):
        number, command = rng.randrange(2), commands.next()
        while command[0] in TIMES:
            command = commands.next()
        if rng.random() < 0.5:
            about = [b"multi", b"multi", b"exec", b"exec", b"EXEC", b"discard", b"unwatch"]
            command = [rng.choice(about)] if rng.random() < 0.6 else [b"watch", rng.choice(KEYS)]
            command += [b"odd"] * (rng.random() < 0.03)
        redis(b"select", b"%d" % clients[number].session.db, connection=2)
        if command[0] == b"watch" and redis(b"exists", command[1], connection=2) == b":0\r\n":
            continue
        said.append((number, command))
        ours, real = encode(clients[number](*command), 2), redis(*command, connection=number)
        assert ours == real, (said[-20:], ours, real)
