"""MULTI is one transaction, and WATCH sees every change. `test_like_redis` compares the answers with Redis'."""

from __future__ import annotations

from itertools import count

from fastkv._core.codes import Opcode
from fastkv.api.redis.replies import NULL_ARRAY, OK, CommandError
from fastkv.service.principal import UNRESTRICTED
from tests.reference.delete_revisions import group_of
from tests.reference.txn_codec import decode


def test_a_transaction_has_one_revision(say):
    say("MULTI")
    for command in ("SET a 1", "INCR a", "SET b x EX 10", "APPEND b y", "DEL c"):
        assert say(command) == "QUEUED"
    before = say.bench.machine.revision
    assert say("EXEC") == [OK, 2, OK, 2, 0]
    assert say.bench.machine.revision == before + 1
    assert (say("MGET a b"), say("TTL b")) == ([b"2", b"xy"], 10)


def test_a_command_error_rolls_nothing_back(say):
    say("MULTI")
    for command in ("SET a x", "INCR a", "APPEND a y"):
        say(command)
    first, refusal, last = say("EXEC")
    assert (first, str(refusal), last) == (OK, "ERR value is not an integer or out of range", 2)


def test_an_expired_key_counts_as_changed(say):
    say("PSETEX a 100 x")
    say("WATCH a")
    say.pass_time(0.1)
    say("MULTI")
    say("SET b 1")
    assert say("EXEC") is NULL_ARRAY
    assert say("EXISTS b") == 0


def test_a_created_and_deleted_key_counts_as_changed(say):
    other = say.another()
    for key, answer in (("lock", NULL_ARRAY), ("unwatched", [OK])):
        say("WATCH lock")
        other(f"SET {key} 1")
        other(f"DEL {key}")
        say("MULTI")
        say("SET b 1")
        assert say("EXEC") == answer


def overtaken_by(key, say, monkeypatch):
    """Have somebody make and delete a key just before the next transaction that writes gets into the log."""
    write = say.service.write

    def overtaken(caller, opcode, no_key, steps, deliver):
        if decode(steps).compares:
            monkeypatch.undo()
            write(UNRESTRICTED, Opcode.PUT, key, b"1", lambda *answer: None)
            write(UNRESTRICTED, Opcode.DELETE, key, b"", lambda *answer: None)
        write(caller, opcode, no_key, steps, deliver)

    monkeypatch.setattr(say.service, "write", overtaken)


def test_a_key_created_and_deleted_during_exec_counts_as_changed(say, monkeypatch):
    for _ in range(2):      # the first transaction that asks for deletions begins their table
        say("WATCH lock")
        say("MULTI")
        say("SET b 1")
        overtaken_by(b"lock", say, monkeypatch)
        assert say("EXEC") is NULL_ARRAY
        assert say("EXISTS b") == 0


def test_creating_and_deleting_another_key_is_no_conflict(say, monkeypatch):
    alike = next(key for key in (b"%d" % number for number in count()) if group_of(key) == group_of(b"lock"))
    for done, key in enumerate([b"other", b"other", alike], 1):
        say("WATCH lock")
        say("MULTI")
        say("INCR b")
        overtaken_by(key, say, monkeypatch)
        assert say("EXEC") == [done]


def test_another_client_writes_first(say):
    other = say.another()
    say("SET stock 1")
    say("WATCH stock")
    say("MULTI")
    say("DECR stock")
    assert other("DECR stock") == 0
    assert say("EXEC") is NULL_ARRAY
    assert (say("GET stock"), say("INCR stock")) == (b"0", 1)


def test_transaction_size_is_bounded(say):
    say("MULTI")
    answers = [say("SET", "k", "x" * (1 << 20)) for _ in range(5)]
    assert str(answers[-1]) == "ERR the transaction exceeds limits.client_frame_bytes"
    assert str(say("EXEC")).startswith("EXECABORT")
    assert say("EXISTS k") == 0


def test_fast_path_commands_wait_for_exec(say):
    assert say.session.fast_path_allowed
    say("MULTI")
    assert not say.session.fast_path_allowed
    assert not isinstance(say("DISCARD"), CommandError)
    assert say.session.fast_path_allowed


def test_any_of_many_missing_keys_is_noticed(say):
    say("WATCH", *range(100))
    say("WATCH last")
    other = say.another()
    other("SET 99 v")
    other("DEL 99")
    say("MULTI")
    say("SET done 1")
    assert say("EXEC") is NULL_ARRAY


def test_exec_aborts_if_the_history_is_insufficient(say):
    say("WATCH lock")
    other = say.another()
    other("SET lock v")
    other("DEL lock")
    history = say.bench.machine.table.history
    history.trim(0, history.now + 1)
    assert history.compacted == say.bench.machine.revision
    say("MULTI")
    say("SET done 1")
    assert say("EXEC") is NULL_ARRAY
