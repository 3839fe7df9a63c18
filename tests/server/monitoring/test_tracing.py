"""Spans of requests and of forwarded batches, kept in memory by OpenTelemetry's own exporter."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import StatusCode

from fastkv._core.codes import Opcode, Status
from fastkv.api.http.connection.protocol import State
from fastkv.chaos.local.polling import eventually
from fastkv.server.monitoring import tracing
from fastkv.server.monitoring.tracing import CONTEXT_BYTES, CONTEXTS_LIMIT, Tracing
from tests.api.http.harness import HttpApi, get, put, receive_all
from tests.framework.cluster import running_cluster
from tests.framework.in_process import running_node

TRACE_ID = "0af7651916cd43dd8448eb211c80319c"
PARENT = f"00-{TRACE_ID}-b7ad6b7169203331-01"
UNSAMPLED = f"00-{TRACE_ID}-b7ad6b7169203331-00"


class Traced:
    """The spans of all nodes."""

    def __init__(self) -> None:
        self.exporter = InMemorySpanExporter()
        self.tracing = Tracing(self.create_provider())

    def create_provider(self, *names: str) -> TracerProvider:
        provider = TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        return provider

    def spans(self) -> list[ReadableSpan]:
        return list(self.exporter.get_finished_spans())


@pytest.fixture
def traced(monkeypatch: pytest.MonkeyPatch) -> Traced:
    traced = Traced()
    monkeypatch.setattr(tracing, "otlp_provider", traced.create_provider)
    return traced


@pytest.fixture
def api(traced: Traced, tmp_path: Path) -> Iterator[HttpApi]:
    with running_node(tmp_path, tracing={"enabled": True}) as node:
        yield HttpApi(node)


def attributes(span: ReadableSpan) -> dict[str, object]:
    return dict(span.attributes or {})


def test_a_request_continues_the_trace_of_its_header(api: HttpApi, traced: Traced) -> None:
    api.request("PUT", "/kv/a", b"v", {"traceparent": PARENT})
    api.request("GET", "/kv/none")
    put, get = api.call(traced.spans)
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
    spans = api.call(traced.spans)
    assert len(spans) == (0 if header == UNSAMPLED else 1)
    assert all(span.parent is None for span in spans)


def test_a_cluster_error_marks_the_span_as_failed(api: HttpApi, traced: Traced) -> None:
    with api.connect() as client, api.in_flight(client, put("/kv/a", b"v")):
        api.node.pass_ticks(6)
        (span,) = eventually(traced.spans)
    assert attributes(span)["fastkv.code"] == "OUTCOME_UNKNOWN"
    assert span.status.status_code == StatusCode.ERROR


def test_an_exception_ends_the_span_too(api: HttpApi, traced: Traced) -> None:
    with mock.patch.object(api.service.encoded, "read", side_effect=RuntimeError("a fault")):
        api.request("GET", "/kv/a")
    (span,) = api.call(traced.spans)
    assert attributes(span)["fastkv.code"] == "INTERNAL_ERROR"
    assert span.status.status_code == StatusCode.ERROR


@pytest.mark.parametrize("waits_for", ["the node", "the client"])
def test_a_client_that_leaves_within_a_stream_ends_its_span_and_is_counted(
    api: HttpApi, traced: Traced, waits_for: str, caplog: pytest.LogCaptureFixture
) -> None:
    def abort_before_the_second_page(*arguments: object, **options: object) -> object:
        if waits_for == "the node" and scan.call_count == 2:
            next(iter(api.server.connections)).abort()
            return api.node.loop.call_later(0.01, lambda: scan(*arguments, **options))
        return mock.DEFAULT

    api.fill(map(str, range(2000)), b"v" * 10_000)
    with api.connect() as client, api.spy("scan") as scan:
        scan.side_effect = abort_before_the_second_page
        client.sendall(get("/kv", "Accept: application/x-ndjson"))
        if waits_for == "the node":
            receive_all(client)
        else:
            api.until(lambda: any(one.state is State.STALLED for one in api.server.connections))
    (span,) = eventually(traced.spans)
    assert (span.name, attributes(span)["fastkv.code"]) == ("GET scan", "CLIENT_GONE")
    assert api.call(lambda: api.server.requests.totals["scan", "CLIENT_GONE"]) == 1
    assert caplog.text == ""


def test_the_environment_names_the_service(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_SERVICE_NAME", "sessions")
    monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=db1,team=storage")
    provider = tracing.otlp_provider("node-1", "main")
    provider.shutdown()
    known = provider.resource.attributes
    assert (known["service.name"], known["service.instance.id"], known["team"]) == ("sessions", "db1", "storage")
    assert known["fastkv.cluster"] == "main"


def test_a_forwarded_write_is_executed_within_its_trace(tmp_path: Path, traced: Traced) -> None:
    with running_cluster(tmp_path, 2, extra="tracing: {enabled: true}", in_process=True) as cluster:
        (follower,) = cluster.followers()
        for header in (UNSAMPLED, PARENT, UNSAMPLED):
            assert follower.request("PUT", "/kv/a", b"v", {"traceparent": header})[0] in (200, 201)
    spans = [span for span in traced.spans() if f"{span.context.trace_id:032x}" == TRACE_ID]
    entry, executed = sorted(spans, key=lambda span: span.start_time)
    assert executed.parent.span_id == entry.context.span_id
    assert attributes(executed) == {"fastkv.from": follower.node_id, "fastkv.code": "OK"}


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
