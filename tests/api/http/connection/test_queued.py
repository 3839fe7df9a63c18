"""Listings and reports wait for their turn, and other requests do not wait for them."""

from contextlib import ExitStack

import pytest

from fastkv.service.requests import work_queue
from tests.api.http.harness import MakeApi, get, put, read_response

SLOTS = 4
LIMITS = {"memory_bytes": 256 << 20, "address_requests_in_flight": 1000}


@pytest.fixture
def stalled(make_api: MakeApi, monkeypatch):
    """Provide a node, and the calls that would continue its listings."""
    api = make_api(limits=LIMITS)
    held = []
    scan = api.service.scans.scan
    monkeypatch.setattr(work_queue, "STALL_S", 1e9)
    monkeypatch.setattr(api.service.scans, "scan", lambda *args, **named: held.append(lambda: scan(*args, **named)))
    return api, held


def test_listings_take_turns_and_delay_nothing_else(stalled):
    api, held = stalled
    with ExitStack() as stack:
        connections = [stack.enter_context(api.connect()) for _ in range(2 * SLOTS)]
        for connection in connections:
            connection.sendall(get("/kv?prefix=a") * 2)
        api.until(lambda: len(held) >= SLOTS and sum(each.pending for each in api.server.connections) == 4 * SLOTS)
        assert api.request("PUT", "/kv/k", b"v").status == 201
        for path in ("/kv/k", "/kv/k?after=0", "/readyz", "/metrics", "/cluster/status", "/tree"):
            assert api.request("GET", path).status == 200
        assert len(held) == SLOTS
        for count in range(4 * SLOTS):
            api.until(lambda count=count: len(held) > count)
            api.node.call(held[count])
        assert all(b'"items":[]' in read_response(each)[1] for each in connections for _ in range(2))


def test_a_waiting_request_ends_with_its_connection(stalled):
    api, held = stalled
    limiter = api.service.addresses.of("127.0.0.1")
    with ExitStack() as stack:
        for _ in range(2 * SLOTS):
            stack.enter_context(api.connect()).sendall(get("/kv?prefix=a"))
        api.until(lambda: limiter.in_flight == 2 * SLOTS and len(held) == SLOTS)
        api.node.call(lambda: [each.abort() for each in list(api.server.connections)])
    assert limiter.in_flight == SLOTS
    api.node.call(lambda: [resume() for resume in held])
    api.until(lambda: not limiter.in_flight)
    assert len(held) == SLOTS


def test_a_stream_whose_client_left_before_its_first_page_frees_its_place(stalled):
    api, held = stalled
    limiter = api.service.addresses.of("127.0.0.1")
    for number in range(3):
        assert api.request("PUT", f"/kv/a{number}", bytes(600_000)).status == 201
    with api.connect() as connection:
        connection.sendall(get("/kv?prefix=a", "Accept: application/x-ndjson"))
        api.until(lambda: held)
        api.node.call(lambda: [each.abort() for each in list(api.server.connections)])
    api.until(lambda: not api.server.connections)
    api.node.call(held[0])
    api.until(lambda: not limiter.in_flight)


def test_a_write_does_not_overtake_one_that_waits(api):
    body = b'{"then": [{"put": {"key": "k", "value": "first"}}, {"scan": {"prefix": "k"}}]}'
    with api.connect() as connection:
        connection.sendall(put("/txn", body).replace(b"PUT", b"POST", 1) + put("/kv/k", b"second"))
        assert b'"value":"first"' in read_response(connection)[1]
        read_response(connection)
    assert api.stored() == {b"k": b"second"}
