"""Through the ordinary port of two shards, each reply is that of Redis 7.4, or CROSSSLOT for keys of several slots."""

import random
import re
from contextlib import ExitStack, closing
from itertools import product
from typing import NamedTuple

import pytest

from tests.api.redis.client import Client
from tests.api.redis.real_redis import RealRedis, both_installed, installed, redis_7_0
from tests.core.redis import long_strings
from tests.core.redis.differential import DATABASES, Comparison, kind_only
from tests.core.redis.generators import (
    dump,
    functions,
    geo,
    hash_expiry,
    hashes_and_sets,
    hyperloglog,
    keys,
    lists,
    scripting,
    sort,
    sorted_sets,
    streams,
    strings,
    transactions,
)
from tests.core.redis.key_commands import TIMES
from tests.core.redis.local import words
from tests.shards.comparison.ordinary_port import PortComparison
from tests.shards.deployment import HIGH, Deployment

pytestmark = [pytest.mark.e2e, pytest.mark.long, installed]


class Route(NamedTuple):
    """The client's node, and a tag for all keys. Each route has its own seed."""

    name: str
    to_leader: bool = False
    tag: str = ""


ROUTES = [Route("leader", to_leader=True), Route("follower"), Route("tagged", tag=HIGH)]
GROUPS = {
    "keys": (keys.key_command, keys.KEY_NORMALISE),
    "objects": (keys.object_command, keys.OBJECT_NORMALISE),
    "strings": (strings.string_command, TIMES),
    "bits": (strings.bit_command, TIMES),
    "long-strings": (long_strings.random_command, {"object encoding": kind_only}),
    "lists": (lists.list_command, {}),
    "hashes": (hashes_and_sets.hash_command, hashes_and_sets.HASH_NORMALISE),
    "hash-expiry": (hash_expiry.command_of_7_4, hash_expiry.NORMALISE),
    "sets": (hashes_and_sets.deterministic_set_command, hashes_and_sets.SET_NORMALISE),
    "geo": (geo.command, geo.NORMALISE),
    "sort": (sort.command, {}),
}


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """Return the shard a. The keys `b` and `c` are its own, and `a` and `d` are on the other shard."""
    with Deployment(tmp_path_factory.mktemp("shards")) as deployment:
        yield deployment.start(a=3, b=1)[0]


@pytest.fixture(scope="module")
def real_redis(tmp_path_factory):
    options = ["--hz", "500", "--sanitize-dump-payload", "yes"]     # blocked commands time out with the next tick
    with closing(RealRedis(tmp_path_factory.mktemp("redis"), DATABASES, options)) as server:
        yield server


@pytest.fixture(params=range(len(ROUTES)), ids=[route.name for route in ROUTES])
def seed(request):
    return request.param


@pytest.fixture
def connect(source, seed):
    node = source.leader() if ROUTES[seed].to_leader else source.followers()[0]
    with ExitStack() as stack:
        yield lambda: stack.enter_context(closing(Client(node.raft_port)))


@pytest.fixture
def compare(connect, real_redis, seed):
    tag = ROUTES[seed].tag

    def run(generate, normalise, *, count=1000, redis=real_redis):
        comparison = PortComparison(connect(), redis, seed, normalise, tag)
        comparison.run(generate, count)
        comparison.finish()

    return run


@pytest.mark.sample("leader-keys")
@pytest.mark.parametrize("group", GROUPS)
def test_random_commands(compare, group):
    compare(*GROUPS[group])


def test_sorted_sets(compare):
    compare(sorted_sets.Commands(12, False), sorted_sets.NORMALISE)


def test_streams(compare, seed):
    compare(streams.Commands(random.Random(seed), large=seed % 2), streams.NORMALISE)


def test_hyperloglog(compare):
    compare(hyperloglog.command, hyperloglog.NORMALISE, count=200)


def test_dump_and_restore(compare, real_redis, seed):
    compare(dump.make_generator(Comparison(real_redis, seed)), dump.NORMALISE)


@both_installed
def test_functions_and_their_calls(compare, tmp_path):
    with closing(redis_7_0(tmp_path, DATABASES)) as redis:      # Redis 7.4.7 crashes in one of these flushes
        compare(functions.random_command, functions.NORMALISE, count=400, redis=redis)


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_replies_of_scripts(source, real_redis, protocol):
    """A script declares a key of the other shard, or runs on the shard of its first undeclared key."""
    with closing(Client(source.followers()[0].raft_port)) as client:
        comparison = PortComparison(client, real_redis, 0, None)
        client("hello", protocol), real_redis(b"hello", b"%d" % protocol)
        for script, declared in product(scripting.SCRIPTS, ([0], [1, f"{HIGH}k"])):
            comparison.pipeline([words(["eval", script, *declared, "v", "w"])])
        comparison.finish()


def test_transactions_of_two_clients_that_watch_keys(connect, real_redis, seed):
    rng, sent, tag = random.Random(seed), [], ROUTES[seed].tag.encode()
    clients = [connect(), connect()]
    for number, client in enumerate(clients):
        real_redis(b"reset", connection=number)
        for command in "flushall", "select 0":      # a first SELECT that fails differs from Redis
            assert client.raw(command) == real_redis(*words([command]), connection=number)
    ids = [real_redis(b"client", b"id", connection=number)[1:-2] for number in range(2)]

    def exists(number, key):
        db = re.search(rb" db=(\d+)", real_redis(b"client", b"list", b"id", ids[number], connection=2))[1]
        real_redis(b"select", db, connection=2)
        return real_redis(b"exists", key, connection=2) == b":1\r\n"

    committed = 0
    for _ in range(2000):
        number, command = rng.randrange(2), words([rng.choice(transactions.COMMANDS).format(rng.choice("abc"))])
        command = [tag + word if word in (b"a", b"b", b"c") and command[0] != b"publish" else word for word in command]
        if command[0] == b"watch" and not exists(number, command[1]):       # see docs/redis.md
            continue
        sent.append((number, command))
        ours, is_exec = clients[number].raw(*command), command[0].lower() == b"exec"
        if ours.startswith(b"-CROSSSLOT "):
            assert not tag or command[0] in (b"dbsize", b"flushdb"), sent[-20:]
            real_redis(b"discard" if is_exec else b"unknown", connection=number)
        else:
            assert ours == real_redis(*command, connection=number), sent[-20:]
            committed += is_exec and ours.startswith(b"*")
    assert committed
