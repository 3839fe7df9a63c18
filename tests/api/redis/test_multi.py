"""MULTI is one transaction, and WATCH sees every change. `test_differential` compares the replies with Redis."""

from __future__ import annotations

from itertools import count

from fastkv._core.codes import Opcode
from fastkv.api.redis.replies import NULL_ARRAY, OK, CommandError
from fastkv.service.principal import UNRESTRICTED
from tests.reference.delete_revisions import group_of
from tests.reference.txn_codec import decode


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


def overtaken_by(key, conn, monkeypatch):
    """Have somebody make and delete a key just before the next transaction that writes gets into the log."""
    write = conn.service.write

    def overtaken(caller, opcode, no_key, steps, deliver, **options):
        if decode(steps).compares:
            monkeypatch.undo()
            write(UNRESTRICTED, Opcode.PUT, key, b"1", lambda *answer: None)
            write(UNRESTRICTED, Opcode.DELETE, key, b"", lambda *answer: None)
        write(caller, opcode, no_key, steps, deliver, **options)

    monkeypatch.setattr(conn.service, "write", overtaken)


def test_a_key_created_and_deleted_during_exec_counts_as_changed(conn, monkeypatch):
    for _ in range(2):      # the first transaction that asks for deletions begins their table
        conn("WATCH lock")
        conn("MULTI")
        conn("SET b 1")
        overtaken_by(b"lock", conn, monkeypatch)
        assert conn("EXEC") is NULL_ARRAY
        assert conn("EXISTS b") == 0


def test_creating_and_deleting_another_key_is_no_conflict(conn, monkeypatch):
    alike = next(key for key in (b"%d" % number for number in count()) if group_of(key) == group_of(b"lock"))
    for done, key in enumerate([b"other", b"other", alike], 1):
        conn("WATCH lock")
        conn("MULTI")
        conn("INCR b")
        overtaken_by(key, conn, monkeypatch)
        assert conn("EXEC") == [done]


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
    assert str(answers[-1]) == "ERR the transaction exceeds limits.client_frame_bytes"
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
