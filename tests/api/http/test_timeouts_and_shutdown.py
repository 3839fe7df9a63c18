"""How connections end: by a time limit, and with the server."""

import contextlib
import select

import pytest

from fastkv.api import receive_budget
from fastkv.api.http.connection import server
from fastkv.api.http.connection.protocol import State
from tests.api.http.harness import HttpApi, MakeApi, get, put, read_response, receive_all, split_responses

SHORT_S = 0.25

# -- limits of time ---------------------------------------------------------------------------------------------------


@pytest.fixture
def api(make_api: MakeApi, monkeypatch: pytest.MonkeyPatch) -> HttpApi:
    """Start a server that checks its time limits often."""
    monkeypatch.setattr(server, "TICK_S", 0.01)
    monkeypatch.setattr(server, "TIME_LIMITS_S", dict(server.TIME_LIMITS_S))
    return make_api()


def shorten_limits(api: HttpApi, *states: State) -> None:
    """Shorten time limits once a test is set up, so that they cannot expire while the client is still preparing."""
    api.call(lambda: server.TIME_LIMITS_S.update(dict.fromkeys(states, SHORT_S)))


def test_an_idle_connection_is_closed(api: HttpApi) -> None:
    with api.connect() as silent, api.connect() as used:
        used.sendall(get("/livez"))
        read_response(used)
        shorten_limits(api, State.IDLE)
        assert silent.recv(1) == b""
        assert used.recv(1) == b""


@pytest.mark.parametrize(
    "start",
    [b"GET /kv/a HTTP/1.1\r\nHost: [::1]\r\nX-Slow: 1", put("/kv/a", b"v" * 9000)[:-8950], get("/livez") + b"PUT /"],
)
def test_a_request_that_trickles_is_answered_408(api: HttpApi, start: bytes) -> None:
    with api.connect() as connection:
        connection.sendall(start)
        if start.startswith(get("/livez")):
            read_response(connection)
        shorten_limits(api, State.RECEIVING)
        # One byte at a time does not keep it alive.
        top = b""
        while b"\r\n\r\n" not in top:
            if select.select([connection], [], [], 0.01)[0]:
                received = connection.recv(65536)
                assert received, "closed without a response"
                top += received
            else:
                connection.sendall(b"x")
    assert top.startswith(b"HTTP/1.1 408 ")
    assert b"Connection: close" in top


def test_the_wait_for_memory_does_not_count_towards_a_request_s_time(api: HttpApi, monkeypatch) -> None:
    monkeypatch.setattr(receive_budget, "CHECK_S", 3600)
    budget, request = api.server.receive_budget, put("/kv/a", b"v" * 2 * receive_budget.LARGE_BYTES)
    other = budget.reserve(lambda: None)
    api.call(lambda: other.update(budget.limit_bytes))

    def grant_just_before_a_tick() -> list[object]:
        (waiting,) = api.server.connections
        waiting.since -= 3600
        other.release()
        return api.server._timed_out()

    with api.connect() as connection:
        connection.sendall(request[:-1])
        api.until(lambda: any(each.state is State.WORKING for each in api.server.connections))
        assert api.call(grant_just_before_a_tick) == []
        connection.sendall(request[-1:])
        assert read_response(connection)[0].startswith(b"HTTP/1.1 20")


def test_a_request_waiting_for_the_node_is_not_disconnected(api: HttpApi) -> None:
    with api.connect() as connection:
        with api.in_flight(connection, put("/kv/a", b"v")):
            shorten_limits(api, State.IDLE, State.RECEIVING, State.STALLED, State.LINGERING)
            began = api.server.now
            api.until(lambda: api.server.now > began + 2 * SHORT_S)
        assert read_response(connection)[0].startswith(b"HTTP/1.1 201 ")


def test_a_client_that_never_reads_is_disconnected(api: HttpApi) -> None:
    api.request("PUT", "/kv/a", b"v" * 1_000_000)
    with api.connect() as connection:
        connection.sendall(get("/kv/a") * 16)
        api.until(lambda: [each.state for each in api.server.connections] == [State.STALLED])
        shorten_limits(api, State.STALLED)
        api.until(lambda: not api.server.connections)


def test_a_refused_client_that_stays_connected_is_disconnected(api: HttpApi) -> None:
    with api.connect() as connection:
        connection.sendall(b"nonsense\r\n\r\n")
        read_response(connection)
        assert connection.recv(1) == b"", "our half is closed at once"
        shorten_limits(api, State.LINGERING)
        api.until(lambda: not api.server.connections)


# -- closing the server -----------------------------------------------------------------------------------------------


def test_close_flushes_pending_responses(api: HttpApi) -> None:
    with api.connect() as idle, api.connect() as busy:
        with api.in_flight(busy, put("/kv/a", b"v") * 2 + b"GET /kv/c HT", 2):
            api.call(api.node.runtime.stop)
            assert idle.recv(1) == b""
            with pytest.raises(ConnectionRefusedError):
                api.connect()
        received = receive_all(busy)
    assert [status for status, _ in split_responses(received)] == [201, 200]
    assert received.count(b"Connection: close") == 1
    assert api.node.stop() == 0


def test_close_does_not_wait_for_ever(api: HttpApi) -> None:
    with api.connect() as connection, api.in_flight(connection, put("/kv/a", b"v")):
        api.node.wait(api.server.close(grace_s=0.05))
        with contextlib.suppress(ConnectionResetError):
            assert connection.recv(1) == b"", "an end without an answer"


def test_pending_responses_are_sent_after_the_client_stops_sending(api: HttpApi) -> None:
    def answer_and_end_in_one_iteration() -> None:
        (protocol,) = api.server.connections
        protocol.data_received(get("/kv/a") + get("/kv/b"))
        api.node.runtime.node.run_iteration()
        assert protocol.eof_received(), "the loop closes the connection, with what was not written yet"

    with api.connect() as connection:
        api.until(lambda: api.server.connections)
        api.call(answer_and_end_in_one_iteration)
        assert len(split_responses(receive_all(connection))) == 2
