"""Spans of requests and of forwarded batches, kept in memory by OpenTelemetry's own exporter."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import uvloop
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import StatusCode

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame
from fastkv.api.http.protocol import State
from fastkv.server import tracing
from fastkv.server.tracing import CONTEXT_BYTES, CONTEXTS_LIMIT, TracedLinks, Tracing
from tests.api.http.harness import HttpApi, Stored, get, put, receive_all, release

TRACE_ID = "0af7651916cd43dd8448eb211c80319c"
PARENT = f"00-{TRACE_ID}-b7ad6b7169203331-01"
UNSAMPLED = f"00-{TRACE_ID}-b7ad6b7169203331-00"


class Traced:
    """A node's tracing, and what it has exported."""

    def __init__(self) -> None:
        self.exporter = InMemorySpanExporter()
        provider = TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.tracing = Tracing(provider)

    def spans(self) -> list[ReadableSpan]:
        return list(self.exporter.get_finished_spans())


class Wire:
    """Links that note what is sent."""

    def __init__(self) -> None:
        self.sent: list[tuple[str, int, int, bytes]] = []
        self.flushed = 0
        self.reached: dict[str, str] = {}

    def send(self, node_id: str, frame: bytes) -> bool:
        ((opcode, _, _, request_id, body),) = FrameReader(1 << 20).feed(frame)
        self.sent.append((node_id, opcode, request_id, body))
        return True

    def flush(self) -> None:
        self.flushed += 1


@pytest.fixture
def traced() -> Traced:
    return Traced()


@pytest.fixture
def api(traced: Traced) -> Iterator[HttpApi]:
    started = HttpApi(uvloop.new_event_loop(), tracing=traced.tracing)
    yield started
    started.close()


def attributes(span: ReadableSpan) -> dict[str, object]:
    return dict(span.attributes or {})


@contextmanager
def in_flight(api: HttpApi, traceparent: str) -> Iterator[None]:
    """A write that has been handed to the node, and is answered at the end."""
    api.service.hold = True
    with api.connect() as client:
        client.sendall(put("/kv/a", b"v", f"traceparent: {traceparent}", "Connection: close"))
        api.until(lambda: bool(api.service.held))
        yield
        assert release(api) == 1
        assert receive_all(client).startswith(b"HTTP/1.1 201 ")


def forward(number: int, body: bytes = b"batch") -> bytes:
    return encode_frame(Opcode.FORWARD, 0, 0, number, body)


def test_a_request_continues_the_trace_of_its_header(api: HttpApi, traced: Traced) -> None:
    api.request("PUT", "/kv/a", b"v", {"traceparent": PARENT})
    api.request("GET", "/kv/none")
    put, get = traced.spans()
    assert (put.name, get.name) == ("PUT put", "GET get")
    assert put.parent is not None
    assert f"{put.context.trace_id:032x}" == TRACE_ID
    assert f"{put.parent.span_id:016x}" == "b7ad6b7169203331"
    assert get.parent is None
    assert (attributes(put)["fastkv.code"], attributes(get)["fastkv.code"]) == ("OK", "KEY_NOT_FOUND")
    assert {put.status.status_code, get.status.status_code} == {StatusCode.UNSET}


@pytest.mark.parametrize("header", ["nonsense", "", "00-0-0-00", PARENT * 2, UNSAMPLED])
def test_an_invalid_header_starts_a_trace_and_a_header_may_disable_sampling(
    api: HttpApi, traced: Traced, header: str
) -> None:
    api.request("GET", "/livez", headers={"traceparent": header})
    spans = traced.spans()
    assert len(spans) == (0 if header == UNSAMPLED else 1)
    assert all(span.parent is None for span in spans)


def test_a_cluster_error_marks_the_span_as_failed(api: HttpApi, traced: Traced) -> None:
    api.service.forced.append((Status.NO_LEADER, 0, 0, b""))
    api.request("PUT", "/kv/a", b"v")
    (span,) = traced.spans()
    assert attributes(span)["fastkv.code"] == "NO_LEADER"
    assert span.status.status_code == StatusCode.ERROR


def test_an_exception_ends_the_span_too(api: HttpApi, traced: Traced) -> None:
    api.service.fault = RuntimeError("a fault")
    api.request("GET", "/kv/a")
    (span,) = traced.spans()
    assert attributes(span)["fastkv.code"] == "INTERNAL_ERROR"
    assert span.status.status_code == StatusCode.ERROR


@pytest.mark.parametrize("waits_for", ["the node", "the client"])
def test_a_client_that_leaves_within_a_stream_ends_its_span_and_is_counted(
    api: HttpApi, traced: Traced, waits_for: str, caplog: pytest.LogCaptureFixture
) -> None:
    api.service.data = {b"k%05d" % number: Stored(number, number, 1, b"v" * 10_000) for number in range(5000)}
    api.service.hold = waits_for == "the node"
    with api.connect() as client:
        client.sendall(get("/kv", "Accept: application/x-ndjson"))
        if api.service.hold:
            api.until(lambda: bool(api.service.held))
            release(api)
            api.until(lambda: bool(api.service.held))         # the second page
        else:
            api.until(lambda: any(one.state is State.STALLED for one in api.server.connections))
    api.until(lambda: not api.server.connections)
    release(api)
    (span,) = traced.spans()
    assert (span.name, attributes(span)["fastkv.code"]) == ("GET scan", "CLIENT_GONE")
    assert api.server.requests.totals["scan", "CLIENT_GONE"] == 1
    assert caplog.text == ""


def test_the_environment_names_the_service(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_SERVICE_NAME", "sessions")
    monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=db1,team=storage")
    provider = tracing.otlp_provider("node-1", "main")
    provider.shutdown()
    known = provider.resource.attributes
    assert (known["service.name"], known["service.instance.id"], known["team"]) == ("sessions", "db1", "storage")
    assert known["fastkv.cluster"] == "main"


def test_a_forwarded_write_is_executed_within_its_trace(api: HttpApi, traced: Traced) -> None:
    wire, leader, leader_wire = Wire(), Traced(), Wire()
    links, back = TracedLinks(wire, traced.tracing), TracedLinks(leader_wire, leader.tracing)
    with in_flight(api, PARENT):
        assert api.call(lambda: links.send("node-2", forward(7)))
        assert [(to, opcode, number) for to, opcode, number, _ in wire.sent] == [
            ("node-2", Opcode.TRACE, 7), ("node-2", Opcode.FORWARD, 7)
        ]  # fmt: skip
        for _, opcode, number, body in wire.sent:
            leader.tracing.on_peer_frame("node-1", opcode, number, body)
        assert leader.spans() == []
        back.send("node-1", encode_frame(Opcode.FORWARD_REPLY, 0, Status.OK, 7, b"results"))
    (entry,), (carried_out,) = traced.spans(), leader.spans()
    assert f"{carried_out.context.trace_id:032x}" == TRACE_ID
    assert carried_out.parent is not None
    assert carried_out.parent.span_id == entry.context.span_id
    assert attributes(carried_out) == {"fastkv.from": "node-1", "fastkv.code": "OK"}
    links.send("node-2", forward(8))
    assert wire.sent[-1][1:3] == (Opcode.FORWARD, 8)
    assert [opcode for _, opcode, _, _ in wire.sent].count(Opcode.TRACE) == 1, "once, and of nobody who is done"
    links.flush()
    assert wire.flushed == 1


def test_unsampled_requests_are_not_announced(api: HttpApi, traced: Traced) -> None:
    wire = Wire()
    with in_flight(api, UNSAMPLED):
        api.call(lambda: TracedLinks(wire, traced.tracing).send("node-2", forward(7)))
    assert [opcode for _, opcode, _, _ in wire.sent] == [Opcode.FORWARD]


def test_a_refused_batch_is_an_error_and_an_unrelated_reply_is_not(traced: Traced) -> None:
    traced.tracing.on_peer_frame("node-1", Opcode.TRACE, 7, PARENT.encode())
    traced.tracing.on_peer_frame("node-1", Opcode.FORWARD, 7, b"")
    traced.tracing.answered("node-3", 7, Status.OK)
    assert traced.spans() == []
    traced.tracing.answered("node-1", 7, Status.NOT_LEADER)
    (span,) = traced.spans()
    assert (attributes(span)["fastkv.code"], span.status.status_code) == ("NOT_LEADER", StatusCode.ERROR)


TOO_MANY = PARENT.encode() * (CONTEXTS_LIMIT + 1)


@pytest.mark.parametrize("body", [b"x", PARENT.encode() + b"x", b"\xff" * CONTEXT_BYTES, TOO_MANY])
def test_an_invalid_frame_is_refused(traced: Traced, body: bytes) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 (a decoder's, or codecs')
        traced.tracing.on_peer_frame("node-1", Opcode.TRACE, 7, body)


def test_tracing_state_is_bounded(traced: Traced, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tracing, "BATCHES_LIMIT", 3)
    for number in range(5):
        traced.tracing.on_peer_frame("node-1", Opcode.TRACE, number, PARENT.encode())
    for number in range(5):
        traced.tracing.on_peer_frame("node-1", Opcode.FORWARD, number, b"")
        traced.tracing.answered("node-1", number, Status.OK)
    assert len(traced.spans()) == 3
