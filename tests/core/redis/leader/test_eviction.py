"""Which keys the leader evicts."""

import random

import pytest

from fastkv._core.state.capacity.quotas import CLUSTER, POLICY_NAMES
from tests.core.redis.local import LocalEngine, words

OK = b"+OK\r\n"
VALUE = b"v" * 960
KEY_BYTES = 1000
"""The live bytes of a key such as `old:0001` with VALUE."""
KEYS = 1000
QUOTA = KEYS * KEY_BYTES


def cache(policy, *, db=0):
    redis = LocalEngine()
    redis.set_quota(QUOTA, policy, db=db)
    return redis


def fill(redis, prefix, count, *options, db=0):
    for number in range(count):
        assert redis("set", f"{prefix}:{number:04}", VALUE, *options, db=db) == OK


def left(redis, prefix, numbers):
    return sum(redis.table.get(f"{prefix}:{number:04}".encode()) is not None for number in numbers)


@pytest.mark.parametrize("policy", POLICY_NAMES[1:])
def test_a_cache_stays_at_its_quota(policy):
    redis, sizes = cache(policy), []
    redis.on_entry = lambda entry: sizes.append(redis.follower.usage.live_bytes)
    fill(redis, "key", 3 * KEYS, "ex", 100)
    assert max(sizes) == sizes[-1] == QUOTA
    assert redis.follower.quotas.evicted_by_db == {0: 2 * KEYS}


@pytest.mark.parametrize("policy", ["allkeys-lru", "volatile-lru"])
@pytest.mark.parametrize("read_at", ["leader", "follower"])
def test_lru_keeps_the_keys_that_are_read(policy, read_at):
    redis = cache(policy)
    fill(redis, "old", KEYS, "ex", 100)
    redis.follower.recency.reports = True
    redis("set later 1", db=1)
    for number in range(KEYS // 2):
        assert (redis.table if read_at == "leader" else redis.follower).get(b"old:%04d" % number)
    redis.table.recency.add_report(redis.follower.recency.take_report(), redis.table.revision)
    fill(redis, "new", KEYS // 3, "ex", 100)
    assert left(redis, "old", range(KEYS // 2)) >= 0.98 * KEYS // 2
    assert left(redis, "new", range(KEYS // 3)) == KEYS // 3


def test_lru_evicts_keys_that_are_only_inspected():
    redis = cache("allkeys-lru")
    fill(redis, "old", KEYS)
    for number in range(KEYS):
        redis("set later 1", db=1)
        assert redis("touch" if number < KEYS // 2 else "exists", f"old:{number:04}") == b":1\r\n"
    fill(redis, "new", KEYS // 3)
    assert left(redis, "old", range(KEYS // 2)) >= 0.98 * KEYS // 2


def test_volatile_ttl_evicts_what_expires_first():
    redis = cache("volatile-ttl")
    fill(redis, "far", KEYS // 2, "ex", 1000)
    fill(redis, "now", KEYS // 2, "ex", 10)
    fill(redis, "new", KEYS // 3, "ex", 1000)
    assert left(redis, "far", range(KEYS // 2)) == KEYS // 2
    assert left(redis, "now", range(KEYS // 2)) == KEYS // 2 - KEYS // 3


def test_a_volatile_policy_keeps_other_keys_and_then_refuses():
    redis = cache("volatile-lru")
    fill(redis, "ttl", KEYS // 2, "ex", 100)
    fill(redis, "own", KEYS)
    assert (left(redis, "ttl", range(KEYS)), left(redis, "own", range(KEYS))) == (0, KEYS)
    assert redis("set one more").startswith(b"-OOM")


def test_a_collection_is_evicted_with_its_pages():
    redis = cache("allkeys-lru")
    redis("rpush", "list", *[VALUE] * (KEYS // 2))
    fill(redis, "key", KEYS)
    assert redis("exists list") == b":0\r\n"
    assert redis.table.usage.live_bytes == KEY_BYTES * left(redis, "key", range(KEYS)) > QUOTA * 3 // 4
    assert redis.private_records == 2       # the quotas, and the last ID


def test_a_pipeline_that_is_larger_than_the_quota_succeeds():
    redis = cache("allkeys-lru")
    requests = [redis.submit([words(["set", f"key:{number:04}", VALUE])]) for number in range(5 * KEYS)]
    redis.run()
    assert {request.reply for request in requests} == {OK}
    assert redis.table.usage.live_bytes == QUOTA


@pytest.mark.integration
def test_eviction_keeps_pace_although_it_walks_over_many_deleted_keys():
    redis, sizes = cache("allkeys-lru"), []
    redis.on_entry = lambda entry: sizes.append(redis.follower.usage.live_bytes)
    for number in random.Random(1).sample(range(1 << 30), 40 * KEYS):
        redis.submit([words(["set", number, VALUE])])
    redis.run()
    assert max(sizes) < 2 * QUOTA


def test_a_lower_quota_evicts_without_a_write():
    redis = cache("allkeys-random")
    fill(redis, "key", KEYS)
    redis.set_quota(QUOTA // 10)
    assert redis.table.usage.live_bytes == QUOTA // 10


def test_a_cache_gives_way_to_a_queue_under_the_clusters_quota():
    redis = LocalEngine()
    redis.set_quota(QUOTA, db=CLUSTER)
    redis.set_quota(policy="allkeys-lru", db=1)
    fill(redis, "job", KEYS // 4)
    fill(redis, "key", 2 * KEYS, db=1)
    fill(redis, "new", KEYS // 2)
    assert redis.table.usage.bytes_by_db == {0: QUOTA * 3 // 4, 1: QUOTA // 4}
    assert list(redis.table.quotas.evicted_by_db) == [1]


def test_nothing_is_evicted_by_default():
    redis = LocalEngine()
    redis.set_quota(QUOTA)
    fill(redis, "key", KEYS, "ex", 100)
    assert redis("set", "more", VALUE * 100, "ex", 100).startswith(b"-OOM")
    assert redis.table.quotas.evicted_by_db == {}
