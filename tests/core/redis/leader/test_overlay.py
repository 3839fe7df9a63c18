"""Commands on entries in flight give the same replies and the same data as on the applied state."""

import random
import struct

import pytest

from fastkv._core.codes import Kind, Status
from fastkv._core.log.command import encode_command
from tests.core.redis.local import LaggingEngine
from tests.seeds import seeds

WRITES = """
rpush l{k} {v} {v} {v}|lpush l{k} {v}|lpop l{k}|lmove l{k} l0 left right|lset l{k} 3 {v}|blpop l{k} 0|ltrim l{k} 2 -1
hset h{k} {n} {v} a{n} {v}|hdel h{k} {n}|hincrby h{k} {n} 1|sadd s{k} {v}|sunionstore s0 s{k}|zadd z{k} {n} {v}
zpopmin z{k}|xadd x{k} maxlen 50 * f {v}|set t{k} {v} px {n}|append t{k} {v}|incr t{k}|get {key}|pttl {key}
""".strip().replace("\n", "|").split("|")
RARE = [
    "del {key}", "pexpire {key} {n}", "persist {key}", "rename l{k} l0", "copy z{k} z0 replace", "move {key} 1",
    "set {key} {v}", "keys *", "eval redis.call('del',KEYS[1])redis.call('rpush',KEYS[1],1)error() 1 {key}",
]  # fmt: skip
READS = ["lrange l{} 0 -1", "hgetall h{}", "smembers s{}", "zrange z{} 0 -1 withscores", "xrange x{} - +", "get t{}"]


def random_key(rng):
    return f"{rng.choice('lhszxt')}{rng.randrange(2)}"


def random_command(rng):
    value = f"{rng.randrange(500):0{rng.choice([1, 90, 90, 700])}}"
    template = rng.choice(RARE if rng.random() < 0.04 else WRITES)
    return template.format(k=rng.randrange(2), n=rng.randrange(1, 99), v=value, key=random_key(rng))


def history(seed, max_in_flight):
    rng, lag, local, requests = random.Random(seed), random.Random(seed), LaggingEngine(), []
    for _ in range(1500):
        local.now_ms += 1
        kind = rng.random()
        if kind < 0.02:
            local.propose_other(Kind.ENTRY_DELETE, encode_command(Kind.ENTRY_DELETE, random_key(rng).encode()))
        elif kind < 0.07:
            local.propose_other(Kind.ENTRY_TIME, struct.pack("<Q", local.now_ms))
        elif kind < 0.3:
            requests.append(local.propose(*(random_command(rng) for _ in range(4)), watches=()))
        else:
            requests.append(local.propose(random_command(rng)))
        local.drain(lag.randint(max_in_flight // 2, max_in_flight))
    local.drain()
    contents = [local(read.format(number), db=db) for read in READS for number in range(2) for db in range(2)]
    local("flushall")
    assert local.private_records == 1, "only the counter of collection IDs"
    assert local.forced_drains < 100
    return [(request.status, request.reply) for request in requests] + contents


@pytest.mark.parametrize("seed", seeds(30, quick=3))
def test_the_lag_changes_no_result(seed):
    assert history(seed, 12) == history(seed, 0)


def test_only_a_command_on_the_key_of_another_write_waits_for_it():
    local = LaggingEngine()
    local.propose_other(Kind.ENTRY_PUT, encode_command(Kind.ENTRY_PUT, b"shared", b"41"))
    own = [local.propose("incr own") for _ in range(3)]
    assert len(local.in_flight) == 4
    shared = local.propose("incr own", "incr shared", watches=())
    assert ([each.reply for each in own], len(local.in_flight)) == ([b":1\r\n", b":2\r\n", b":3\r\n"], 1)
    local.drain()
    assert (shared.status, local("mget own shared")) == (Status.OK, b"*2\r\n$1\r\n4\r\n$2\r\n42\r\n")


@pytest.mark.parametrize("writes", [["set k v"], ["set k v", "del k"]])
def test_a_write_in_flight_aborts_a_transaction_that_watches_its_key(writes):
    local = LaggingEngine()
    for write in writes:
        local.propose(write)
    requests = [local.propose("incr n", watches=[(0, key, 0)]) for key in (b"other", b"k")]
    local.drain()
    assert [each.status for each in requests] == [Status.OK, Status.PRECONDITION_FAILED]


def test_a_quota_counts_the_entries_in_flight():
    accepted = []
    for max_in_flight in (0, 1000):
        local, requests = LaggingEngine(), []
        local.set_quota(1 << 20)
        for number in range(200):
            local.drain(max_in_flight)
            requests.append(local.propose(["set", number, bytes(20_000)]))
        local.drain()
        accepted.append(sum(each.reply == b"+OK\r\n" for each in requests))
    assert 40 < accepted[0] == accepted[1] < 100
