"""The copies of popped elements on the leader: what is kept, and what becomes of it."""

import pytest

from fastkv._core.codes import Kind
from fastkv._core.log.command import encode_command
from fastkv._core.redis.leader.pop_copies import CANCEL, RECOVER, RELEASE, RETURN, TICKET_SET
from fastkv.wire.requests import Delete, Increment, Txn, complete, encode_txn
from tests.core.redis.local import LaggingEngine, LocalEngine, single_entry, words

NODE, OTHER = 7, 8
LONG = b"x" * 3000
SIDEKIQ = "local job = redis.call('zrange', 'z', 0, 0)[1]; redis.call('zrem', 'z', job); return job"
HUEY = "local due = redis.call('zrangebyscore', 'z', 0, 2); redis.call('zremrangebyscore', 'z', 0, 2); return due"


def ticket(number: int, holder: int = NODE) -> dict:
    return {"ticket": (holder, 64 + number)}


def command(name: bytes, *numbers: int, holder: int = NODE) -> list[bytes]:
    sets = b"".join(TICKET_SET.pack(1 + number // 64, 1 << number % 64) for number in numbers)
    return [name, holder.to_bytes(8, "little"), sets]


def settle(engine: LocalEngine, name: bytes, *numbers: int, holder: int = NODE) -> int:
    """Repeat an internal command until it is complete, and return the number of returned elements."""
    total, more = 0, 1
    while more:
        count, *rest = map(int, engine(*command(name, *numbers, holder=holder)).split(b":")[1:])
        total, more = total + count, any(rest)
    return total


def elements(engine: LocalEngine, key: str = "q") -> list[bytes]:
    return engine("LRANGE", key, 0, -1).split(b"\r\n")[2::2]


def contents(engine: LocalEngine, **options) -> list[bytes]:
    return [engine(read, **options) for read in ("LRANGE q 0 -1", "ZRANGE z 0 -1 WITHSCORES", "SORT s ALPHA")]


def filled(engine: LocalEngine, **options) -> LocalEngine:
    engine(b"RPUSH", b"q", b"a", b"b", b"c", **options)
    engine(b"ZADD", b"z", b"-inf", b"", b"0.1", b"$1\r\nb", b"1e300", LONG, **options)
    engine(b"SADD", b"s", b"1", b"2", b"3", **options)
    return engine


def next_leader(engine: LocalEngine) -> LocalEngine:
    engine.follower.effects.outcomes = []
    leader = LocalEngine(tables=(engine.follower, engine.table))
    leader.entries, leader.now_ms = engine.entries, engine.now_ms
    return leader


@pytest.fixture
def engine() -> LocalEngine:
    return filled(LocalEngine())


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "pop",
    ["LPOP q", "rpop q", "LPOP q 2", "RPOP q 9", "BLPOP none q 0", "BRPOP q 0", "LMPOP 2 none q LEFT COUNT 2",
     "BLMPOP 0 2 left q RIGHT COUNT 3", "LPOP none", "LPOP q 0", "LPOP q x", "LPOP z", "ZPOPMIN z", "ZPOPMAX z 2",
     "ZPOPMIN z 9", "BZPOPMIN none z 0", "BZPOPMAX z 0", "ZMPOP 1 z MAX COUNT 2", "BZMPOP 0 2 none z MIN", "SPOP s",
     "SPOP s 2", "SPOP s 9", "SPOP s 0"],
)  # fmt: skip
def test_a_kept_pop_has_the_usual_reply_and_can_be_undone(pop, protocol):
    options = {"db": 3, "protocol": protocol}
    plain, kept = filled(LocalEngine(), **options), filled(LocalEngine(), **options)
    before, records = contents(kept, **options), kept.private_records
    assert kept(pop, **ticket(1), **options) == plain(pop, **options)
    assert contents(kept, **options) == contents(plain, **options)
    settle(kept, RECOVER)
    assert (contents(kept, **options), kept.engine.copies.holders) == (before, {})
    assert kept.private_records == records


@pytest.mark.parametrize(
    ("commands", "count"),
    [(["LPOP q", "LLEN q", "RPOP q", "SPOP s", "ZPOPMIN z", "LPOP q", "LPOP s", "PING"], 5),
     (["LPOP q", "SET taken 1"], 0), (["RPUSH other a", "LPOP q"], 0), (["ZRANGE z 0 -1", ["ZREM", "z", ""]], 0),
     ([["EVAL", SIDEKIQ, 0], "LPOP q"], 2)],
)  # fmt: skip
def test_a_transaction_is_kept_if_it_only_pops_and_reads(engine, commands, count):
    before = contents(engine)
    engine.multi(*commands, **ticket(1))
    assert settle(engine, RETURN, 1) == count
    assert (contents(engine) == before) == (count > 0)


@pytest.mark.parametrize(
    ("script", "count"),
    [(SIDEKIQ, 1), (HUEY, 1), ("return {redis.call('lpop', 'q'), redis.call('spop', 's', 2)}", 3),
     ("redis.call('lpop', 'q'); return redis.call('lpop', 'q')", 0), ("return redis.call('zrem', 'z', '')", 0),
     ("local job = redis.call('lpop', 'q'); redis.call('hset', 'taken', job, 1); return job", 0),
     ("redis.call('lpop', 'q'); error('a')", 0), ("return redis.call('zremrangebyrank', 'z', 0, -1)", 0)],
)  # fmt: skip
def test_a_script_is_kept_if_it_only_removes_what_it_returns(engine, script, count):
    before = contents(engine)
    engine("EVAL", script, 0, **ticket(1))
    assert settle(engine, RETURN, 1) == count
    assert (contents(engine) == before) == (count > 0)


def test_a_batch_of_pops_has_one_record(engine):
    engine("RPUSH", "many", *range(128))
    engine("LPOP many")
    records, entries = engine.private_records, engine.entries
    for number in range(64):
        engine.submit([words(["LPOP many"])], **ticket(number))
    engine.run()
    assert (engine.private_records - records, engine.entries - entries) == (1, 1)


@pytest.mark.parametrize("padding", [b"", LONG], ids=["short", "long"])
def test_only_the_unreleased_elements_of_the_holder_return_and_in_order(padding):
    engine, jobs = LocalEngine(), [b"%d" % number + padding * (number % 2) for number in range(200)]
    engine(b"RPUSH", b"q", *jobs)
    for number in range(199):
        engine("LPOP q", **ticket(number))
    engine("LPOP q", **ticket(1, OTHER))
    released = [1, 2, *range(60, 140)]
    settle(engine, RELEASE, *released)
    leader = next_leader(engine)
    assert [settle(leader, RECOVER), settle(leader, RECOVER)] == [199 - len(released), 0]
    assert elements(leader) == [job for number, job in enumerate(jobs[:-1]) if number not in released]
    assert list(leader.engine.copies.holders) == [OTHER]


def test_a_release_sees_the_entries_in_flight():
    engine = filled(LaggingEngine())
    for number in range(3):
        engine.propose("LPOP q", **ticket(number))
    engine.propose(command(RELEASE, 0, 2))
    engine.propose(command(RECOVER))
    assert (len(engine.in_flight), engine.forced_drains) == (5, 0)
    engine.drain()
    assert elements(engine) == [b"b"]


def test_a_woken_pop_is_kept_and_a_returned_element_wakes_the_next(engine):
    first, second = engine.submit([words(["BLPOP new 0"])], **ticket(1)), engine.submit([words(["BLPOP new 0"])])
    engine("RPUSH new job")
    assert (first.reply.endswith(b"job\r\n"), second.reply) == (True, None)
    assert [settle(engine, RETURN, 1), settle(engine, RETURN, 1)] == [1, 0]
    assert (second.reply, engine("LLEN new")) == (first.reply, b":0\r\n")


def test_a_cancellation_prevents_a_pop_that_is_still_waiting(engine):
    abandoned, other = [engine.submit([words(["BLPOP new 0"])], **ticket(number)) for number in (1, 2)]
    settle(engine, CANCEL, 1)
    engine("RPUSH new job")
    assert abandoned.reply.startswith(b"-ERR")
    assert other.reply.endswith(b"job\r\n")
    assert (settle(engine, RECOVER), engine.engine.copies.holders) == (1, {})


def test_a_member_that_was_added_again_keeps_its_new_score(engine):
    engine("ZADD new 1 a")
    engine("ZPOPMIN new", **ticket(1))
    engine("ZADD new 2 a")
    settle(engine, RECOVER)
    assert engine("ZSCORE new a") == b"$1\r\n2\r\n"


@pytest.mark.parametrize("is_new_leader", [False, True])
@pytest.mark.parametrize("pop", ["LPOP q", "LPOP q 3"])
@pytest.mark.parametrize("deletion", ["DEL q", "UNLINK other q", "EVAL return(redis.call('del','q')) 0", "FLUSHDB"])
def test_a_deleted_list_does_not_come_back(engine, deletion, pop, is_new_leader):
    engine("RPUSH q spared", db=1)
    engine(pop, **ticket(1))
    engine("LPOP q", db=1, **ticket(2))
    leader = next_leader(engine) if is_new_leader else engine
    leader.multi(deletion, "RPUSH q new")
    leader("LPOP q", **ticket(3))
    assert settle(next_leader(leader), RECOVER) == 2


def test_a_deletion_affects_only_the_earlier_pops_of_its_entry(engine):
    for number, each in enumerate(["LPOP q", "DEL q", "RPUSH q new", "LPOP q"]):
        engine.submit([words([each])], **ticket(number))
    settle(engine, RECOVER)
    assert elements(engine) == [b"new"]


def apply_native(engine: LocalEngine, kind: Kind, key: bytes, value: bytes = b"", **options) -> None:
    engine.apply(single_entry(kind, encode_command(kind, key, value, **options)))


def steps(*then) -> bytes:
    return complete(encode_txn(Txn(then=then)))


@pytest.mark.parametrize("is_new_leader", [False, True])
@pytest.mark.parametrize("pop", ["LPOP q", "LPOP q 3"])
@pytest.mark.parametrize(
    "deletion",
    [
        (Kind.ENTRY_DELETE, b"q"),
        (Kind.ENTRY_DELETE_RANGE, b"p", b"r"),
        (Kind.ENTRY_DELETE_RANGE, b"\0", b""),
        (Kind.ENTRY_TXN, b"", steps(Delete(b"q"))),
    ],
)
def test_a_list_that_another_api_has_deleted_does_not_come_back(engine, deletion, pop, is_new_leader):
    engine(pop, **ticket(1))
    apply_native(engine, *deletion)
    leader = next_leader(engine) if is_new_leader else engine
    leader("RPUSH q new")
    leader("LPOP q", **ticket(2))
    leader = next_leader(leader)
    settle(leader, RECOVER)
    assert elements(leader) == [b"new"]


def test_an_emptied_list_comes_back_unless_another_api_has_deleted_it_after_the_pop(engine):
    apply_native(engine, Kind.ENTRY_DELETE, b"new")
    engine.submit([words(["RPUSH new a"])])
    engine("LPOP new", **ticket(1))
    apply_native(engine, Kind.ENTRY_DELETE, b"new", db=1)
    apply_native(engine, Kind.ENTRY_DELETE, b"new", compare=1)
    apply_native(engine, Kind.ENTRY_DELETE_RANGE, b"a", b"new")
    apply_native(engine, Kind.ENTRY_TXN, b"", steps(Delete(b"new"), Increment(b"q", 1)))      # fails
    assert settle(next_leader(engine), RECOVER) == 1


@pytest.mark.parametrize("pop", ["LPOP q", "SPOP s", "ZPOPMIN z"])
def test_a_key_that_other_pops_have_emptied_comes_back(engine, pop):
    engine(pop, **ticket(1))
    engine(f"{pop} 2")
    assert settle(engine, RECOVER) == 1


@pytest.mark.parametrize(("waited_ms", "ttl"), [(4000, b":6\r\n"), (10_000, b":-2\r\n")])
def test_a_list_keeps_its_ttl(engine, waited_ms, ttl):
    engine("EXPIRE q 10")
    engine("LPOP q 3", **ticket(1))
    engine.now_ms += waited_ms
    settle(engine, RECOVER)
    assert engine("TTL q") == ttl


def test_a_list_that_has_expired_since_the_pop_does_not_come_back(engine):
    engine("LPOP q", **ticket(1))
    engine("EXPIRE q 1")
    engine.now_ms += 1000
    engine("RPUSH q new")
    engine("LPOP q", **ticket(64))
    settle(engine, RECOVER)
    assert elements(engine) == [b"new"]


def test_a_replaced_key_stays_as_it_is(engine):
    engine("LPOP q 2", **ticket(1))
    engine("SET q text")
    assert (settle(engine, RECOVER), engine("GET q"), engine.engine.copies.holders) == (0, b"$4\r\ntext\r\n", {})


@pytest.mark.parametrize(("count", "nbytes"), [(50_000, 5), (60, 100_000)])
@pytest.mark.parametrize("pop", ["LPOP", "RPOP"])
def test_a_large_pop_returns_in_several_requests(pop, count, nbytes):
    engine, jobs = LocalEngine(), [(b"%d" % number).ljust(nbytes) for number in range(count)]
    engine(b"RPUSH", b"q", *jobs)
    assert engine(pop, "q", count, **ticket(1)).startswith(b"*%d\r\n" % count)
    entries = engine.entries
    assert settle(engine, RETURN, 1) == count
    assert (engine.entries - entries > 2, elements(engine) == jobs) == (True, True)


def test_a_pop_whose_copy_exceeds_the_entry_is_refused_whole():
    engine = LocalEngine(entry_bytes=1 << 20)
    for _ in range(6):
        engine(b"RPUSH", b"q", bytes(100_000))
    assert b"limits." in engine("LPOP q 6", **ticket(1))
    assert (engine("LLEN q"), engine.engine.copies.holders) == (b":6\r\n", {})


def test_a_full_database_can_be_drained_and_gets_its_elements_back(engine):
    engine.set_quota(1)
    assert engine("RPUSH q d").startswith(b"-OOM")
    engine("LPOP q 3", **ticket(1))
    settle(engine, RECOVER)
    assert elements(engine) == [b"a", b"b", b"c"]


def test_a_script_cannot_call_the_internal_commands(engine):
    assert b"Unknown Redis command" in engine(b"EVAL", b"return redis.call(ARGV[1], 'n1')", b"0", RECOVER)
