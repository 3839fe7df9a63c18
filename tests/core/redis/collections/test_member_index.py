"""When a sorted set has an index by member, and that its commands work on both sides of that boundary."""

import pytest

from fastkv._core.redis.collections.collection import tree_count
from tests.core.redis.differential import parse
from tests.core.redis.local import LocalEngine

RECORD_HEADER_BYTES = 32


def indexed(local, key=b"z"):
    """Return the number of members in the index."""
    return tree_count(local.table.get(key)[RECORD_HEADER_BYTES:], 1)


def scores(local, members, key=b"z"):
    return [each.value and int(each.value) for each in parse(local("zmscore", key, *members)).value]


def add(local, members):
    return local("zadd", "z", *[word for pair in enumerate(members) for word in pair])


@pytest.mark.parametrize(("length", "most"), [(1, 128), (24, 52), (248, 7), (249, 0)])
def test_a_sorted_set_gets_an_index_when_it_outgrows_a_leaf(length, most):
    local = LocalEngine()
    members = [bytes([number]).ljust(length, b"m") for number in range(most + 2)]
    for count in range(1, len(members) + 1):
        assert add(local, members[:count]) == b":1\r\n"
        assert indexed(local) == (count if count > most else 0)
        assert scores(local, members) == [*range(count), *[None] * (len(members) - count)]
    local("zpopmax", "z", most + 1)
    assert (indexed(local), scores(local, members[:2])) == (1, [0, None])
    local("zrem", "z", members[0])
    assert (local.table.user_key_count, local.private_records) == (0, 1)       # the last collection ID


def test_a_failed_command_leaves_no_index():
    local = LocalEngine(value_limit_bytes=1000)
    add(local, range(128))
    records = local.private_records
    assert local("zadd", "z", 1, "new", 2, b"m" * 1001).startswith(b"-ERR value too large")
    assert (indexed(local), local.private_records, scores(local, [127, "new"])) == (0, records, [127, None])


def test_reads_by_hashed_member_store_nothing():
    local = LocalEngine()
    add(local, range(128))      # the index needs several pages
    before, everything = local.table.state_hash, local("zrange z 0 -1 withscores")
    replies = local.multi("zinter 2 z z aggregate max withscores", "zscan z 0", "del missing")
    assert replies[:2] == [everything, b"*2\r\n$1\r\n0\r\n" + everything]
    assert local.table.state_hash == before


def test_temporary_indexes_count_towards_the_memory_limit():
    local = LocalEngine(memory_bytes=8 << 20, duration_ms=60_000)
    add(local, range(128))
    assert local("zintercard", 100, *"z" * 100) == b":128\r\n"
    assert b"memory" in local("zintercard", 5000, *"z" * 5000)
