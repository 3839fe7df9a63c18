"""A small hash keeps its fields in the order of insertion."""

import random

import pytest

from fastkv._core.codes import RECORD_HEADER_BYTES, KeyType
from fastkv._core.redis.collections.collection import MemoryPages, tree_count
from fastkv._core.redis.helpers.rdb_writer import RdbWriter
from tests.core.redis.differential import parse
from tests.core.redis.local import LocalEngine

ORDER = 3


def values(reply):
    return [each.value for each in reply.value]


def head_of(redis, key):
    return redis.table.get(key)[RECORD_HEADER_BYTES:]


def fill(redis, key, fields):
    redis("hset", key, *(word for field in fields for word in (field, field)))


@pytest.mark.parametrize("size", [2, 30, 257, 512])
def test_a_hash_has_the_order_of_a_dict(size):
    redis, rng = LocalEngine(), random.Random(size)
    model = {b"%d" % number: b"%d" % number for number in range(size)}
    fill(redis, "h", model)
    for _ in range(100):
        field = rng.choice([*model, b"missing"])
        if len(model) > size - rng.randint(1, 4):
            redis(*rng.choice([["hdel", "h"], ["hgetdel", "h", "fields", 1], ["hexpire", "h", 0, "fields", 1]]), field)
            model.pop(field, None)
        if rng.random() < 0.8:
            field = rng.choice([field, rng.choice([*model, field]), rng.randbytes(rng.choice([4, 300]))])
            model[field] = rng.randbytes(rng.choice([1, 700]))
            redis(*rng.choice([["hset", "h"], ["hsetex", "h", "ex", 9, "fields", 1]]), field, model[field])
        assert values(parse(redis("hkeys h"))) == list(model)
    flat = [word for pair in model.items() for word in pair]
    redis.multi(["restore", "restored", 0, parse(redis("dump h")).value], "copy restored h replace", "del restored")
    assert values(parse(redis("hvals h"))) == flat[1::2]
    assert values(parse(redis("hgetall h"))) == values(parse(redis("hscan h 0")).value[1]) == flat
    assert values(parse(redis("hscan h 0 novalues count 1")).value[1]) == flat[::2]
    redis("hdel", "h", "missing", *model)
    assert redis.table.key_count <= 1       # the last collection ID


def test_a_field_that_has_expired_is_added_at_the_end():
    redis = LocalEngine()
    redis.multi("hset h a 1 b 2 c 3", "hpexpire h 5 fields 1 a")
    redis.now_ms += 5
    assert redis("hset h a 4") == b":1\r\n"
    assert values(parse(redis("hkeys h"))) == [b"b", b"c", b"a"]


@pytest.mark.parametrize("earlier", ["ab", "abcde", "vwxyz", "abcdefg"])
def test_an_order_that_an_earlier_release_has_not_updated_hides_no_field(earlier):
    def split(head, count):
        """Return a head without its last root, and that root: a length, a leaf's first byte and one item."""
        at = len(head) - (2 + 1 + 4 + count)
        return head[:at], head[at:]

    redis, chunks = LocalEngine(), []
    fill(redis, "now", "abcde")
    fill(redis, "earlier", earlier)
    head = split(head_of(redis, b"now"), 5)[0] + split(head_of(redis, b"earlier"), len(earlier))[1]
    RdbWriter(chunks.append, MemoryPages({})).write_payload(KeyType.TYPE_HASH, head)
    redis("restore", "read", 0, b"".join(chunks))
    fields = b"".join(values(parse(redis("hkeys read"))))
    assert sorted(fields) == list(b"abcde")
    assert (fields == b"abcde") == (earlier == "abcde")


def test_a_large_hash_stores_no_order_and_appends_again_once_it_is_small():
    redis = LocalEngine()
    fill(redis, "h", range(513))
    assert tree_count(head_of(redis, b"h"), ORDER) == 0
    redis("hdel", "h", *range(500))
    before = values(parse(redis("hkeys h")))
    fill(redis, "h", "xyz")
    assert values(parse(redis("hkeys h"))) == [*before, b"x", b"y", b"z"]
