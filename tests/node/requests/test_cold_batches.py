"""Requests for cold keys share their fetches and their syncs, and reads of other keys wait for neither."""

import pytest

from fastkv._core.codes import Kind, Opcode, Status
from fastkv._core.log.as_user import encode_user
from fastkv.kv import read_ahead
from tests.core.transactions import do, transaction
from tests.kv.machine import put
from tests.node.conftest import Bench
from tests.node.peers import append
from tests.node.single import settled_alone

KEYS = [b"cold:%d" % number for number in range(20)]
SCRIPT = b"return redis.call('APPEND', ARGV[1], 'x')"


def make_cold(bench: Bench) -> None:
    """Leave the keys with the prefix `cold`, and the pages of all collections, only on disk."""
    bench.machine.checkpointer.start()
    bench.store.complete()
    bench.store._is_cold = lambda key: key.startswith((b"cold", b"\xff\xffp"))


def settle(bench: Bench) -> None:
    """Complete what needs no fetch."""
    for _ in range(3):
        bench.sync()


def finish_fetch(bench: Bench) -> None:
    bench.store.step()
    bench.node.run_iteration()


def count_fetches(bench: Bench) -> int:
    """Run until no fetch is left, and return how many the node has made since its start."""
    settle(bench)
    while bench.store.jobs:
        finish_fetch(bench)
        settle(bench)
    return bench.machine.disk_reader.done


def send(bench: Bench, *commands: list[bytes], writes: bool = True):
    """Send one command, or several as a transaction, from a client of its own."""
    answers, ingress = [], bench.node.commands.ingress
    batch = ingress.open_writes() if writes else ingress.open_reads()
    request_id = bench.sink.expect(lambda *answer: answers.append(answer))
    batch.add(bench.sink, request_id, list(commands), client_id=request_id, watches=[] if commands[1:] else None)
    return answers


@pytest.fixture
def leader() -> Bench:
    """Return a node with a string, and a hash that has pages, for each of KEYS."""
    made = settled_alone()
    for key in KEYS:
        made.put(key, b"v")
        fields = [part for number in range(30) for part in (b"%d" % number, bytes(90))]
        send(made, [b"HSET", key + b":hash", *fields])
        settle(made)
    assert made.machine.table.private_count > len(KEYS)
    make_cold(made)
    return made


@pytest.mark.parametrize(
    ("commands", "depth"),
    [
        pytest.param(lambda key: [[b"SET", key, b"new"]], 1, id="string"),
        pytest.param(lambda key: [[b"MSET", b"hot", b"1", key, b"new", key + b":other", b"2"]], 1, id="several keys"),
        pytest.param(lambda key: [[b"HSET", key + b":hash", b"7", b"new"]], 3, id="collection"),
        pytest.param(lambda key: [[b"EVAL", SCRIPT, b"0", key]], 1, id="script"),
        pytest.param(lambda key: [[b"INCR", b"hot"], [b"DEL", key], [b"DEL", key + b":other"]], 1, id="transaction"),
    ],
)
def test_redis_writes_that_arrive_singly_share_fetches_and_syncs(leader: Bench, commands, depth: int) -> None:
    answers, syncs = [], leader.log.submitted_ticket
    for key in KEYS:
        answers.append(send(leader, *commands(key)))
        leader.node.run_iteration()
    assert count_fetches(leader) <= 2 * depth       # for the first request, and for all others
    assert leader.log.submitted_ticket - syncs <= 2
    assert [answer[0] for (answer,) in answers] == [Status.OK] * len(KEYS)


def test_a_dry_run_leaves_no_trace(leader: Bench) -> None:
    activity = leader.node.commands.engine.activity
    hits = activity.hits
    script = b"redis.call('INCR', 'runs') return redis.call('GET', 'runs')"
    answers = [send(leader, [b"SET", KEYS[0], b"new"]), send(leader, [b"EVAL", script, b"0"])]
    count_fetches(leader)
    assert [answer[3] for (answer,) in answers] == [b"+OK\r\n", b"$1\r\n1\r\n"]
    assert activity.hits == hits + 1


def test_an_endless_script_does_not_hold_up_the_request_before_it(leader: Bench) -> None:
    first = send(leader, [b"SET", KEYS[0], b"new"])
    send(leader, [b"EVAL", b"while true do end", b"0"])
    leader.node.run_iteration()
    finish_fetch(leader)
    leader.sync()
    assert first[0][3] == b"+OK\r\n"
    leader.node.stop()


READS = {
    "binary": lambda bench, key: bench.get(key),
    "redis": lambda bench, key: send(bench, [b"GET", key], writes=False),
}


@pytest.mark.parametrize("cold_api", READS)
@pytest.mark.parametrize("hot_api", READS)
def test_reads_share_a_fetch_for_which_no_hot_key_waits(leader: Bench, cold_api: str, hot_api: str) -> None:
    cold = [READS[cold_api](leader, key) for key in KEYS]
    hot = READS[hot_api](leader, b"hot")
    leader.node.run_iteration()
    assert hot
    assert not any(cold)
    assert count_fetches(leader) == 1
    assert [answer[0] for (answer,) in cold] == [Status.OK] * len(KEYS)


def test_a_pipeline_reads_its_collections_together_and_in_order(leader: Bench) -> None:
    replies = []
    batch = leader.node.commands.ingress.open_reads()
    for key in KEYS:
        for command in [b"HSTRLEN", key + b":hash", b"7"], [b"EXISTS", b"hot"]:
            request_id = leader.sink.expect(lambda *answer: replies.append(answer[3]))
            batch.add(leader.sink, request_id, [command], client_id=1)
    assert count_fetches(leader) <= 3
    assert replies == [b":90\r\n", b":0\r\n"] * len(KEYS)


def test_hot_writes_do_not_wait_for_the_fetches_of_reads(leader: Bench) -> None:
    for key in KEYS[:2]:        # one is being fetched, and the other waits for that
        READS["redis"](leader, key)
        leader.node.run_iteration()
    for _ in range(2):
        answers = [send(leader, [b"INCR", b"hot"]), leader.put(b"hot too")]
        settle(leader)
        assert [answer[0] for (answer,) in answers] == [Status.OK] * 2
    assert leader.machine.disk_reader.done == 0


def effects_on(key: bytes) -> tuple[int, bytes]:
    """Return the entry with which a leader logs a SET, whatever the revision."""
    source = settled_alone()
    send(source, [b"SET", key, b"new"])
    settle(source)
    log = source.node.raft.log
    kind, body = log.slice(log.last_index, 1 << 20, 1)[0].batch.entries()[0]
    return kind, (1 << 63).to_bytes(8, "little") + body[8:]


ENTRIES = {
    "put": put,
    "put of a user": lambda key: (Kind.ENTRY_AS_USER, encode_user(1, []) + bytes([Kind.ENTRY_PUT]) + put(key)[1]),
    "transaction": lambda key: transaction([], [do(Opcode.PUT, key)]),
    "redis": effects_on,
}


@pytest.fixture
def follower(three: Bench) -> Bench:
    three.follow()
    three.store._is_cold = lambda key: key.startswith(b"cold")
    return three


@pytest.mark.parametrize("kind", ENTRIES)
def test_a_follower_fetches_for_many_entries_together(follower: Bench, kind: str) -> None:
    for index, key in enumerate(KEYS, 1):
        append(follower, ENTRIES[kind](key), commit=index)
        follower.sync()
    assert count_fetches(follower) == 2     # for the first entry, and for all others
    assert follower.machine.key_count == len(KEYS)


def test_an_entry_is_fetched_before_it_commits_while_the_store_is_cold(follower: Bench) -> None:
    append(follower, put(KEYS[0]), commit=1)
    append(follower, put(KEYS[1]), commit=1)
    count_fetches(follower)
    assert follower.machine.applied_index == 1
    append(follower, put(b"hot"), commit=3)
    assert follower.machine.applied_index == 3


def test_an_entry_does_not_wait_for_the_records_of_later_ones(follower: Bench) -> None:
    append(follower, put(KEYS[0]), commit=1)
    count_fetches(follower)
    append(follower, put(KEYS[1]), commit=1)
    append(follower, put(KEYS[2]), commit=2)
    finish_fetch(follower)
    assert follower.machine.applied_index == 2


def test_reading_ahead_is_limited_and_ends_with_the_cold_keys(follower: Bench) -> None:
    count = 2 * read_ahead.MAX_UNAPPLIED_RECORDS
    append(follower, *(put(b"cold:%d" % number) for number in range(count)), commit=1)
    count_fetches(follower)
    assert len(follower.store._fetched) <= 1 + read_ahead.MAX_UNAPPLIED_RECORDS + 1
    append(follower, put(b"hot"), commit=count + 1)
    assert count_fetches(follower) <= 4
    assert follower.machine.key_count == count + 1
    append(follower, *[put(b"hot")] * read_ahead.WARM_ENTRIES, commit=count + 1 + read_ahead.WARM_ENTRIES)
    append(follower, put(b"cold again"))
    assert not follower.store.jobs
