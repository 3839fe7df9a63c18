"""Below protocol version 8, writes are compare-and-swap transactions. `test_multi` also runs on such a cluster."""

from itertools import count

import pytest

from fastkv._core.codes import MAX_STEPS, Opcode
from fastkv._core.redis import workspace
from fastkv.service.principal import UNRESTRICTED
from tests.api.redis.client import OK
from tests.api.redis.served import Served
from tests.reference.delete_revisions import group_of


@pytest.fixture
def served(share):
    return share(version=5)


def before_commit(served: Served, monkeypatch: pytest.MonkeyPatch, *writes: tuple[int, bytes, bytes]) -> None:
    """Put these writes into the log just before the next transaction."""
    write = served.service.encoded.write

    def overtaken(*arguments, **options):
        monkeypatch.undo()
        for each in writes:
            write(UNRESTRICTED, *each, lambda *reply: None)
        write(*arguments, **options)

    monkeypatch.setattr(served.service.encoded, "write", overtaken)


def create_and_delete(key: bytes) -> list[tuple[int, bytes, bytes]]:
    return [(Opcode.PUT, key, b"1"), (Opcode.DELETE, key, b"")]


def test_a_command_is_retried_after_a_conflict(served, conn, monkeypatch):
    before_commit(served, monkeypatch, (Opcode.PUT, b"k", b"first"))
    assert conn("APPEND k +") == 6
    assert conn("GET k") == b"first+"


def test_concurrent_writes_to_a_key_take_turns(served):
    assert sorted(served.concurrently([["INCR n"]] * 32)) == [[number] for number in range(1, 33)]


def test_single_keys_can_be_written_before_there_are_transactions(serve):
    conn = serve(version=2).connect()
    assert [conn(each) for each in ("SET k v", "APPEND k w", "GET k", "DEL k", "DEL k")] == [OK, 2, b"vw", 1, 0]


def test_a_key_created_and_deleted_during_exec_counts_as_changed(served, conn, monkeypatch):
    for _ in range(2):      # the first transaction that compares deletions creates their table
        conn("WATCH lock"), conn("MULTI"), conn("SET b 1")
        before_commit(served, monkeypatch, *create_and_delete(b"lock"))
        assert conn("EXEC") is None
        assert conn("EXISTS b") == 0


def test_creating_and_deleting_another_key_is_no_conflict(served, conn, monkeypatch):
    alike = next(key for key in (b"%d" % number for number in count()) if group_of(key) == group_of(b"lock"))
    for done, key in enumerate([b"other", b"other", alike], 1):
        conn("WATCH lock"), conn("MULTI"), conn("INCR b")
        before_commit(served, monkeypatch, *create_and_delete(key))
        assert conn("EXEC") == [done]


@pytest.mark.usefixtures("frozen_clock")
def test_a_rewritten_value_keeps_its_deadline_to_the_millisecond(served, conn):
    assert conn("SET k old NX PX 5000") == OK
    served.node.pass_time(3)
    assert (conn("APPEND k new"), conn("PTTL k")) == (6, 2000)
    served.node.pass_time(2.1)
    assert conn("GET k") is None


def test_a_script_is_retried_after_a_conflict(served, conn, monkeypatch):
    before_commit(served, monkeypatch, (Opcode.PUT, b"n", b"41"))
    assert conn("EVAL", "return redis.call('incr', 'n')", 0) == 42


@pytest.mark.parametrize("command", ["RPUSH q job", "BLPOP q 0"])
def test_collections_are_refused(share, command):
    conn = share(version=7).connect()
    assert "until all nodes of the cluster are upgraded" in str(conn(command))
    assert conn("DBSIZE") == 0


def test_mset_and_del_take_as_many_keys_as_a_transaction_has_steps(conn, monkeypatch):
    monkeypatch.setattr(workspace, "MAX_STALL_MS", 60_000)
    keys = [b"%d" % number for number in range(MAX_STEPS)]
    conn("MSET 1 v 2 v kept v")
    assert conn("DEL", *keys) == 2
    assert conn("EXISTS 1 2 kept") == 1
    assert conn("MSET", *[each for key in keys for each in (key, b"v")]) == OK


def test_a_key_that_is_read_and_then_overwritten_is_still_compared(served, conn, monkeypatch):
    before_commit(served, monkeypatch, (Opcode.PUT, b"k", b"first"))
    assert conn("GETSET k second") == b"first"
