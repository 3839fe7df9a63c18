"""Pop recovery on one node: kept elements are released after delivery, and otherwise returned once."""

import ctypes
import socket
import struct

import pytest

from fastkv._core.codes import Status
from fastkv._core.redis.connection import pop_tickets
from fastkv.api.redis import pop_delivery
from fastkv.api.redis.commands import databases
from tests.api.redis.client import Client
from tests.api.redis.served import Served
from tests.framework.cluster import eventually

CACHING = ["CLIENT TRACKING ON OPTIN", "CLIENT CACHING YES"]
"""These leave the next command to the session."""
SCRIPT = "EVAL return(redis.call('lpop','q')) 0"
SO_ATTACH_FILTER, SO_DETACH_FILTER = 26, 27
DROP_ALL = struct.pack("HBBI", 0x06, 0, 0, 0)
"""A socket filter with one instruction."""


@pytest.fixture
def served(serve) -> Served:
    served = serve()
    served.connect("RPUSH q a b c")
    return served


@pytest.fixture
def stopped_time(monkeypatch) -> None:
    """Release nothing because of its age."""
    monkeypatch.setattr(pop_tickets, "DELIVERED_POLLS", 10**6)


def kept_records(served: Served) -> int:
    return served.node.call(lambda: len(served.node.runtime.node.commands.engine.copies.find_applied()))


def private_records(served: Served) -> int:
    table = served.machine.table
    return table.key_count - table.user_key_count


def remaining(served: Served) -> list[bytes]:
    served.node.wait(served.server.settle_pops())
    return served.connect().replies("LRANGE q 0 -1")[0]


@pytest.mark.parametrize("version", [None, 11])
@pytest.mark.parametrize("proof", ["pop", "close", "time"])
def test_delivered_elements_are_released(serve, monkeypatch, proof, version):
    monkeypatch.setattr(pop_tickets, "DELIVERED_POLLS", 2 if proof == "time" else 10**6)
    served = serve(version=version)
    worker = served.connect("RPUSH q a b c")
    assert worker.replies("LPOP none", "LPOP q") == [None, b"a"]
    assert proof == "time" or private_records(served) == 1
    if proof == "pop":
        worker("LPOP none")
    elif proof == "close":
        worker.close()
    assert (remaining(served), private_records(served)) == ([b"b", b"c"], 0)


@pytest.mark.usefixtures("stopped_time")
def test_the_commands_with_which_rq_registers_a_job_release_nothing(served):
    worker = served.connect("BLPOP q other 0")
    for commands in ["HGETALL job"], ["INFO"], ["HSET worker beat 1"], ["MULTI", "ZADD started 1 a:1", "EXEC"]:
        worker.replies(*commands)
    worker("EVAL return(redis.call('incr','n')) 0")
    served.node.call(served.server.pops._poll)
    worker("SET after the-poll")
    assert kept_records(served) == 1
    worker.close()


@pytest.mark.usefixtures("stopped_time")
@pytest.mark.parametrize("release", [["LPUSH q a"], ["MULTI", "HDEL held a", "LPUSH q a", "EXEC"], ["EXPIRE q 30"]])
def test_a_write_to_the_same_key_commits_together_with_the_release(served, release):
    worker = served.connect("BLPOP q 0")
    entries = served.machine.applied_index
    worker.replies(*release)
    assert (kept_records(served), served.machine.applied_index - entries) == (0, 1)


@pytest.mark.usefixtures("stopped_time")
@pytest.mark.parametrize(
    ("commands", "is_kept"),
    [(["SPOP s"], True), (["ZPOPMIN z"], True), (["BZMPOP 0 1 z MIN"], True), ([SCRIPT], True),
     (["MULTI", "LPOP q", "LLEN q", "EXEC"], True), (["WATCH q", "MULTI", "LPOP q", "EXEC"], True),
     ([*CACHING, "SPOP s"], True), ([*CACHING, SCRIPT], True),
     (["MULTI", "LPOP q", "SET k v", "EXEC"], False), (["LMOVE q other LEFT LEFT"], False),
     (["BLPOP a:AVAILABLE 0"], False), (["LMPOP 1 a:AVAILABLE LEFT"], False),
     (["MULTI", "LPOP a:AVAILABLE", "EXEC"], False), (["WATCH q", "MULTI", "LPOP a:AVAILABLE", "EXEC"], False),
     (["BLPOP {limiter}:semaphore:a 0"], False)],
)  # fmt: skip
def test_what_is_kept(served, commands, is_kept):
    worker = served.connect("SADD s a", "ZADD z 1 a", "RPUSH a:AVAILABLE 0", "RPUSH {limiter}:semaphore:a 1")
    revision = served.machine.revision
    worker.replies(*commands)
    assert (served.machine.revision - revision, kept_records(served)) == (1, is_kept)
    worker.close()
    served.node.wait(served.server.settle_pops())
    assert (served.machine.revision - revision, private_records(served)) == (1, 0)


@pytest.mark.usefixtures("stopped_time")
def test_a_release_whose_batch_is_refused_is_sent_again(served):
    worker, ingress = served.connect("LPOP q"), served.node.runtime.node.commands.ingress
    with served.stalled():
        served.submit(worker, "LPOP q")
        served.node.call(lambda: ingress.refuse_open_writes(Status.OVERLOADED))
    assert isinstance(worker.answer(), Exception)
    assert (remaining(served), private_records(served)) == ([b"b", b"c"], 0)


@pytest.mark.usefixtures("stopped_time")
def test_a_flush_in_batches_drops_the_copies_from_an_emptied_list(served, monkeypatch):
    monkeypatch.setattr(databases, "_exceeds_memory", lambda *_: True)
    worker = served.connect("LPOP q 3")
    assert kept_records(served) == 1
    served.connect("FLUSHDB")
    eventually(lambda: kept_records(served) == 0, within_s=30, what="the copies to be dropped")
    assert worker.replies("EXISTS q") == [0]


def test_clients_cannot_send_the_internal_commands(served):
    client = served.connect()
    client.send("pop:recover node", "pops:recover node")
    assert [str(reply)[:19] for reply in client.answers(2)] == ["ERR unknown command"] * 2


def test_a_pop_of_many_elements(served):
    client = served.connect()
    client("RPUSH", "many", *range(30_000))
    assert len(client("LPOP many 30000")) == 30_000


@pytest.mark.parametrize("fault", ["closed", "unknown outcome"])
@pytest.mark.parametrize(
    ("version", "before", "pops", "count"),
    [(None, [], ["RPOP q", "RPOP q"], 2), (None, [], ["BLPOP q 0"], 1), (None, CACHING, ["RPOP q 2"], 2),
     (None, CACHING, ["BLPOP q 0"], 1), (None, [], [SCRIPT], 1), (None, ["MULTI", "LPOP q", "RPOP q"], ["EXEC"], 2),
     (None, ["WATCH q", "MULTI", "LPOP q"], ["EXEC"], 1), (11, [], ["RPOP q", "RPOP q"], 2),
     (11, [], ["BLPOP q 0"], 1)],
)  # fmt: skip
def test_undelivered_elements_are_returned_once_and_in_order(serve, version, before, pops, count, fault):
    served = serve(version=version)
    worker = served.connect("RPUSH q a b c")
    worker.send(*before)
    worker.answers(len(before))
    session, log = served.session(worker), served.node.runtime.log
    with served.node.commits_held():
        index = log.last_index
        worker.send(*pops)
        served.node.until(lambda: log.last_index > index)
        if fault == "closed":
            served.node.call(session.connection.close)
            assert worker.ended()
        else:
            served.node.pass_ticks(10)
            assert str(worker.answer()).startswith("UNCERTAIN")
    assert (remaining(served), kept_records(served)) == ([b"a", b"b", b"c"], 0)
    assert served.node.runtime.node.pop_recovery.returned_count == count


@pytest.mark.parametrize("is_reading", [False, True])
def test_a_pop_that_commits_after_the_client_has_stopped_sending_returns_unless_it_still_reads(served, is_reading):
    worker = served.connect("PING")
    connection = served.session(worker).connection
    with served.node.commits_held():
        served.submit(worker, "LPOP q")
        if is_reading:
            worker.socket.shutdown(socket.SHUT_WR)
        else:
            worker.close()
        served.node.until(lambda: not connection.may_wait)
    assert not is_reading or (worker.answer(), worker.ended()) == (b"a", True)
    assert remaining(served) == [b"a", b"b", b"c"][is_reading:]


@pytest.mark.parametrize("ending", ["QUIT", "shutdown"])
def test_a_reply_that_is_still_being_sent_when_the_connection_closes_does_not_return(served, ending):
    worker, job = served.connect(), bytes(16 << 20)
    worker("LPUSH", "q", job)
    connection = served.session(worker).connection
    worker.send("LPOP q", *["QUIT"] * (ending == "QUIT"))
    served.node.until(lambda: connection.unread > 0)
    if ending == "shutdown":
        worker.socket.shutdown(socket.SHUT_WR)
    assert worker.answer() == job
    assert remaining(served) == [b"a", b"b", b"c"]


def drop_packets(client: Client) -> None:
    """Let a client's socket ignore all that it receives, as if its machine had failed."""
    program = ctypes.create_string_buffer(DROP_ALL)
    client.socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(program)))


@pytest.mark.integration
def test_an_element_returns_if_the_machine_of_its_client_has_vanished(serve):
    served = serve(server={"tcp_keepalive_s": 1})
    vanished, other = served.connect(), served.connect()
    vanished.send("BLPOP q 0")
    other.until_blocked(1)
    drop_packets(vanished)
    assert other.replies("RPUSH q job", "BLPOP q 60") == [1, [b"q", b"job"]]


@pytest.mark.usefixtures("stopped_time")
def test_a_stopping_node_lets_a_worker_register_its_job_but_not_pop_again(served, monkeypatch):
    monkeypatch.setattr(pop_delivery, "REGISTER_TIMEOUT_S", 600)
    worker, second = served.connect("BLPOP q 0"), served.connect("PING")
    served.node.call(served.server.stop_reading)
    assert [worker("HGETALL job"), second("HSET unacked job a")] == [[], 1]
    worker.send("BLPOP q 0")
    assert (worker.ended(), second.ended()) == (True, True)
    assert (remaining(served), private_records(served)) == ([b"b", b"c"], 0)
