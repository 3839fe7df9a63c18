"""A connection: order, keep-alive, upgrades, backpressure, and limits of size and number."""

import http.client
import json
import select
import socket
import time
from email.utils import parsedate_to_datetime
from unittest import mock

import pytest

from fastkv.api.http.connection import protocol
from fastkv.api.http.connection.protocol import State
from tests.api.http.harness import HttpApi, MakeApi, get, put, read_response, receive_all, split_responses
from tests.framework.cluster import eventually

# -- order ------------------------------------------------------------------------------------------------------------


def test_ready_responses_wait_for_earlier_ones(api: HttpApi) -> None:
    with api.connect() as connection:
        connection.sendall(get("/kv/a?after=0&wait=60") + get("/kv/b") + get("/kv/%") + get("/livez"))
        api.until(lambda: len(api.service.watches))
        api.request("GET", "/kv/b")       # a barrier: the earlier read has its result
        assert not select.select([connection], [], [], 0)[0]
        api.request("PUT", "/kv/a", b"v")
        assert [read_response(connection)[0].split()[1] for _ in range(4)] == [b"200", b"404", b"400", b"200"]


def test_a_pipelined_read_sees_the_earlier_writes_and_no_later_one(api: HttpApi) -> None:
    responses = split_responses(api.raw(b"".join(put("/kv/a", b"%d" % n) + get("/kv/a") for n in range(10))))
    assert [json.loads(body).get("value") for _, body in responses[1::2]] == [str(n) for n in range(10)]


def test_responses_of_one_iteration_are_sent_together(api: HttpApi, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(protocol, "DISPATCH_SLICE_S", 60.0)
    with api.connect() as connection:
        api.until(lambda: api.server.connections)
        (served,) = api.server.connections
        transport = served._transport = mock.Mock(wraps=served._transport)
        connection.sendall(get("/kv/a") * 16)
        for _ in range(16):
            read_response(connection)
    assert [len(split_responses(*call.args)) for call in transport.write.call_args_list] == [16]


def test_a_long_pipeline_is_processed_in_chunks(api: HttpApi) -> None:
    pipeline = b"".join(put(f"/kv/{number}", b"v") for number in range(1000))
    with api.connect() as connection:
        with api.in_flight(connection, pipeline, protocol.MAX_DISPATCHED) as write:
            api.request("GET", "/livez")       # a barrier: the loop has run again
            assert write.call_count == protocol.MAX_DISPATCHED
        connection.shutdown(socket.SHUT_WR)
        responses = split_responses(receive_all(connection))
    assert [int(json.loads(body)["key"]) for _, body in responses] == list(range(1000))


def test_a_long_pipeline_yields_to_other_clients(api: HttpApi, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(protocol, "DISPATCH_SLICE_S", 0)
    with api.connect() as one, api.connect() as other, api.spy("read") as read:
        api.until(lambda: len(api.server.connections) == 2)
        # On the loop's thread, so that both have asked before it looks.
        api.call(lambda: [one.sendall(get("/kv/one") * 50), other.sendall(get("/kv/other") * 50)])
        for connection in (one, other):
            for _ in range(50):
                read_response(connection)
    keys = [call.args[1] for call in read.call_args_list]
    assert {*keys[:10]} == {*keys[-10:]} == {b"one", b"other"}


def test_a_client_that_does_not_read_is_not_read(api: HttpApi) -> None:
    api.request("PUT", "/kv/a", b"v" * 100_000)
    with api.connect() as connection, api.spy("read") as read:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 * 1024)
        connection.sendall(get("/kv/a"))
        api.until(lambda: read.call_count == len(api.server.connections) == 1)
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
        asked = read.call_count
        assert asked < 200
        for _ in range(asked + 10):
            assert len(read_response(connection)[1]) > 100_000
        assert read.call_count > asked, "it goes on once the client reads"


# -- keeping and closing ----------------------------------------------------------------------------------------------


def test_keep_alive(api: HttpApi) -> None:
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
    api: HttpApi, request_bytes: bytes, header: bytes | None, closed: bool
) -> None:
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


def test_nothing_is_answered_after_a_close(api: HttpApi) -> None:
    received = api.raw(get("/livez") + get("/livez", "Connection: close") + put("/kv/a", b"v"), more=True)
    assert [status for status, _ in split_responses(received)] == [200, 200]
    assert api.is_unchanged


def test_a_half_closed_client_still_gets_its_answers(api: HttpApi) -> None:
    with api.connect() as connection:
        with api.in_flight(connection, get("/kv/a") + put("/kv/b", b"v") + b"GET /kv/c HTTP/1.1\r\nHo"):
            connection.shutdown(socket.SHUT_WR)
            api.request("GET", "/livez")       # a barrier: the server has seen the end
        assert [status for status, _ in split_responses(receive_all(connection))] == [404, 201]


def test_a_response_to_a_disconnected_client(api: HttpApi) -> None:
    with api.connect() as connection, api.in_flight(connection, put("/kv/b", b"v")):
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        connection.close()
        api.until(lambda: not api.server.connections)
    assert api.request("PUT", "/kv/b", b"again").status == 200


def test_every_answer_has_a_date(api: HttpApi) -> None:
    answer = api.request("GET", "/livez")
    assert abs(parsedate_to_datetime(answer.headers["Date"]).timestamp() - time.time()) < 600


def test_nothing_of_a_request_reaches_a_header(api: HttpApi) -> None:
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


def test_expect_100_continue(api: HttpApi) -> None:
    with api.connect() as connection:
        connection.sendall(b"PUT /kv/a HTTP/1.1\r\nHost: [::1]\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n")
        assert read_response(connection)[0] == b"HTTP/1.1 100 Continue"
        connection.sendall(b"hello")
        assert read_response(connection)[0].startswith(b"HTTP/1.1 201 ")
        # A client that does not wait for it needs none.
        connection.sendall(put("/kv/a", b"again", "Expect: 100-Continue"))
        assert read_response(connection)[0].startswith(b"HTTP/1.1 200 ")
    assert api.stored()[b"a"] == b"again"


def test_a_continue_waits_for_the_answers_before_it(api: HttpApi) -> None:
    with api.connect() as connection:
        connection.sendall(put("/kv/a", b"v") + put("/kv/a", b"v", "Expect: 100-continue")[:-1])
        assert read_response(connection)[0].startswith(b"HTTP/1.1 201")
        assert read_response(connection)[0].startswith(b"HTTP/1.1 100")
        connection.sendall(b"v")
        assert read_response(connection)[0].startswith(b"HTTP/1.1 200")


def test_an_oversized_body_gets_no_continue(make_api: MakeApi) -> None:
    api = make_api(limits={"http_body_bytes": 1024, "value_bytes": 1024})
    with api.connect() as connection:
        connection.sendall(b"PUT /kv/a HTTP/1.1\r\nHost: [::1]\r\nContent-Length: 1025\r\nExpect: 100-continue\r\n\r\n")
        top, body = read_response(connection)
        assert top.startswith(b"HTTP/1.1 413 ")
        assert b"Connection: close" in top
        assert b'"code":"VALUE_TOO_LARGE"' in body
        assert connection.recv(1) == b""


def test_an_upgrade_is_declined_by_answering(api: HttpApi) -> None:
    offer = ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABkAAQCAAAAAAIAAAAA")
    received = api.raw(put("/kv/a", b"body", *offer) + get("/kv/a", *offer) + get("/kv/a"))
    assert [status for status, _ in split_responses(received)] == [201, 200, 200]
    assert api.stored()[b"a"] == b"body"


def test_an_upgrade_whose_body_comes_later(api: HttpApi) -> None:
    whole = put("/kv/a", b"body", "Connection: Upgrade", "Upgrade: h2c") + get("/kv/a")
    with api.connect() as connection:
        for start in range(len(whole)):
            connection.sendall(whole[start : start + 1])
        assert read_response(connection)[0].startswith(b"HTTP/1.1 201")
        assert b'"value":"body"' in read_response(connection)[1]


# -- limits of size and number ----------------------------------------------------------------------------------------


def test_an_answer_is_read_even_while_the_client_still_sends(make_api: MakeApi) -> None:
    api = make_api(limits={"http_body_bytes": 1024, "value_bytes": 1024})
    for top in (b"Content-Length: 30000000", b"Transfer-Encoding: chunked"):
        with api.connect() as connection:
            connection.sendall(b"PUT /kv/a HTTP/1.1\r\nHost: [::1]\r\n" + top + b"\r\n\r\n")
            for _ in range(300):
                connection.sendall(b"2710\r\n" + b"v" * 10_000 + b"\r\n")
            connection.shutdown(socket.SHUT_WR)
            ((status, body),) = split_responses(receive_all(connection))
        assert status == 413
        assert b"1,024 (limits.http_body_bytes)" in body
    assert api.is_unchanged


def test_the_size_of_headers_is_a_setting(make_api: MakeApi) -> None:
    api = make_api(limits={"header_bytes": 600_000})
    assert api.request("GET", "/kv/a", headers={"Cookie": "x" * 590_000}).status == 404
    refused = api.request("GET", "/kv/a", headers={"Cookie": "x" * 600_000})
    assert refused.status == 431
    assert "600000 bytes (limits.header_bytes)" in refused.json["error"]


def test_total_size_of_incoming_bodies_is_bounded(make_api: MakeApi) -> None:
    api = make_api(limits={"http_body_bytes": 2000, "value_bytes": 2000})
    api.server.body_budget.limit_bytes = 3000
    unfinished = b"PUT /kv/a HTTP/1.1\r\nHost: [::1]\r\nContent-Length: 2000\r\n\r\n" + b"v" * 1999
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
    api = make_api(limits={"address_requests_in_flight": 2})
    with api.connect() as connection:
        with api.in_flight(connection, put("/kv/a", b"v") * 2, 2):
            refused = api.request("GET", "/kv/a")
            assert (refused.status, refused.json["code"], refused.headers["Retry-After"]) == (429, "OVERLOADED", "1")
            assert api.request("GET", "/livez").status == 200
        assert [read_response(connection)[0].split()[1] for _ in range(2)] == [b"201", b"200"]
        with api.in_flight(connection, put("/kv/a", b"v") * 2, 2):
            connection.close()
    api.until(lambda: not api.server.connections and api.node.revision() == 4)
    assert api.request("GET", "/kv/a").status == 200
    assert api.service.addresses.refused == 1


def test_connections_are_bounded(make_api: MakeApi) -> None:
    api = make_api(limits={"connections": 8})
    open_ones = [api.connect() for _ in range(8)]
    api.until(lambda: len(api.server.connections) == 8)
    with api.connect() as refused:
        refused.sendall(b"GET /kv/k HTTP/1.1\r\nHost: [::1]\r\n\r\n")
        ((status, body),) = split_responses(receive_all(refused))
    assert status == 429
    assert b'"code":"OVERLOADED"' in body
    open_ones.pop().close()
    api.until(lambda: len(api.server.connections) == 7)
    assert api.request("GET", "/").status == 200
    for connection in open_ones:
        connection.close()
