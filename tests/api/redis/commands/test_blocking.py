"""Blocking commands on real sockets: how they end, and that no element is lost with its client."""

import socket

import pytest

from fastkv._core.codes import Status
from tests.api.redis.client import Client
from tests.api.redis.served import Served
from tests.marks import expect_mark


def test_a_pipeline_continues_after_its_blocked_command(served):
    worker, producer = served.connect(), served.connect()
    worker.send("PING", "BLPOP q 0", "LLEN q")
    assert worker.answer() == b"PONG"
    producer.until_blocked(1)
    listed, pushed = producer.replies("CLIENT LIST", "RPUSH q a b")
    assert (listed.count(b" flags=b "), pushed) == (1, 2)
    assert worker.answers(2) == [[b"q", b"a"], 1]
    producer.until_blocked(0)


@pytest.mark.parametrize(("reason", "reply"), [("", None), ("TIMEOUT", None), ("ERROR", "UNBLOCKED")])
def test_client_unblock(served, reason, reply):
    worker, admin = served.connect(), served.connect()
    (client,) = worker.replies("CLIENT ID")
    worker.send("BLPOP q 0")
    admin.until_blocked(1)
    assert admin.replies(*[f"CLIENT UNBLOCK {client} {reason}"] * 2, "RPUSH q a") == [1, 0, 1]
    assert str(worker.answer()).split()[0] == str(reply)
    assert worker.replies("BLPOP q 0") == [[b"q", b"a"]]


@pytest.mark.parametrize("end", ["abort", "eof", "early eof", "kill"])
def test_a_closed_connection_stops_waiting(served, end):
    worker, admin = served.connect(), served.connect()
    (client,) = worker.replies("CLIENT ID")
    worker.send(*["SET k v", "CLIENT ID"] * 5, "BLPOP q 0")
    if end != "early eof":
        admin.until_blocked(1)
    if end == "abort":
        worker.close()      # with unread replies, this resets the connection
    elif end == "kill":
        assert admin.replies(f"CLIENT KILL ID {client}") == [1]
    else:
        worker.socket.shutdown(socket.SHUT_WR)
    if end != "abort":
        worker.input.read()
    admin.until_blocked(0)
    assert admin.replies("RPUSH q a", "LLEN q") == [1, 1]


@pytest.mark.parametrize("cause", ["shutdown", "failover"])
def test_a_node_that_stops_serving_does_not_wait_for_a_blocked_command(served, cause):
    worker, admin = served.connect(), served.connect()
    worker.send("BLPOP q 0")
    admin.until_blocked(1)
    if cause == "shutdown":
        served.node.call(served.server.stop_reading)
    else:
        session = served.session(worker)
        served.node.call(lambda: served.server._disconnect(session))
    assert worker.answer() is None
    assert worker.ended()


@expect_mark("pop returned after disconnect")
def pop_and_disconnect(served: Served, worker: Client, pop: str) -> None:
    """Close a connection after the execution of its blocking command, but before the reply."""
    session, log = served.session(worker), served.node.runtime.log
    with served.node.commits_held():
        index = log.last_index
        worker.send(pop)
        served.node.until(lambda: log.last_index > index)
        served.node.call(session.connection.close)
    assert worker.ended()
    served.node.wait(served.server.settle_pops())


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "pop",
    [
        "BLPOP none list 0", "BRPOP list 0", "BLMPOP 0 2 none list LEFT COUNT 2", "BLMPOP 0 1 list RIGHT COUNT 9",
        "BZPOPMIN zset 0", "BZPOPMAX zset 0", "BZMPOP 0 1 zset MAX COUNT 2",
    ],
)  # fmt: skip
def test_elements_for_a_disconnected_client_are_pushed_back(served, conn, pop, protocol):
    conn("SELECT 3"), conn("RPUSH", "list", b"a\r\n$1", b"", b"c"), conn("ZADD zset -inf a 0.1 b 3 c")
    reads = ["LRANGE list 0 -1", "ZRANGE zset 0 -1 WITHSCORES"]
    before, revision = [conn(read) for read in reads], served.machine.revision
    pop_and_disconnect(served, served.connect("SELECT 3", f"HELLO {protocol}"), pop)
    assert ([conn(read) for read in reads], served.machine.revision) == (before, revision + 2)


@pytest.mark.integration
@pytest.mark.parametrize("keeps_pops", [False, True])
def test_an_element_is_returned_once_although_the_return_is_repeated(serve, monkeypatch, keeps_pops):
    served = serve(server={"redis_pop_recovery": keeps_pops})
    conn = served.connect("RPUSH q job")
    recovery = served.node.runtime.node.pop_recovery
    answered, statuses = recovery._answered, [Status.OUTCOME_UNKNOWN]
    monkeypatch.setattr(
        recovery, "_answered", lambda sent, *reply: answered(sent, *(statuses.pop(), 0, 0, b"") if statuses else reply)
    )
    pop_and_disconnect(served, served.connect(), "BLPOP q 0")
    table = served.machine.table
    assert (conn("LLEN q"), statuses, table.key_count - table.user_key_count) == (1, [], 0)


@pytest.mark.parametrize("pop", ["BLPOP q 0", "BLPOP none 0.01", "BLPOP q invalid"])
def test_client_reply_skip_suppresses_one_reply(conn, pop):
    conn.send("RPUSH q a b", "CLIENT REPLY SKIP", pop, "BRPOP q 0")
    assert conn.answers(2) == [2, [b"q", b"b"]]


def test_a_command_can_wait_for_very_many_keys(served, conn):
    workers = served.connect(), served.connect()
    for count, worker in enumerate(workers, 1):
        worker.send(f"BLPOP {' '.join(map(str, range(20_001)))} 0")
        conn.until_blocked(count)
    assert (conn("RPUSH 7 a b"), [each.answer()[1] for each in workers]) == (2, [b"a", b"b"])


@pytest.mark.parametrize("changes", [1, 2])
@pytest.mark.parametrize("timeout_ms", [0, 100_000])
@expect_mark("blocked command gets new permissions")
def test_a_read_of_new_entries_misses_none_when_permissions_change(secured, changes, timeout_ms):
    reader, writer = secured.login(), secured.login("alice", "XADD $ 1-0 old entry")
    reader.send(f"XREAD BLOCK {timeout_ms} STREAMS missing $ $ $")
    for number in range(changes):
        writer("SET other key")      # the leader now notices an earlier change
        writer.until_blocked(1)
        secured.change_users(set="role", name=f"role-{changes}-{timeout_ms}-{number}", read=["*"])
    writer("XADD $ 2-0 new entry")
    assert reader.answer() == [[b"$", [[b"2-0", [b"new", b"entry"]]]]]


def test_a_blocked_command_times_out(conn):
    assert conn.raw("BLPOP q 0.05") == b"*-1\r\n"


def test_permissions_apply_to_blocking_and_unblocking(secured):
    bob, worker, producer = secured.bob(read=["bob*"], write=["bob*"]), secured.login(), secured.login()
    worker.send("CLIENT ID", "BLPOP q 0")
    producer.until_blocked(1)
    assert bob.replies("BLPOP bob q 0", f"CLIENT UNBLOCK {worker.answer()}") == ["NOPERM", 0]
    bob.send("BLPOP bob 0")
    producer.until_blocked(2)
    secured.change_users(set="role", name="web", read=[], write=[])
    assert producer.replies("RPUSH bob job", "RPUSH q job") == [1, 1]
    assert (str(bob.answer()).split()[0], worker.answer()) == ("NOPERM", [b"q", b"job"])
