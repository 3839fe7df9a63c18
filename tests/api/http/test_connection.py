"""A connection: order, keep-alive, upgrades, backpressure, and limits of size and number."""

from __future__ import annotations

import http.client
import select
import socket
import time
from email.utils import parsedate_to_datetime
from unittest import mock

import pytest

from fastkv._core.frontend.request_metrics import RequestStats
from fastkv.api.http import protocol, server
from fastkv.api.http.protocol import State
from fastkv.config import Limits
from fastkv.service.rate_limits import RateLimiterRegistry
from tests.api.http.harness import MakeApi, get, put, read_response, receive_all, release, split_responses
from tests.framework.cluster import eventually

# -- order ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("backwards", [False, True])
def test_pipelined_responses_keep_request_order(make_api: MakeApi, backwards: bool) -> None:
    api = make_api()
    api.service.hold = True
    with api.connect() as connection:
        connection.sendall(b"".join(get(f"/kv/{name}") for name in "abcdefgh"))
        api.until(lambda: len(api.service.held) == 8)
        release(api, backwards=backwards)
        bodies = [read_response(connection)[1] for _ in range(8)]
    assert [body.split(b'"key":"')[1][:1] for body in bodies] == [b"a", b"b", b"c", b"d", b"e", b"f", b"g", b"h"]


def test_a_ready_response_waits_for_earlier_ones(make_api: MakeApi) -> None:
    api = make_api()
    api.service.hold = True
    with api.connect() as connection:
        connection.sendall(get("/kv/a") + get("/livez") + put("/kv/b", b"v") + get("/nowhere") + get("/kv/%"))
        api.until(lambda: len(api.service.held) == 2)
        api.request("GET", "/livez")       # a barrier: replies that were ready have been written
        assert not select.select([connection], [], [], 0)[0]
        release(api, backwards=True)
        statuses = [read_response(connection)[0].split()[1] for _ in range(5)]
    assert statuses == [b"404", b"200", b"201", b"404", b"400"]


def test_responses_of_one_iteration_are_sent_together(make_api: MakeApi) -> None:
    api = make_api()
    api.service.hold = True
    with api.connect() as connection:
        connection.sendall(get("/kv/a") * 16)
        api.until(lambda: len(api.service.held) == 16)
        (served,) = api.server.connections
        transport = served._transport = mock.Mock(wraps=served._transport)
        release(api)
        for _ in range(16):
            read_response(connection)
    assert [len(split_responses(*call.args)) for call in transport.write.call_args_list] == [16]


def test_a_long_pipeline_is_processed_in_chunks(make_api: MakeApi) -> None:
    api = make_api()
    api.service.hold = True
    total, served = 1000, 0
    with api.connect() as connection:
        connection.sendall(b"".join(get(f"/kv/{number}") for number in range(total)))
        while served < total:
            expected = min(protocol.MAX_DISPATCHED, total - served)
            api.until(lambda expected=expected: len(api.service.held) == expected)  # type: ignore[misc]
            assert len(api.service.requests) == served + expected, "no more than that many at once"
            served += release(api)
        connection.shutdown(socket.SHUT_WR)
        responses = split_responses(receive_all(connection))
    assert [body.split(b'"key":"')[1].split(b'"')[0] for _, body in responses] == [b"%d" % n for n in range(total)]


def test_a_long_pipeline_yields_to_other_clients(make_api: MakeApi, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(protocol, "DISPATCH_SLICE_S", 0)
    api = make_api()
    with api.connect() as one, api.connect() as other:
        api.until(lambda: len(api.server.connections) == 2)
        # On the loop's thread, so that both have asked before it looks.
        api.call(lambda: [one.sendall(get("/kv/one") * 50), other.sendall(get("/kv/other") * 50)])
        for connection in (one, other):
            for _ in range(50):
                read_response(connection)
    keys = [asked[0] for _, asked in api.service.requests]
    assert {*keys[:10]} == {*keys[-10:]} == {b"one", b"other"}


def test_a_client_that_does_not_read_is_not_read(make_api: MakeApi) -> None:
    api = make_api()
    api.request("PUT", "/kv/a", b"v" * 100_000)
    api.service.requests.clear()
    with api.connect() as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 * 1024)
        connection.sendall(get("/kv/a"))
        api.until(lambda: len(api.service.requests) == len(api.server.connections) == 1)
        (stalled,) = api.server.connections
        unsent = memoryview(get("/kv/a") * 1_000_000)

        def is_blocked() -> bool:
            nonlocal unsent
            while select.select([], [connection], [], 0)[1]:
                unsent = unsent[connection.send(unsent) :]
                assert unsent, "the server has read everything"
            return stalled.state is State.STALLED

        eventually(is_blocked, within_s=60, what="the server waits for the client to read")
        api.request("GET", "/livez")       # a barrier: the loop polls every socket that it still reads
        assert stalled.pending < 16 * 1024, "what one read held, and not all of it"
        asked = len(api.service.requests)
        assert asked < 200
        for _ in range(asked + 10):
            assert len(read_response(connection)[1]) > 100_000
        assert len(api.service.requests) > asked, "it goes on once the client reads"


# -- keeping and closing ----------------------------------------------------------------------------------------------


def test_keep_alive(make_api: MakeApi) -> None:
    api = make_api()
    connection = http.client.HTTPConnection("127.0.0.1", api.port, timeout=60)
    for number in range(20):
        connection.request("PUT", "/kv/a", b"v")
        response = connection.getresponse()
        assert response.status == (200 if number else 201)
        assert response.headers.get("Connection") is None
        response.read()
    assert len(api.server.connections) == 1
    connection.close()
    api.until(lambda: not api.server.connections)


@pytest.mark.parametrize(
    ("request_bytes", "header", "closed"),
    [
        (get("/livez"), None, False),
        (get("/livez", "Connection: close"), b"Connection: close", True),
        (get("/livez", "Connection: Keep-Alive, Close"), b"Connection: close", True),
        (get("/livez", version="1.0"), b"Connection: close", True),
        (get("/livez", "Connection: keep-alive", version="1.0"), b"Connection: keep-alive", False),
        (b"GET /livez HTTP/1.0\r\n\r\n", b"Connection: close", True),
    ],
)
def test_which_side_closes_the_connection(
    make_api: MakeApi, request_bytes: bytes, header: bytes | None, closed: bool
) -> None:
    api = make_api()
    with api.connect() as connection:
        connection.sendall(request_bytes)
        top, body = read_response(connection)
        assert body == b'{"status":"ok"}\n'
        lines = [line for line in top.split(b"\r\n") if line.startswith(b"Connection")]
        assert lines == ([header] if header else [])
        if closed:
            assert connection.recv(1) == b""
        else:
            connection.sendall(request_bytes)
            assert read_response(connection)[1] == body


def test_nothing_is_answered_after_a_close(make_api: MakeApi) -> None:
    api = make_api()
    received = api.raw(get("/livez") + get("/livez", "Connection: close") + put("/kv/a", b"v"), more=True)
    assert [status for status, _ in split_responses(received)] == [200, 200]
    assert api.service.requests == []


def test_a_half_closed_client_still_gets_its_answers(make_api: MakeApi) -> None:
    api = make_api()
    api.service.hold = True
    with api.connect() as connection:
        connection.sendall(get("/kv/a") + put("/kv/b", b"v") + b"GET /kv/c HTTP/1.1\r\nHo")
        connection.shutdown(socket.SHUT_WR)
        api.until(lambda: len(api.service.held) == 2)
        release(api)
        responses = split_responses(receive_all(connection))
    assert [status for status, _ in responses] == [404, 201]
    assert len(api.service.requests) == 2


def test_a_response_to_a_disconnected_client(make_api: MakeApi) -> None:
    api = make_api()
    api.service.hold = True
    with api.connect() as connection:
        connection.sendall(get("/kv/a") + put("/kv/b", b"v"))
        api.until(lambda: len(api.service.held) == 2)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
    api.until(lambda: not api.server.connections)
    assert release(api) == 2
    api.service.hold = False
    assert api.request("GET", "/kv/b").status == 200


def test_the_node_answers_once(make_api: MakeApi) -> None:
    api = make_api()
    api.service.hold = True
    with api.connect() as connection:
        connection.sendall(get("/kv/a"))
        api.until(lambda: len(api.service.held) == 1)
        api.call(api.service.held[0])
        with pytest.raises(AssertionError, match="twice"):
            api.call(api.service.held[0])


def test_every_answer_has_a_date(make_api: MakeApi) -> None:
    answer = make_api().request("GET", "/livez")
    assert abs(parsedate_to_datetime(answer.headers["Date"]).timestamp() - time.time()) < 600


def test_nothing_of_a_request_reaches_a_header(make_api: MakeApi) -> None:
    api = make_api()
    for method, path, body in [
        ("PUT", "/kv/a%0d%0aX-Evil:%201", b"v"),
        ("PUT", "/kv/a", b"v\r\nX-Evil: 1"),
        ("GET", "/kv/a%0d%0aX-Evil:%201", None),
        ("GET", "/kv/a?x%0d%0aX-Evil:%201=1", None),
        ("GET", "/no%0d%0aX-Evil:%201", None),
        ("GET", "/kv?prefix=a%0d%0aX-Evil:%201", None),
    ]:
        answer = api.request(method, path, body)
        assert "X-Evil" not in answer.headers
        assert answer.headers["Content-Type"] == "application/json"
        assert b"\r" not in answer.content


# -- expectations and upgrades ----------------------------------------------------------------------------------------


def test_expect_100_continue(make_api: MakeApi) -> None:
    api = make_api()
    with api.connect() as connection:
        connection.sendall(b"PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n")
        assert read_response(connection)[0] == b"HTTP/1.1 100 Continue"
        connection.sendall(b"hello")
        assert read_response(connection)[0].startswith(b"HTTP/1.1 201 ")
        # A client that does not wait for it needs none.
        connection.sendall(put("/kv/a", b"again", "Expect: 100-Continue"))
        assert read_response(connection)[0].startswith(b"HTTP/1.1 200 ")
    assert api.service.data[b"a"].value == b"again"


def test_a_continue_waits_for_the_answers_before_it(make_api: MakeApi) -> None:
    api = make_api()
    api.service.hold = True
    with api.connect() as connection:
        connection.sendall(
            get("/kv/a") + b"PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n"
        )
        api.until(lambda: len(api.service.held) == 1)
        release(api)
        assert read_response(connection)[0].startswith(b"HTTP/1.1 404")
        assert read_response(connection)[0].startswith(b"HTTP/1.1 100")
        connection.sendall(b"v")
        api.until(lambda: len(api.service.held) == 1)
        release(api)
        assert read_response(connection)[0].startswith(b"HTTP/1.1 201")


def test_an_oversized_body_gets_no_continue(make_api: MakeApi) -> None:
    api = make_api(limits=Limits(http_body_bytes=1024))
    with api.connect() as connection:
        connection.sendall(b"PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1025\r\nExpect: 100-continue\r\n\r\n")
        top, body = read_response(connection)
        assert top.startswith(b"HTTP/1.1 413 ")
        assert b"Connection: close" in top
        assert b'"code":"VALUE_TOO_LARGE"' in body
        assert connection.recv(1) == b""


def test_an_upgrade_is_declined_by_answering(make_api: MakeApi) -> None:
    api = make_api()
    offer = ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABkAAQCAAAAAAIAAAAA")
    received = api.raw(put("/kv/a", b"body", *offer) + get("/kv/a", *offer) + get("/kv/a"))
    assert [status for status, _ in split_responses(received)] == [201, 200, 200]
    assert api.service.data[b"a"].value == b"body"


def test_an_upgrade_whose_body_comes_later(make_api: MakeApi) -> None:
    api = make_api()
    whole = put("/kv/a", b"body", "Connection: Upgrade", "Upgrade: h2c") + get("/kv/a")
    with api.connect() as connection:
        for start in range(len(whole)):
            connection.sendall(whole[start : start + 1])
        assert read_response(connection)[0].startswith(b"HTTP/1.1 201")
        assert b'"value":"body"' in read_response(connection)[1]


# -- limits of size and number ----------------------------------------------------------------------------------------


def test_an_answer_is_read_even_while_the_client_still_sends(make_api: MakeApi) -> None:
    api = make_api(limits=Limits(http_body_bytes=1024))
    for top in (b"Content-Length: 30000000", b"Transfer-Encoding: chunked"):
        with api.connect() as connection:
            connection.sendall(b"PUT /kv/a HTTP/1.1\r\nHost: x\r\n" + top + b"\r\n\r\n")
            for _ in range(300):
                connection.sendall(b"2710\r\n" + b"v" * 10_000 + b"\r\n")
            connection.shutdown(socket.SHUT_WR)
            ((status, body),) = split_responses(receive_all(connection))
        assert status == 413
        assert b"1,024 (limits.http_body_bytes)" in body
    assert api.service.requests == []


def test_total_size_of_incoming_bodies_is_bounded(make_api: MakeApi, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "BODIES_LIMIT_BYTES", 3000)
    api = make_api(limits=Limits(http_body_bytes=2000))
    unfinished = b"PUT /kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 2000\r\n\r\n" + b"v" * 1999
    with api.connect() as first, api.connect() as second:
        first.sendall(unfinished)
        api.until(lambda: api.server.body_budget.used_bytes == 1999)
        second.sendall(unfinished)
        top, body = read_response(second)
        assert top.startswith(b"HTTP/1.1 429 ")
        assert b"Retry-After: 1" in top
        assert b'"code":"OVERLOADED"' in body
        assert api.server.body_budget.used_bytes == 1999
        first.sendall(b"v")
        assert read_response(first)[0].startswith(b"HTTP/1.1 201 ")
        assert api.server.body_budget.used_bytes == 0
        first.sendall(unfinished)
        api.until(lambda: api.server.body_budget.used_bytes == 1999)
    api.until(lambda: api.server.body_budget.used_bytes == 0)


def test_in_flight_requests_are_limited_per_address(make_api: MakeApi) -> None:
    api = make_api()
    api.service.addresses = RateLimiterRegistry(RequestStats(), in_flight=2)
    api.service.hold = True
    with api.connect() as connection:
        connection.sendall(get("/kv/a") * 2)
        api.until(lambda: len(api.service.held) == 2)
        refused = api.request("GET", "/kv/a")
        assert (refused.status, refused.json["code"], refused.headers["Retry-After"]) == (429, "OVERLOADED", "1")
        assert api.request("GET", "/livez").status == 200
        release(api)
        assert [read_response(connection)[0][:13] for _ in range(2)] == [b"HTTP/1.1 404 "] * 2
        connection.sendall(get("/kv/a") * 2)
        api.until(lambda: len(api.service.held) == 2)
    release(api)       # the node answers also whoever has left
    api.until(lambda: not api.server.connections)
    api.service.hold = False
    assert api.request("GET", "/kv/a").status == 404
    assert api.service.addresses.refused == 1


def test_connections_are_bounded(make_api: MakeApi) -> None:
    api = make_api(limits=Limits(connections=8))
    open_ones = [api.connect() for _ in range(8)]
    api.until(lambda: len(api.server.connections) == 8)
    with api.connect() as refused:
        refused.sendall(b"GET /kv/k HTTP/1.1\r\nHost: test\r\n\r\n")
        ((status, body),) = split_responses(receive_all(refused))
    assert status == 429
    assert b'"code":"OVERLOADED"' in body
    open_ones.pop().close()
    api.until(lambda: len(api.server.connections) == 7)
    assert api.request("GET", "/").status == 200
    for connection in open_ones:
        connection.close()
