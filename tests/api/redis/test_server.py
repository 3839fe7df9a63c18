"""Redis clients on real sockets: their commands are done in order, and answered in order, however they arrive."""

import socket

import pytest

from fastkv.service.reports.request_metrics import BinaryRequestMetrics
from tests.api.redis.client import OK
from tests.marks import expect_mark


def test_pipelined_commands_are_answered_in_order(served):
    client = served.connect()
    client.send("GET k", "DEL k", "NONSENSE 1", b"get 'k'\r\n", "DEL a b c")
    nothing, deleted, unknown, typed, several = client.answers(5)
    assert (nothing, deleted, typed, several) == (None, 0, None, 0)
    assert str(unknown).startswith("ERR unknown command 'NONSENSE'")


@expect_mark("read waited for an expiry")
def test_no_read_overtakes_one_of_its_pipeline_that_waits_for_an_expiry(served):
    reader, writer = served.connect(), served.connect()
    reader.send("SET a old EX 100", "SET b old", "GET b", "GET b")
    reader.answers(4)
    with served.stalled():
        served.node.pass_time(200)
        served.submit(reader, "GET a", "GET b")
        served.submit(writer, "MSET a new b new")
    assert reader.answers(2) in ([None, b"old"], [None, b"new"], [b"new", b"new"])


def test_a_protocol_error_is_reported_after_earlier_replies(served):
    client = served.connect()
    client.send("DEL k", b"*1\r\n:1\r\n", "DEL k")
    assert client.answer() == 0
    assert str(client.answer()) == "ERR Protocol error: expected '$', got ':'"
    assert client.ended()


def test_a_half_closed_client_receives_all_replies(served):
    client = served.connect()
    client.send(*["DEL k"] * 50)
    client.socket.shutdown(socket.SHUT_WR)
    assert client.answers(50) == [0] * 50
    assert client.ended()


@pytest.mark.parametrize("first", [b"POST / HTTP/1.1", b"GET /it's HTTP/1.0", b"SET k HTTP/1.1", b"PRI * HTTP/2.0"])
def test_no_http_line_is_executed_as_a_command(served, first):
    browser, client = served.connect(), served.connect()
    browser.send(first + b"\r\n\r\nSET k v\r\n")
    assert (browser.input.read()).startswith(b"HTTP/1.1 400 ")
    client.send("GET k")
    assert client.answer() is None


def test_connections_over_the_limit_get_an_error(share):
    served = share(limits={"connections": 8})
    clients = [served.connect() for _ in range(8)]
    for client in clients:
        client.send("DEL k")
        assert client.answer() == 0
    more = served.connect()
    more.send("PING")
    assert str(more.answer()) == "ERR max number of clients reached"
    assert more.ended()


def test_a_stop_replies_to_the_whole_pipeline_and_closes(serve):
    served = serve()
    busy, idle = served.connect(), served.connect("PING")
    with served.stalled():
        served.submit(busy, "WATCH k", "EXISTS l")
        served.node.call(served.server.stop_reading)
    assert busy.answer() == OK
    assert str(busy.answer()).startswith("NOTDONE the node is shutting down")
    assert (busy.ended(), idle.ended()) == (True, True)


def test_a_client_that_does_not_read_is_not_read(serve, monkeypatch):
    monkeypatch.setattr("fastkv._core.frontend.base_connection.STALL_CHECK_S", 1000)
    served = serve(limits={"output_bytes": 64 << 10, "pipeline_bytes": 64 << 10})
    slow = served.connect(f"SET k {'v' * 100_000}")
    connection = served.session(slow).connection
    slow.send(*["GET k", "CLIENT ID"] * 2500)
    served.node.until(lambda: connection.io_state["events"] == "w")
    assert served.connect()("STRLEN k") == 100_000
    assert slow.answers(400)[::2] == [b"v" * 100_000] * 200


def test_unauthenticated_clients_give_way_at_the_connection_limit(serve, monkeypatch):
    monkeypatch.setattr("fastkv.api.connection_limit.REPLACEABLE_AFTER_S", 0)
    served = serve(limits={"connections": 8}, auth={"enabled": True})
    clients = [served.connect() for _ in range(9)]
    assert clients[0].ended()
    assert clients[-1].replies("PING") == ["NOAUTH"]


def test_commands_are_counted_by_their_names(serve):
    served = serve()
    client = served.connect()
    client.send("MGET a b", "mget a", "GET a", "EXPIRE a x", "nonsense", "CLIENT ID")
    client.answers(6)
    assert served.server.requests.totals + BinaryRequestMetrics(served.node.runtime.node.outbox.stats).totals == {
        ("redis_mget", "OK"): 2,
        ("get", "OK"): 1,
        ("redis_expire", "INVALID_REQUEST"): 1,
        ("other", "INVALID_REQUEST"): 1,
        ("redis_client", "OK"): 1,
    }
