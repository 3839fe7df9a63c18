"""The TTLs of hash fields."""

import random
from contextlib import closing

import pytest

from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from tests.api.redis.real_redis import REDIS_8, RealRedis, installed
from tests.core.redis.differential import DATABASES, Comparison, events_in, parse
from tests.core.redis.generators.hash_expiry import FIELDS, NORMALISE, command_of_7_4, random_command
from tests.core.redis.local import LaggingEngine, LocalEngine, single_entry
from tests.seeds import seeds


def values(reply):
    return [each.value for each in parse(reply).value]


@pytest.fixture
def redis():
    """An engine whose hash `h` has the field `a`, which expires after a second, and the lasting field `b`."""
    engine = LocalEngine()
    engine("hset h a 1 b 2")
    assert engine("hexpire h 1 fields 2 a missing") == b"*2\r\n:1\r\n:-2\r\n"
    return engine


@pytest.mark.parametrize(
    "command",
    [
        "hget h a", "hmget h a b", "hexists h a", "hstrlen h a", "hlen h", "hkeys h", "hvals h", "hgetall h",
        "hscan h 0", "hrandfield h -9 withvalues", "httl h fields 1 a", "hpersist h fields 1 a", "hdel h a",
        "hexpire h 9 fields 1 a", "hgetex h persist fields 1 a", "hgetdel h fields 1 a", "hset h a 5", "hsetnx h a 5",
        "hincrby h a 5", "hsetex h fxx fields 1 a 5", "hsetex h keepttl fields 1 a 5", "sort names by nosort get *->a",
    ],
)  # fmt: skip
def test_an_expired_field_is_missing_before_it_is_deleted(redis, command):
    without = LocalEngine()
    without("hset h b 2")
    for engine in (redis, without):
        engine("rpush names h")
        engine.now_ms += 1000
    for each in (command, "hgetall h", "httl h fields 2 a b"):
        assert redis(each) == without(each)
    assert redis.table.leases.time_ms == redis.now_ms, "the next leader must not show the field again"
    assert redis.private_records == 0


def test_a_large_hash_expires_in_steps_and_leaves_nothing():
    redis, events = LocalEngine(), []
    redis("hsetex", "h", "px", 5, "fields", 3000, *(word for number in range(3000) for word in (number, "v" * 50)))
    redis.on_entry = lambda entry: events.extend(channel for channel, _ in events_in(entry.entries()[0].body))
    redis.now_ms += 5
    redis.run()
    assert events == [b"__keyevent@0__:hexpired"] * 12 + [b"__keyevent@0__:del"]
    assert (redis.table.key_count, redis.table.usage.live_bytes) == (1, 0), "only the last collection ID remains"


@pytest.mark.parametrize("command", ["del h", "set h text", "flushall", "hpersist h fields 1 a", "hset h a 2", None])
def test_the_timer_ends_with_the_deadline(redis, command):
    assert redis.private_records == 1
    if command is None:
        redis.apply(single_entry(Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, b"h")))
    else:
        redis.multi(command)
    assert redis.private_records == 0


def test_the_timer_follows_the_key(redis):
    dumped = parse(redis("dump h")).value
    redis.multi("hdel h b", "copy h copied", "rename h renamed", "move renamed 3", ["restore", "restored", 0, dumped])
    assert redis.private_records == 3
    redis.now_ms += 1000
    redis.run()
    assert redis.table.key_count == 1
    assert values(redis("hgetall restored")) == [b"b", b"2"]


@pytest.mark.parametrize("seed", seeds(20))
def test_fields_expire_as_in_a_model_with_entries_in_flight(seed):
    rng, redis, model, reads = random.Random(seed), LaggingEngine(), {}, []
    for _ in range(500):
        redis.now_ms += rng.randrange(3)
        model = {name: deadline for name, deadline in model.items() if deadline > redis.now_ms}
        key, field, ttl_ms = rng.choice("xy"), rng.choice(FIELDS), rng.randrange(1, 20)
        if rng.random() < 0.5:
            redis.propose(f"hsetex {key} px {ttl_ms} fields 1 {field} v")
            model[key, field] = redis.now_ms + ttl_ms
        else:
            redis.propose(f"hpexpire {key} {ttl_ms} fields 1 {field}")
            model |= {(key, field): redis.now_ms + ttl_ms} if (key, field) in model else {}
        reads.append((redis.propose(f"hkeys {key}"), sorted(name.encode() for its, name in model if its == key)))
        redis.drain(rng.randrange(8))
    redis.drain()
    assert [sorted(values(read.reply)) for read, _ in reads] == [expected for _, expected in reads]
    redis.now_ms += 20
    redis.run()
    assert redis.table.key_count <= 1


@installed
def test_what_redis_7_4_accepts_is_answered_alike(compare):
    """Redis 8, which a node follows, has more commands, accepts options after the fields, and has other errors."""
    compare(command_of_7_4, 0, events=True, normalise=NORMALISE)


@pytest.mark.long
@pytest.mark.needs(REDIS_8)
@pytest.mark.parametrize("seed", range(6))
def test_replies_and_events_are_those_of_redis(tmp_path_factory, seed):
    with closing(RealRedis(tmp_path_factory.mktemp("redis"), DATABASES, program=REDIS_8)) as real:
        comparison = Comparison(real, seed, NORMALISE)
        comparison.compare_events()
        comparison.run(random_command, 2000)
        comparison.finish()
