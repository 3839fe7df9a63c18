"""MULTI is one transaction, and WATCH sees every change. `test_differential` compares the replies with Redis."""

from __future__ import annotations

import pytest

from fastkv._core.frontend.acl import Grants
from fastkv.api.redis.replies import NULL_ARRAY, OK, CommandError
from fastkv.service.principal import Caller
from fastkv.version import PROTOCOL_VERSION
from tests.api.redis.conftest import connected


@pytest.fixture(params=[PROTOCOL_VERSION, 5], ids=["current", "older cluster"])
def conn(request):
    with connected(request.param) as client:
        yield client


async def send_all(client, *commands):
    return [await client.send(command) for command in commands]


@pytest.mark.parametrize("conn", [PROTOCOL_VERSION], indirect=True)
def test_commands_on_all_keys_run_in_the_transaction(conn):
    for command in ("SET old 1", "MULTI", "FLUSHDB", "SET a 1", "KEYS *", "DBSIZE", "RANDOMKEY", "SCAN 0", "ECHO x"):
        conn(command)
    assert conn("EXEC") == [OK, OK, [b"a"], 1, b"a", [b"0", [b"a"]], b"x"]


def test_64_clients_count_in_transactions(conn):
    clients = [conn.another() for _ in range(64)]
    counted = conn.wait(*(send_all(client, *["MULTI", "INCR n", "EXEC"] * 5) for client in clients))
    assert sorted(reply[0] for replies in counted for reply in replies[2::3]) == list(range(1, 321))


def test_each_command_sees_the_earlier_ones(conn):
    conn("SET k ........")
    conn.wait(*(send_all(conn.another(), f"SETRANGE k {place} {place}", "APPEND k x") for place in range(8)))
    assert conn("GET k") == b"01234567xxxxxxxx"


def test_only_one_watcher_of_a_key_commits(conn):
    clients = [conn.another() for _ in range(8)]
    conn.wait(*(send_all(client, "WATCH n", "MULTI", "INCR n") for client in clients))
    results = conn.wait(*(client.send("EXEC") for client in clients))
    assert sorted(results, key=lambda result: result is NULL_ARRAY) == [[1], *[NULL_ARRAY] * 7]


def test_a_denied_command_discards_the_transaction(conn):
    grants = Grants("producer")
    grants.replace([], [(b"a", b"b")])
    producer = conn.another()
    producer.session.set_caller(Caller("producer", grants))
    assert conn.wait(send_all(producer, "MULTI", "SET a 1", "EXEC"))[0][-1] == [OK]
    for denied in ("GET a", "SET b 1"):
        assert str(conn.wait(send_all(producer, "MULTI", "SET a 2", denied, "EXEC"))[0][-1]).startswith("NOPERM")
    assert conn("MGET a b") == [b"1", None]


def test_a_transaction_has_one_revision(conn):
    conn("MULTI")
    for command in ("SET a 1", "INCR a", "SET b x EX 10", "APPEND b y", "DEL c"):
        assert conn(command) == "QUEUED"
    before = conn.bench.machine.revision
    assert conn("EXEC") == [OK, 2, OK, 2, 0]
    assert conn.bench.machine.revision == before + 1
    assert (conn("MGET a b"), conn("TTL b")) == ([b"2", b"xy"], 10)


def test_a_command_error_rolls_nothing_back(conn):
    conn("MULTI")
    for command in ("SET a x", "INCR a", "APPEND a y"):
        conn(command)
    first, refusal, last = conn("EXEC")
    assert (first, str(refusal), last) == (OK, "ERR value is not an integer or out of range", 2)


def test_an_expired_key_counts_as_changed(conn):
    conn("PSETEX a 100 x")
    conn("WATCH a")
    conn.pass_time(0.1)
    conn("MULTI")
    conn("SET b 1")
    assert conn("EXEC") is NULL_ARRAY
    assert conn("EXISTS b") == 0


def test_a_created_and_deleted_key_counts_as_changed(conn):
    other = conn.another()
    for key, answer in (("lock", NULL_ARRAY), ("unwatched", [OK])):
        conn("WATCH lock")
        other(f"SET {key} 1")
        other(f"DEL {key}")
        conn("MULTI")
        conn("SET b 1")
        assert conn("EXEC") == answer


def test_another_client_writes_first(conn):
    other = conn.another()
    conn("SET stock 1")
    conn("WATCH stock")
    conn("MULTI")
    conn("DECR stock")
    assert other("DECR stock") == 0
    assert conn("EXEC") is NULL_ARRAY
    assert (conn("GET stock"), conn("INCR stock")) == (b"0", 1)


def test_transaction_size_is_bounded(conn):
    conn("MULTI")
    answers = [conn("SET", "k", "x" * (4 << 20)) for _ in range(4)]
    assert "the limit is 16,777,216 (limits.client_frame_bytes)" in str(answers[-1])
    assert str(conn("EXEC")).startswith("EXECABORT")
    assert conn("EXISTS k") == 0


def test_fast_path_commands_wait_for_exec(conn):
    assert conn.session.fast_path_allowed
    conn("MULTI")
    assert not conn.session.fast_path_allowed
    assert not isinstance(conn("DISCARD"), CommandError)
    assert conn.session.fast_path_allowed


def test_any_of_many_missing_keys_is_noticed(conn):
    conn("WATCH", *range(100))
    conn("WATCH last")
    other = conn.another()
    other("SET 99 v")
    other("DEL 99")
    conn("MULTI")
    conn("SET done 1")
    assert conn("EXEC") is NULL_ARRAY


def test_exec_aborts_if_the_history_is_insufficient(conn):
    conn("WATCH lock")
    other = conn.another()
    other("SET lock v")
    other("DEL lock")
    history = conn.bench.machine.table.history
    history.trim(0, history.now + 1)
    assert history.compacted == conn.bench.machine.revision
    conn("MULTI")
    conn("SET done 1")
    assert conn("EXEC") is NULL_ARRAY
