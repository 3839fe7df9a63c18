"""The internal commands that keep popped list elements, and release or return them."""

import pytest

from fastkv._core.redis.internal_commands.kept_pops import KEEP, RECOVER, RELEASE, RETURN
from tests.core.redis.local import LocalEngine, words


def ticket(number: int) -> bytes:
    return number.to_bytes(8, "big")


def keep(number: int, command: str, holder: bytes = b"n1") -> list[bytes]:
    return [KEEP, holder, ticket(number), *words([command])]


def elements(engine: LocalEngine, **options) -> list[bytes]:
    return engine("LRANGE q 0 -1", **options).split(b"\r\n")[2::2]


@pytest.fixture
def engine() -> LocalEngine:
    local = LocalEngine(value_limit_bytes=100)
    local("RPUSH q a b c")
    return local


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "pop",
    ["LPOP q", "rpop q", "LPOP q 2", "RPOP q 9", "BLPOP none q 0", "BRPOP q 0", "LMPOP 2 none q LEFT COUNT 2",
     "LMPOP 1 q right", "BLMPOP 0 2 left q RIGHT COUNT 3", "BLMPOP 0 1 q left", "LPOP none", "LPOP q 0", "LPOP q x"],
)  # fmt: skip
def test_a_kept_pop_has_the_usual_reply_and_can_be_undone(pop, protocol):
    plain, kept, options = LocalEngine(), LocalEngine(), {"db": 3, "protocol": protocol}
    values = [b"", b"$1\r\nb", b"c"]
    for each in (plain, kept):
        each(b"RPUSH", b"q", *values, **options)
    before = kept("LRANGE q 0 -1", **options)
    assert kept(*keep(1, pop), **options) == plain(pop, **options)
    assert kept("LRANGE q 0 -1", **options) == plain("LRANGE q 0 -1", **options)
    kept(RECOVER, b"n1")
    assert (kept("LRANGE q 0 -1", **options), kept.private_records) == (before, 0)


def test_only_the_unreleased_elements_of_the_holder_return_and_in_order(engine):
    engine("RPUSH q d e")
    for command in (keep(1, "LPOP q"), keep(2, "LPOP q"), keep(1, "LPOP q", b"n10"), keep(3, "LPOP q")):
        engine(*command)
    engine(RELEASE, b"n1", ticket(2))
    assert [engine(RECOVER, b"n1"), engine(RECOVER, b"n1")] == [b":2\r\n", b":0\r\n"]
    assert (elements(engine), engine.engine.kept_pops.holders) == ([b"a", b"d", b"e"], {b"n10"})


def test_a_new_leader_finds_the_holders_and_returns_their_elements_in_parts(engine):
    engine("RPUSH", "q", *range(300))
    before = elements(engine)
    for number in range(300):
        engine(*keep(number, "LPOP q"))
    engine(*keep(1, "RPOP q", b"n10"))
    leader = LocalEngine(tables=(engine.follower, engine.table))
    leader.entries = engine.entries
    leader.engine.kept_pops.find_holders()
    assert leader.engine.kept_pops.holders == {b"n1", b"n10"}
    assert [leader(RECOVER, b"n1") for _ in range(3)] == [b":128\r\n", b":128\r\n", b":44\r\n"]
    assert elements(leader) == before[:-1]


def test_a_holder_is_not_forgotten_while_its_record_is_uncommitted(engine):
    engine.submit([keep(1, "LPOP q")])
    engine(RECOVER, b"n1")
    assert engine.engine.kept_pops.holders == {b"n1"}


def test_a_woken_pop_is_kept_and_a_returned_element_wakes_the_next(engine):
    first, second = engine.submit([keep(1, "BLPOP new 0")]), engine.submit([words(["BLPOP new 0"])])
    engine("RPUSH new job")
    assert first.reply.endswith(b"job\r\n")
    assert second.reply is None
    assert [engine(RETURN, b"n1", ticket(1)) for _ in range(2)] == [b":1\r\n", b":0\r\n"]
    assert (second.reply, engine("LLEN new")) == (first.reply, b":0\r\n")


def test_a_return_prevents_a_pop_that_is_still_waiting(engine):
    abandoned, other = engine.submit([keep(1, "BLPOP new 0")]), engine.submit([words(["BLPOP new 0"])])
    engine(RETURN, b"n1", ticket(1))
    engine("RPUSH new job")
    assert abandoned.reply.startswith(b"-ERR")
    assert other.reply.endswith(b"job\r\n")


def test_elements_whose_key_has_another_type_are_dropped_with_an_error(engine, caplog):
    engine(*keep(1, "LPOP q 2"))
    engine("SET q text")
    assert (engine(RECOVER, b"n1"), engine("GET q"), engine.private_records) == (b":0\r\n", b"$4\r\ntext\r\n", 0)
    assert "dropping 2 popped elements" in caplog.text


@pytest.mark.parametrize("values", [[b"x" * 60] * 2, [b""] * 10_001], ids=["bytes", "elements"])
def test_a_pop_that_is_too_large_to_keep_is_refused(engine, values):
    engine(b"RPUSH", b"large", *values)
    assert b"use a lower count" in engine(*keep(1, "LPOP large 20000"))
    assert engine("LLEN large") == b":%d\r\n" % len(values)


def test_a_script_cannot_call_the_internal_commands(engine):
    assert b"Unknown Redis command" in engine(b"EVAL", b"return redis.call(ARGV[1], 'n1')", b"0", RECOVER)
