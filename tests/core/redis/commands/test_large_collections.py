"""Commands on collections of many pages, compared with Redis. The random commands of other tests rarely reach those."""

import random
from collections.abc import Callable

import pytest

from fastkv._core.state.apply import Table
from tests.core.redis.differential import installed, parse, unordered
from tests.core.redis.local import LocalEngine, words

SIZES = {"a": 3000, "b": 2500, "c": 400, "few": 7, "missing": 0}
MEMBERS: dict[str, Callable[[int], bytes]] = {
    "short": lambda number: b"m%d" % number,
    "integer": lambda number: b"%d" % (number * 7919 - 10**6),
    "mixed": lambda number: b"p" * (0, 60, 250, 700)[number % 4] + b"%d" % number,
}


class Both:
    """Sends each command to the engine and to Redis, which must reply the same."""

    def __init__(self, redis, shape: str) -> None:
        self.local, self.redis, self.rng, self.member = LocalEngine(), redis, random.Random(shape), MEMBERS[shape]
        redis(b"reset")
        redis(b"flushall")

    def __call__(self, *command, normalise=lambda reply: reply) -> None:
        arguments = words(command)
        assert normalise(parse(self.local(*arguments))) == normalise(parse(self.redis(*arguments))), command[:6]

    def members(self, count: int) -> list[bytes]:
        return [self.member(self.rng.randrange(5000)) for _ in range(count)]

    def scored(self, count: int) -> list[object]:
        return [word for member in self.members(count) for word in (self.rng.randrange(-40, 40) / 4, member)]

    def sources(self) -> list[str]:
        return self.rng.choices(list(SIZES), weights=[4, 4, 2, 1, 1], k=self.rng.randint(1, 5))


@pytest.fixture(params=MEMBERS)
def both(request, real_redis) -> Both:
    return Both(real_redis, request.param)


@installed
def test_set_algebra(both):
    for key, size in SIZES.items():
        if size:
            both("sadd", key, *both.members(size))
    for operation in ["sinter", "sunion", "sdiff"] * 4:
        keys = both.sources()
        both(operation, *keys, normalise=unordered)
        both("sintercard", len(keys), *keys, "limit", both.rng.choice([0, 100]))
        both(f"{operation}store", "result", *keys)
        both("srem", "result", *both.members(500))
        both("smismember", "result", *both.members(200))
        both("smembers result", normalise=unordered)


@installed
def test_sorted_set_algebra(both):
    for key in ("a", "b", "few"):
        both("zadd", key, *both.scored(SIZES[key]))
    both("sadd", "c", *both.members(SIZES["c"]))
    for operation in ["zinter", "zunion", "zdiff"] * 4:
        keys = both.sources()
        options = ["weights", *both.rng.choices([1, 2, 0.5], k=len(keys)), "aggregate", both.rng.choice(["sum", "min"])]
        arguments = [len(keys), *keys, *([] if operation == "zdiff" else options)]
        both(operation, *arguments, "withscores")
        both("zintercard", len(keys), *keys)
        both(f"{operation}store", "result", *arguments)
        both("zadd", "result", *both.scored(500))
        both("zremrangebyrank result 20 200")
        both("zmscore", "result", *both.members(200))
        both("zrevrange result 0 -1 withscores")


@installed
def test_lists_and_their_sorting(both):
    members = both.members(3000)
    both("rpush", "list", *members)
    both("mset", *(word for member in members[::2] for word in (b"w" + member, both.rng.randrange(50))))
    for options in ("alpha", "alpha desc limit 100 900", "by w* get # get w*", "by nosort desc limit 50 500"):
        both(f"sort list {options}")
        both(f"sort list {options} store result")
        both("lrange result 0 -1")
    for member in members[:5]:
        both("lpos", "list", member, "rank", -1, "count", 0)
        both("lrem", "list", -1, member)
    both("rpop list 1000")
    both("lrange list 300 -300")


@pytest.mark.parametrize(
    "command",
    [
        "sintercard 2 s s", "sunion s s", "sdiffstore out s none", "zunion 1 z", "zinterstore out 2 z z",
        "sort l limit 0 1", "lpos l none", "lrange l 0 -1", "zremrangebyrank z 0 9000", "keys *none*",
    ],
)  # fmt: skip
def test_a_long_command_pauses(command):
    local, pauses, numbers = LocalEngine(tables=(Table({}.get, slice_work=100_000), Table({}.get))), [], range(20_000)
    local("sadd", "s", *numbers)
    local("rpush", "l", *numbers)
    for name, *rest in ("zadd", "z"), ("mset",):
        local(name, *rest, *(number for number in numbers for _ in range(2)))
    local.on_pause = lambda: pauses.append(command)
    assert not local(command).startswith(b"-")
    assert len(pauses) >= 10
