"""List commands: the comparison with Redis, and blocking."""

import pytest

from fastkv._core.codes import Status
from fastkv._core.frontend.acl import Grants
from fastkv.service.access.principal import Caller
from tests.core.redis.differential import installed, parse
from tests.core.redis.generators.lists import list_command
from tests.core.redis.local import LocalEngine, words
from tests.seeds import seeds


@installed
@pytest.mark.parametrize("seed", seeds(8, quick=1))
def test_lists_behave_as_in_redis(compare, seed):
    compare(list_command, seed, events=True)


@pytest.fixture
def redis():
    return LocalEngine()


def send(redis, command, **options):
    request = redis.submit([words([command])], **options)
    redis.run()
    return request


def block(redis, *commands, **options):
    requests = [send(redis, command, **options) for command in commands]
    assert [request.reply for request in requests] == [None] * len(commands)
    return requests


def texts(reply):
    """Return the strings in a reply, separated by spaces, or None if there is no reply."""

    def flatten(parsed):
        return " ".join(map(flatten, parsed.value)) if isinstance(parsed.value, list) else parsed.value.decode()

    return reply and flatten(parse(reply))


def replies(requests):
    return [texts(request.reply) for request in requests]


def test_waiters_are_served_in_order_and_in_the_entry_of_the_push(redis):
    waiters = block(redis, "blpop q 0", "brpop other q 0", "blmpop 0 1 q left count 2", "blpop q 0")
    entries = redis.entries
    assert redis("rpush q 1 2 3 4") == b":4\r\n"
    assert replies(waiters) == ["q 1", "q 4", "q 2 3", None]
    assert (redis.entries, redis.executor.blocked_count) == (entries + 1, 1)


def test_a_later_pop_does_not_overtake_a_waiter(redis):
    waiters = block(redis, "blpop q 0")
    redis.submit([words(["rpush q 1"])])
    assert redis("lpop q") == b"$-1\r\n"
    assert replies(waiters) == ["q 1"]


def test_a_waiter_pops_once_from_several_keys(redis):
    waiters = block(redis, "blpop a b a 0")
    redis.multi("rpush a 1 2", "rpush b 3")
    assert replies(waiters) == ["a 1"]
    assert [texts(redis("lrange", name, 0, -1)) for name in "ab"] == ["2", "3"]


def test_a_waiter_that_pops_from_another_key_leaves_the_element_to_the_next(redis):
    waiters = block(redis, "blpop a 0", "blpop a b 0", "blpop b 0")
    redis.multi("rpush b 1", "rpush a 2")
    assert replies(waiters) == [None, "a 2", "b 1"]


def test_a_chain_of_moves_passes_an_element_on(redis):
    waiters = block(redis, "blpop c 0", "blmove b c left left 0", "brpoplpush a b 0")
    redis("rpush a 1")
    assert replies(waiters) == ["c 1", "1", "1"]
    assert redis.table.user_key_count == 0


def test_a_cycle_of_moves_ends(redis):
    waiters = block(redis, "brpoplpush a b 0", "brpoplpush b a 0", "brpoplpush a a 0")
    redis("rpush a 1")
    assert replies(waiters) == ["1", "1", "1"]
    assert [texts(redis("lrange", name, 0, -1)) for name in "ab"] == ["1", ""]


def test_rename_wakes_a_waiter(redis):
    waiters = block(redis, "blpop q 0")
    redis("rpush staged 1")
    redis("rename staged q")
    assert replies(waiters) == ["q 1"]


def test_a_waiter_sees_only_the_result_of_a_transaction(redis):
    waiters = block(redis, "blpop q 0")
    redis.multi("rpush q 1", "del q")
    redis("rpush q 2", db=1)
    assert replies(waiters) == [None]
    redis.multi("lpush q 3", "lpush q 4")
    assert replies(waiters) == ["q 4"]


def test_a_move_to_another_type_leaves_the_element_to_the_next_waiter(redis):
    failing, served = block(redis, "blmove q text left left 0", "blpop q 0")
    redis("set text v")
    redis("rpush q 1")
    assert failing.reply.startswith(b"-WRONGTYPE")
    assert texts(served.reply) == "q 1"


@pytest.mark.parametrize(("command", "allowed"), [
    ("rpush w 1", True), ("ltrim w 0 5", True), ("hset w2 f v", True), ("sadd w2 m", True),
    ("lmove b w left left", True), ("sunionstore w2 r2", True), ("blpop b 0", True),
    ("rpop w", False), ("lrange w 0 -1", False), ("lmove w b left left", False), ("hincrby w2 f 1", False),
    ("sunionstore b w2", False), ("spop w2", False), ("rpush r 1", False), ("rpop r", False),
    ("lmove b r left left", False), ("blpop r2 0", False), ("blpop w2 0", False), ("brpoplpush b2 r 0", False),
])  # fmt: skip
def test_permissions(redis, command, allowed):
    """The user may read keys that start with r, write those with w, and do both to those with b."""
    grants = Grants("worker")
    grants.replace([(b"b", b"c"), (b"r", b"s")], [(b"b", b"c"), (b"w", b"x")])
    redis.multi("rpush r 1", "rpush w 1", "rpush b 1")
    before = redis.table.revision
    request = send(redis, command, caller=Caller("worker", grants))
    assert request.status == (Status.OK if allowed else Status.PERMISSION_DENIED)
    assert allowed or redis.table.revision == before


@pytest.mark.parametrize(
    "command", ["rpush q 1 *", "lset q 0 *", "linsert q after 0 *", "hset h * v", "hset h f *", "sadd s 1 *"]
)
def test_an_element_over_the_limit_refuses_the_whole_command(command):
    redis = LocalEngine(value_limit_bytes=100)
    redis("rpush q 0")
    before = redis.table.revision
    assert send(redis, command.replace("*", "x" * 101)).status == Status.VALUE_TOO_LARGE
    assert redis.table.revision == before
    assert send(redis, command.replace("*", "x" * 100)).status == Status.OK


@pytest.mark.long
def test_a_list_of_a_million_elements(redis):
    for start in range(0, 1_000_000, 10_000):
        assert redis("rpush", "q", *range(start, start + 10_000)) == b":%d\r\n" % (start + 10_000)
    for command, reply in [
        ("lindex q 654321", "654321"), ("lset q 500000 x", "OK"), ("lrange q 499999 500001", "499999 x 500001"),
        ("lrem q -1 999990", "1"), ("linsert q after 5 y", "1000000"), ("lpos q 999989 rank -1", "999990"),
        ("lmove q q left right", "0"), ("rpop q", "0"), ("lpush q z", "1000000"),
    ]:  # fmt: skip
        log_bytes = redis.log_bytes
        assert texts(redis(command)) == reply
        assert redis.log_bytes - log_bytes < 32 * 1024, command
    assert texts(redis("lpos q x")) == "500001"
    assert texts(redis("ltrim q 500001 500002")) == "OK"
    assert texts(redis("lpop q 5")) == "x 500001"
    assert redis.private_records == 1       # the last collection ID
