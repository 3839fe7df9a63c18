"""MULTI is one transaction, and WATCH sees every change. `test_differential` compares the replies with Redis."""

import pytest

from tests.api.redis.client import OK
from tests.api.redis.conftest import LIMITS


@pytest.fixture
def served(share):
    return share(limits=LIMITS)


def test_commands_on_all_keys_run_in_the_transaction(conn):
    conn.replies("SET old 1", "MULTI", "FLUSHDB", "SET a 1", "KEYS *", "DBSIZE", "RANDOMKEY", "SCAN 0", "ECHO x")
    assert conn("EXEC") == [OK, OK, [b"a"], 1, b"a", [b"0", [b"a"]], b"x"]


def test_64_clients_count_in_transactions(served):
    counted = served.concurrently([["MULTI", "INCR n", "EXEC"] * 5] * 64)
    assert sorted(reply[0] for replies in counted for reply in replies[2::3]) == list(range(1, 321))


def test_each_command_sees_the_earlier_ones(served, conn):
    conn("SET k ........")
    served.concurrently([[f"SETRANGE k {place} {place}", "APPEND k x"] for place in range(8)])
    assert conn("GET k") == b"01234567xxxxxxxx"


def test_only_one_watcher_of_a_key_commits(served):
    results = [each[-1] for each in served.concurrently([["MULTI", "INCR n", "EXEC"]] * 8, after="WATCH n")]
    assert sorted(results, key=lambda result: result is None) == [[1], *[None] * 7]


def test_a_denied_command_discards_the_transaction(share):
    served = share(auth={"enabled": True})
    producer = served.bob(write=["a"])
    assert producer.replies("MULTI", "SET a 1", "EXEC")[-1] == [OK]
    for denied in ("GET a", "SET b 1"):
        assert producer.replies("MULTI", "SET a 2", denied, "EXEC")[-1] == "NOPERM"
    assert served.login()("MGET a b") == [b"1", None]


@pytest.mark.usefixtures("frozen_clock")
def test_a_transaction_has_one_revision(served, conn):
    conn("MULTI")
    for command in ("SET a 1", "INCR a", "SET b x EX 10", "APPEND b y", "DEL c"):
        assert conn(command) == b"QUEUED"
    before = served.machine.revision
    assert conn("EXEC") == [OK, 2, OK, 2, 0]
    assert served.machine.revision == before + 1
    assert (conn("MGET a b"), conn("TTL b")) == ([b"2", b"xy"], 10)


def test_an_expired_key_counts_as_changed(served, conn):
    conn.replies("SETEX a 100 x", "WATCH a")
    served.node.pass_time(100)
    assert conn.replies("MULTI", "SET b 1", "EXEC", "EXISTS b")[2:] == [None, 0]


@pytest.mark.parametrize(("key", "reply"), [("lock", None), (99, None), ("unwatched", [OK])])
def test_a_created_and_deleted_key_counts_as_changed(served, conn, key, reply):
    conn.replies(("WATCH", *range(100)), "WATCH lock")
    served.connect(f"SET {key} 1", f"DEL {key}")
    assert conn.replies("MULTI", "SET b 1", "EXEC")[-1] == reply


def test_transaction_size_is_bounded(conn):
    conn("MULTI")
    answers = [conn("SET", "k", "x" * (4 << 20)) for _ in range(4)]
    assert "the limit is 16,777,216 (limits.client_frame_bytes)" in str(answers[-1])
    assert str(conn("EXEC")).startswith("EXECABORT")
    assert conn("EXISTS k") == 0


def test_exec_aborts_if_the_history_is_insufficient(served, conn):
    conn("WATCH lock")
    served.connect("SET lock v", "DEL lock")
    history = served.machine.table.history
    served.node.call(lambda: history.trim(0, history.now + 1))
    assert history.compacted == served.machine.revision
    assert conn.replies("MULTI", "SET done 1", "EXEC")[-1] is None


@pytest.mark.parametrize(
    ("before", "first"),
    [([], "CLIENT ID"), ([], "SELECT 0"), ([], ("SET", "long", bytes(300_000))), (["WATCH k"], "PING"),
     (["CLIENT TRACKING ON OPTIN", "CLIENT CACHING YES"], "PING")],
)  # fmt: skip
def test_the_connection_keeps_queueing_if_exec_needs_the_session(served, conn, before, first):
    conn.replies(*before, "MULTI", "INCR n", first)
    by_session = served.server.requests.totals.total()
    assert conn.replies(*["INCR m"] * 600) == [b"QUEUED"] * 600
    assert served.server.requests.totals.total() == by_session
    assert b" multi=602 " in served.connect()("CLIENT LIST")
    one, _, *counted = conn("EXEC")
    assert (one, counted) == (1, list(range(1, 601)))


def test_exec_fails_until_each_failed_watch_is_repeated(served, conn):
    for repeated, reply in ("WATCH a", "EXECABORT"), ("WATCH b a", []):
        with served.failing_reads():
            assert conn.replies("PING", "WATCH a b")[1] == "NOTDONE"
        assert conn.replies(repeated, "MULTI", "EXEC") == [OK, OK, reply]
