"""Live bytes, and what a database accepts while it is at a quota or on a full disk."""

import random
import re

import pytest

from fastkv._core.codes import Kind, Status
from fastkv._core.log.entry import BatchBuilder
from fastkv._core.redis.encoding.requests import encode_list
from fastkv._core.redis.internal_commands.kept_pops import RETURN
from fastkv._core.redis.leader.growth import DiskState
from fastkv._core.state.capacity.quotas import CLUSTER, POLICY_NAMES
from fastkv._core.state.capacity.usage import Usage
from fastkv._core.state.keyspace import EmptyView
from fastkv.cli.space import POLICIES
from tests.core.redis.local import LocalEngine, words

OK = b"+OK\r\n"
JOB = b"j" * 1000
QUOTA = 1 << 20


def recounted(redis):
    """Return the live bytes by database and the garbage, as a node that starts from this state counts them."""
    usage = Usage()
    with redis.table.view(EmptyView()) as view:
        usage.add_records(reversed(list(view.items())))
    return usage.bytes_by_db, usage.garbage_bytes


def test_a_string_counts_its_key_header_and_value():
    redis = LocalEngine()
    redis("set key value")
    redis("set", b"\xff", "v", db=3)
    assert redis.table.usage.bytes_by_db == {0: 3 + 32 + 5, 3: 1 + 32 + 1}
    redis("del key")
    assert (redis.table.usage.bytes_by_db, redis.table.usage.live_bytes) == ({3: 34}, 34)


def test_pages_follow_their_collection():
    redis = LocalEngine()
    redis("rpush", "a", *[JOB] * 100)
    (nbytes,) = redis.table.usage.bytes_by_db.values()
    assert 100_000 < nbytes < 115_000
    redis("rename a b")
    redis("move b 2")
    assert redis.table.usage.bytes_by_db == {2: nbytes}
    garbage = []
    redis.on_entry = lambda entry: garbage.append(redis.table.usage.garbage_bytes)
    redis("del b", db=2)
    assert garbage[0] == 0 < garbage[1] < nbytes
    assert (redis.table.usage.bytes_by_db, redis.table.usage.garbage_bytes) == ({}, 0)


@pytest.mark.parametrize("seed", range(4))
def test_the_counts_equal_those_of_a_restarted_node(seed):
    rng, redis = random.Random(seed), LocalEngine()
    redis.on_entry = lambda entry: compare()

    def compare():
        assert (redis.table.usage.bytes_by_db, redis.table.usage.garbage_bytes) == recounted(redis)

    def command():
        a, b = (f"k{rng.randrange(40)}" for _ in range(2))
        elements = [rng.randbytes(rng.choice([5, 300, 900])) for _ in range(rng.choice([1, 3, 40]))]
        return rng.choice([
            ["rpush", a, *elements], ["sadd", a, *elements], ["set", a, elements[0]], ["lpop", a, 7], ["del", a],
            ["rename", a, b], ["copy", a, b, "replace", "db", rng.randrange(3)], ["move", a, rng.randrange(3)],
            ["pexpire", a, 20], ["persist", a], ["spop", a, 30],
        ])  # fmt: skip

    for _ in range(150):
        redis.now_ms += 1
        redis.multi(*(command() for _ in range(rng.randint(1, 3))), db=rng.randrange(3))
    compare()
    assert redis.follower.usage.bytes_by_db == redis.table.usage.bytes_by_db != {}


@pytest.fixture(params=["database", "cluster", "disk"])
def full(request):
    """An engine whose database 0 is full. It has a list `queue`, a stream `events` with a group, and a string."""
    redis = LocalEngine()
    redis("set string value")
    redis("xgroup create events workers 0 mkstream")
    for _ in range(50):
        redis("xadd", "events", "*", "job", "x")
    redis("rpush", "queue", *[JOB] * 1100)
    if request.param == "disk":
        redis.engine.limiter.disk, redis.engine.limiter.disk_room_bytes = DiskState.DISK_FULL, QUOTA
        redis.error = b"-MISCONF the disk is full"
    else:
        redis.set_quota(QUOTA, db=0 if request.param == "database" else CLUSTER)
        redis.error = b"-OOM command not allowed when used memory > 'maxmemory'."
    return redis


@pytest.mark.parametrize(
    "command",
    [
        "set new 1", "incr counter", "append string more", "mset a 1 b 2", "rpush queue job", "xadd events * a b",
        "copy queue other", "msetex 2 a 1 b 2", ["hset", "large", "field", b"v" * 100_000],
        ["eval", "redis.call('hset', 'job', 'a', 1) return redis.call('lpush', 'queue', 'job')", 0],
    ],
    ids=lambda command: command if isinstance(command, str) else command[0],
)  # fmt: skip
def test_a_full_database_refuses_more_data(full, command):
    before = full.table.state_hash
    assert full(*([command] if isinstance(command, str) else command)).startswith(full.error)
    assert full.multi("del events", "rpush queue " + "j" * 5000).startswith(full.error)
    assert full.table.state_hash == before


@pytest.mark.parametrize(
    "command",
    [
        "lpop queue", "blpop queue 1", "ltrim queue 1 -1", "lmove queue active left right", "del string",
        "set string equal", "expire string 100", "xreadgroup group workers me streams events >",
        "xtrim events maxlen 1", "xadd events maxlen 10 * a b", "getdel string", "rename string strin",
        "delifeq string value", "delex string ifeq value", "set string value ifeq value px 9000",
        ["eval", "redis.call('lpop', 'queue') return redis.call('del', 'string')", 0],
    ],
    ids=lambda command: command if isinstance(command, str) else command[0],
)  # fmt: skip
def test_a_full_database_executes_what_adds_nothing(full, command):
    before = full.table.state_hash
    assert not full(*([command] if isinstance(command, str) else command)).startswith(b"-")
    assert full.table.state_hash != before


@pytest.mark.parametrize(
    "commands",
    [
        ["xackdel events workers acked ids 1 {}"], ["xdelex events delref ids 1 {}"],
        ["xack events workers {}", "xtrim events maxlen 0 acked"],
    ],
)  # fmt: skip
def test_a_new_consumer_drains_a_full_stream(full, commands):
    while reply := full("xreadgroup group workers me count 1 block 0 streams events >"):
        entry_id = re.search(r"\d+-\d+", reply.decode())[0]
        for command in commands:
            assert full(command.format(entry_id)).endswith(b":1\r\n")
    assert full("xlen events") == b":0\r\n"
    assert full("xreadgroup group workers late streams events >") == b"*-1\r\n"


def test_workers_drain_a_full_queue_while_producers_are_refused(full):
    assert full("sadd workers me") == b":1\r\n"
    for number in range(20):
        assert full("lpop queue").startswith(b"$1000")
        assert full("hset", "unacked", number, JOB + b"and more") == b":1\r\n"
        assert full("set", f"result:{number}", JOB) == OK
        assert full.multi(f"lpush done:{number} result", f"expire done:{number} 60") == [b":1\r\n"] * 2
        assert full("rpush queue job").startswith(full.error)
        assert full("hdel", "unacked", number) == b":1\r\n"


def test_a_worker_creates_its_counters_before_its_first_job(full):
    assert full("incrby stat:processed 0").startswith(full.error)
    heartbeat = "incrby stat:processed 0", "incrby stat:processed:today 0", "expire stat:processed:today 1000"
    assert full.multi(*heartbeat) == [b":0\r\n", b":0\r\n", b":1\r\n"]


def test_credit_ends(full):
    replies = [full("hset", f"hash:{number}", "field", JOB[:500]) for number in range(200)]
    assert replies[0] == b":1\r\n"
    assert 100 < replies.count(b":1\r\n") < 130
    assert replies[-1].startswith(full.error)


@pytest.mark.parametrize("backlog_bytes", [0, 3 * QUOTA])
@pytest.mark.parametrize("scope", [0, CLUSTER])
def test_credit_adds_a_quarter_of_a_quota_even_if_that_was_set_too_late(scope, backlog_bytes):
    redis = LocalEngine()
    redis("set", "backlog", bytes(backlog_bytes))
    redis.set_quota(QUOTA, db=scope)
    for number in range(2000):
        redis("sadd", "window", number)
        redis("srem", "window", number - 1)
        redis("hset", f"hash:{number}", "field", JOB)
    assert redis.table.usage.live_bytes - max(QUOTA, backlog_bytes) == pytest.approx(QUOTA / 4, abs=3 * len(JOB))


def test_an_exhausted_disk_gives_no_credit(full):
    full.engine.limiter.disk, full.engine.limiter.disk_room_bytes = DiskState.DISK_EXHAUSTED, QUOTA
    assert full("lpop queue").startswith(b"$1000")
    assert full("sadd workers me").startswith((b"-MISCONF", b"-OOM"))


def test_a_popped_element_is_returned_to_a_full_database(full):
    assert full(RETURN, "holder", "ticket", encode_list(words([b"\0", "lpush", "queue", JOB]))) == b":1\r\n"
    assert full("llen queue") == b":1101\r\n"


def test_a_pipeline_stops_at_the_quota():
    redis = LocalEngine()
    redis.set_quota(QUOTA)
    requests = [redis.submit([words(["set", f"key:{number:04}", JOB])]) for number in range(2000)]
    redis.run()
    assert QUOTA <= redis.table.usage.live_bytes < QUOTA + 1100
    assert {request.status for request in requests} == {Status.OK, Status.QUOTA_EXCEEDED}
    assert redis("set other 1", db=1) == OK
    redis("del key:0000 key:0001")
    assert redis("set again 1") == OK


def test_a_collection_cannot_be_moved_into_a_full_database():
    redis = LocalEngine()
    redis("rpush", "list", *[JOB] * 100)
    redis("set key value", db=1)
    redis.set_quota(1, db=1)
    assert redis("move list 1").startswith(b"-OOM")
    assert redis("move key 0", db=1) == b":1\r\n"


def test_a_removed_quota_leaves_no_record():
    redis = LocalEngine()
    empty = redis.table.state_hash
    redis.set_quota(5, "allkeys-lru", db=2)
    redis.set_quota(7, db=2)
    assert redis.follower.quotas.settings == {2: (7, "allkeys-lru")}
    redis.set_quota(0, "noeviction", db=2)
    assert (redis.table.state_hash, redis.follower.quotas.settings) == (empty, {})


def test_the_command_line_offers_every_policy():
    assert sorted(POLICIES) == sorted(POLICY_NAMES)


def test_garbage_is_collected_as_fast_as_it_is_made():
    redis = LocalEngine()
    redis("sadd", "a", *[b"%0100d" % number for number in range(20_000)])
    set_bytes, garbage = redis.table.usage.live_bytes, []
    redis.on_entry = lambda entry: garbage.append(redis.table.usage.garbage_bytes)
    for _ in range(20):
        redis.submit([words(["copy a b replace"])])
    redis.run()
    assert set_bytes <= 1.1 * max(garbage) <= 4 * set_bytes
    assert redis.table.usage.garbage_bytes == 0


def test_many_small_collections_that_expire_are_collected_in_few_entries():
    redis = LocalEngine()
    for number in range(1000):
        redis.submit([words(["rpush", number, JOB]), words(["pexpire", number, 1])], watches=())
    redis.run()
    expiry = BatchBuilder()
    expiry.append(Kind.ENTRY_TIME, (redis.now_ms + 1).to_bytes(8, "little"))
    redis.apply(expiry.take())
    assert redis.table.usage.garbage_bytes > 1000 * len(JOB)
    before = redis.entries
    redis.run()
    assert redis.table.usage.garbage_bytes == 0
    assert redis.entries - before <= 5
