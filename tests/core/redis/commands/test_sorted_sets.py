"""The sorted-set commands, compared with Redis, and what a comparison cannot show."""

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv.service.access.principal import Caller
from tests.core.redis.differential import installed, parse
from tests.core.redis.generators.sorted_sets import NORMALISE, Commands
from tests.core.redis.local import LocalEngine, words
from tests.seeds import seeds


@installed
@pytest.mark.parametrize("seed", seeds(10, quick=1))
@pytest.mark.parametrize(
    ("size", "long_members", "count"),
    [(12, False, 2000), (150, False, 300), (400, False, 300), (40, True, 300)],
    ids=str,
)
def test_sorted_sets_behave_as_in_redis(compare, seed, size, long_members, count):
    compare(Commands(size, long_members), seed, count=count, normalise=NORMALISE, events=True)


def texts(reply):
    return [element.value for element in parse(reply).value]


def fill(local, key, start, stop):
    """Give each member from `start` to `stop` its own number as its score."""
    for first in range(start, stop, 2000):
        numbers = range(first, min(first + 2000, stop))
        assert local("zadd", key, *[n for n in numbers for _ in range(2)]) == b":%d\r\n" % len(numbers)


def test_blocked_pops_are_served_in_arrival_order():
    local = LocalEngine()
    commands = ["bzpopmax other z 0", "bzmpop 0 1 z min count 2", "bzpopmin z 0", "bzpopmin z 0"]
    first, second, third, fourth = [local.submit([words([command])]) for command in commands]
    local.run()
    local("set z text")
    local("del z")
    assert first.reply is None
    assert local("zadd z 1 a 2 b 3 c 4 d") == b":4\r\n"
    assert texts(first.reply) == [b"z", b"d", b"4"]
    assert [[text.value for text in pair.value] for pair in texts(second.reply)[1]] == [[b"a", b"1"], [b"b", b"2"]]
    assert texts(third.reply) == [b"z", b"c", b"3"]
    assert fourth.reply is None
    local("zadd source 5 e")
    assert local("zunionstore z 1 source") == b":1\r\n"
    assert texts(fourth.reply) == [b"z", b"e", b"5"]
    assert local("zcard z") == b":0\r\n"


def test_random_members_are_distinct_unless_the_count_is_negative():
    local = LocalEngine()
    fill(local, "z", 0, 10)
    everyone = {b"%d" % number for number in range(10)}
    samples = [texts(local("zrandmember z 4")) for _ in range(50)]
    assert {len(set(sample)) for sample in samples} == {4}
    assert set().union(*samples) == everyone
    repeated = texts(local("zrandmember z -300 withscores"))
    assert repeated[::2] == repeated[1::2]
    assert set(repeated) == everyone
    assert local("zrandmember", "z", -(2**62)).startswith(b"-ERR request too large: its intermediate")


@pytest.mark.parametrize("size", [5, 128])
def test_a_scan_returns_a_small_sorted_set_by_score(size):
    local = LocalEngine()
    local("zadd", "z", *[word for number in range(size) for word in (2 - number // 2, f"m{number}")])
    assert local("zscan z 0") == b"*2\r\n$1\r\n0\r\n" + local("zrange z 0 -1 withscores")


def test_a_scan_returns_every_member_that_stays():
    local = LocalEngine()
    fill(local, "z", 0, 1000)
    cursor, found, pages = b"0", [], 0
    while not pages or cursor != b"0":
        cursor, items = texts(local("zscan", "z", cursor, "count", 100))
        found += [int(item.value) for item in items[::2]]
        pages += 1
        local("zpopmax z 20")
    assert pages > 5
    assert sorted(number for number in found if number < 500) == list(range(500))


def test_members_in_order_have_ranges_despite_different_scores():
    local = LocalEngine()
    local("zadd z 1 a 2 b 3 c 4 d")
    assert texts(local("zrangebylex z (a [c")) == [b"b", b"c"]


def test_removing_most_members_keeps_the_rest_and_the_expiry():
    local = LocalEngine()
    fill(local, "z", 0, 3000)
    local("expire z 100")
    assert local("zremrangebyscore z 2 2997") == b":2996\r\n"
    assert texts(local("zrange z 0 -1")) == [b"0", b"1", b"2998", b"2999"]
    assert texts(local("zmscore z 2 2998")) == [None, b"2998"]
    assert local("ttl z") == b":100\r\n"
    fill(local, "z", 2, 2998)
    assert local("zremrangebyrank z 0 -1") == b":3000\r\n"
    assert local.table.user_key_count == 0
    assert local.private_records == 1       # the last collection ID


def test_a_member_may_be_as_long_as_a_value():
    local = LocalEngine(value_limit_bytes=100_000)
    member = b"m" * 100_000
    assert local("zadd", "z", 1, "short", 2, member + b"m").startswith(b"-ERR value too large")
    assert local("zadd", "z", 2, member) == b":1\r\n"
    assert texts(local("zpopmin z")) == [member, b"2"]


@pytest.mark.parametrize(("command", "allowed"), [
    ("zadd w 1 m", True), ("zadd w incr 1 m", False), ("zincrby w 1 m", False), ("zadd r 1 m", False),
    ("zrem w r", True), ("zremrangebyrank w 0 -1", True), ("zpopmin w", False), ("zpopmin r", False),
    ("bzpopmin w2 0", False), ("bzpopmin r2 0", False),
    ("zunionstore w 1 r", True), ("zunionstore w 2 r w", False), ("zdiffstore r 1 r2", False),
    ("zrangestore w r 0 -1", True), ("zrangestore w2 w 0 -1", False), ("sort r by r* get r* store w", True),
    ("sort r by w*", False), ("sort_ro r alpha get w*->f", False), ("sort r alpha store r2", False),
])  # fmt: skip
def test_permissions(command, allowed):
    """The user may only read the keys that start with r, and only write those that start with w."""
    local, grants = LocalEngine(), Grants("user")
    grants.replace([(b"r", b"s")], [(b"w", b"x")])
    local.multi("zadd r 1 r", "zadd w 1 r")
    request = local.submit([words([command])], caller=Caller("user", grants))
    local.run()
    assert request.status == (Status.OK if allowed else Status.PERMISSION_DENIED)


@pytest.mark.long
def test_a_sorted_set_of_a_million_members():
    local = LocalEngine()
    fill(local, "z", 0, 1_000_000)
    assert local("zrank z 765432") == b":765432\r\n"
    assert local("zcount z (10 900000") == b":899990\r\n"
    assert texts(local("zrangebyscore z 100 +inf limit 900000 2")) == [b"900100", b"900101"]
    assert texts(local("zrange z +inf -inf byscore rev limit 999998 5")) == [b"1", b"0"]
    assert texts(local("sort z by nosort desc limit 500000 1")) == [b"499999"]
    local("zadd few 0 17 0 absent")
    assert texts(local("zinter 2 z few withscores")) == [b"17", b"17"]
    assert texts(local("zdiff 2 few z")) == [b"absent"]
    before = local.log_bytes
    assert local("zincrby z -1000000 500000") == b"$7\r\n-500000\r\n"
    assert texts(local("zpopmin z")) == [b"500000", b"-500000"]
    assert local.log_bytes - before < 20_000
    assert local("zremrangebyrank z 10 -11") == b":999979\r\n"
    assert local("del z few") == b":2\r\n"
    assert local.private_records == 1
