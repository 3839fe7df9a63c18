"""OpenTelemetry tracing of HTTP requests, from the receiving node to the leader that executes them.

This module is imported only if `tracing.enabled` is set. The standard OTEL_* variables configure the collector, the
sampler and the rest.

Each request gets a span, whose parent is taken from the `traceparent` header if present. Raft is unaware of tracing.
The writes of one event-loop iteration are forwarded in one FORWARD frame, so a TRACE frame precedes it with the
contexts of the writes that have started and were not yet forwarded. The leader starts a span for each context, and ends
it when it sends the results.
"""

import logging
import struct
import threading
from collections import OrderedDict
from collections.abc import Mapping

from opentelemetry.context import Context
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import Span, SpanKind, StatusCode, set_span_in_context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from fastkv._core.codes import Opcode, Status
from fastkv._core.frontend.frames import encode_frame
from fastkv.api.http.request import Request
from fastkv.node import Transport
from fastkv.support.redaction import HIDDEN
from fastkv.version import __version__

CONTEXTS_LIMIT = 256
"""The maximum number of writes per batch that are traced on the leader. The rest are traced only where they arrived."""
BATCHES_LIMIT = 4096
"""The maximum number of announced, and of in-flight, forwarded batches that are tracked."""
CLOSE_LIMIT_S = 2.0
"""How long a stopping node waits for the collector."""
CONTEXT_BYTES = len("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
_HEADER = struct.Struct("<IBBHQ")
_NO_FAULT = frozenset(
    {"OK", "NOT_MODIFIED", "KEY_NOT_FOUND", "PRECONDITION_FAILED", "NOT_FOUND", "METHOD_NOT_ALLOWED", "EMPTY_BODY"}
    | {"INVALID_JSON", "INVALID_KEY", "INVALID_PARAMETER", "VALUE_REQUIRED", "VALUE_TOO_LARGE", "KEY_TOO_LARGE"}
    | {"CLIENT_GONE"}
)
"""The response codes that do not mark a span as failed: successes and client errors."""

_PROPAGATOR = TraceContextTextMapPropagator()


def otlp_provider(node_id: str, cluster: str) -> TracerProvider:
    """Return a provider that exports spans to a collector over OTLP."""
    for handler in logging.getLogger().handlers:
        handler.addFilter(_hide_exporter_secrets)
    known = {"service.name": "fastkv", "service.version": __version__, "service.instance.id": node_id}
    # Merge the environment again, or these values would override OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES.
    resource = Resource.create({**known, "fastkv.cluster": cluster}).merge(OTELResourceDetector().detect())
    provider = TracerProvider(resource=resource, shutdown_on_exit=False)
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    return provider


def _hide_exporter_secrets(record: logging.LogRecord) -> bool:
    """Remove the collector's credentials from a log record: the exporter's libraries quote headers and URLs."""
    if record.name.startswith("opentelemetry") and isinstance(record.args, tuple):
        if record.name == "opentelemetry.util.re":      # it quotes an invalid entry of OTEL_EXPORTER_OTLP_HEADERS
            record.args = (HIDDEN,) * len(record.args)
        record.args = tuple(_error_kind(each) if isinstance(each, BaseException) else each for each in record.args)
        if record.exc_info and record.exc_info[1] is not None:
            record.msg, record.exc_info = f"{record.msg} ({_error_kind(record.exc_info[1])})", None
    return not record.name.startswith("urllib3")        # it logs URLs, and the exporter reports its failures anyway


def _error_kind(error: BaseException) -> str:
    """Describe an error by its type and by the system's error that caused it, without its own message."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, OSError) and cause.strerror:
            return f"{type(error).__name__}: {cause.strerror}"
        cause = cause.__context__
    return type(error).__name__


class Tracing:
    """The spans of one node. Runs on its event loop."""

    def __init__(self, provider: TracerProvider) -> None:
        self._provider = provider
        self._tracer = provider.get_tracer("fastkv", __version__)
        self._unforwarded: dict[Request, str] = {}
        """The in-flight writes that may still be forwarded, with their trace contexts."""
        self._spans: dict[Request, Span] = {}
        self._announced: OrderedDict[tuple[str, int], list[str]] = OrderedDict()
        self._executing: OrderedDict[tuple[str, int], list[Span]] = OrderedDict()

    # -- requests ----------------------------------------------------------------------------------------------------

    def begin(self, request: Request) -> None:
        """Start the span of a request."""
        carrier = {
            name: request.headers[name.encode()].decode("latin-1")
            for name in ("traceparent", "tracestate")
            if name.encode() in request.headers
        }
        span = self._tracer.start_span(
            request.method.decode("latin-1"), _PROPAGATOR.extract(carrier, Context()), SpanKind.SERVER
        )
        self._spans[request] = span
        if span.is_recording() and request.method in (b"PUT", b"DELETE"):
            written: dict[str, str] = {}
            _PROPAGATOR.inject(written, set_span_in_context(span, Context()))
            self._unforwarded[request] = written["traceparent"]

    def end(self, request: Request, code: str) -> None:
        """End the span of a completed request."""
        self._unforwarded.pop(request, None)
        span = self._spans.pop(request, None)
        if span is not None and span.is_recording():
            span.update_name(f"{request.method.decode('latin-1')} {request.op}")
            _finish(span, code)

    # -- batches -----------------------------------------------------------------------------------------------------

    def announce(self, forward_id: int) -> bytes | None:
        """Return the TRACE frame to send before a FORWARD frame, or None if none of its writes is traced."""
        contexts = list(self._unforwarded.values())[:CONTEXTS_LIMIT]
        self._unforwarded.clear()
        body = "".join(contexts).encode()
        return encode_frame(Opcode.TRACE, 0, 0, forward_id, body) if contexts else None

    def on_peer_frame(self, node_id: str, opcode: int, request_id: int, body: bytes) -> None:
        """Inspect a peer's frame before the node handles it. Raise ValueError for an invalid TRACE frame."""
        if opcode == Opcode.TRACE:
            if len(body) % CONTEXT_BYTES or len(body) > CONTEXT_BYTES * CONTEXTS_LIMIT:
                raise ValueError(f"invalid TRACE body of {len(body)} bytes: each context has {CONTEXT_BYTES}")
            text = body.decode("ascii")
            contexts = [text[at : at + CONTEXT_BYTES] for at in range(0, len(text), CONTEXT_BYTES)]
            _remember(self._announced, (node_id, request_id), contexts)
        elif opcode == Opcode.FORWARD:
            contexts = self._announced.pop((node_id, request_id), [])
            spans = [self._start_execution_span(node_id, context) for context in contexts]
            if spans:
                _remember(self._executing, (node_id, request_id), spans)

    def _start_execution_span(self, node_id: str, context: str) -> Span:
        parent = _PROPAGATOR.extract({"traceparent": context}, Context())
        return self._tracer.start_span("carry out", parent, SpanKind.SERVER, {"fastkv.from": node_id})

    def answered(self, node_id: str, forward_id: int, status: int) -> None:
        """End the spans of a forwarded batch when its results are sent."""
        for span in self._executing.pop((node_id, forward_id), ()):
            _finish(span, Status(status).name)

    def close(self) -> None:
        """Export the remaining spans, or drop them if the collector does not accept them in time."""
        # A daemon thread, because the exporter retries for much longer than a shutdown may take.
        sending = threading.Thread(target=self._provider.shutdown, name="last spans", daemon=True)
        sending.start()
        sending.join(CLOSE_LIMIT_S)


class TracedLinks:
    """A transport wrapper that sends the trace contexts of a forwarded batch before the batch."""

    def __init__(self, links: Transport, tracing: Tracing) -> None:
        self._links = links
        self._tracing = tracing

    def send(self, node_id: str, frame: bytes) -> bool:
        """Send a frame, tracing FORWARD and FORWARD_REPLY; see `Transport.send`."""
        _, opcode, _, status, request_id = _HEADER.unpack_from(frame)
        if opcode == Opcode.FORWARD:
            announcement = self._tracing.announce(request_id)
            if announcement is not None:
                self._links.send(node_id, announcement)
        elif opcode == Opcode.FORWARD_REPLY:
            self._tracing.answered(node_id, request_id, status)
        return self._links.send(node_id, frame)

    def flush(self) -> None:
        """Flush the underlying transport."""
        self._links.flush()

    def is_responsive(self, node_id: str) -> bool:
        """Return whether frames reach a peer; see `Transport.is_responsive`."""
        return self._links.is_responsive(node_id)

    @property
    def reached(self) -> Mapping[str, str]:
        """The addresses of the linked peers; see `Transport.reached`."""
        return self._links.reached


def _finish(span: Span, code: str) -> None:
    span.set_attribute("fastkv.code", code)
    if code not in _NO_FAULT:
        span.set_status(StatusCode.ERROR, code)
    span.end()


def _remember[T](known: OrderedDict[tuple[str, int], T], key: tuple[str, int], value: T) -> None:
    known[key] = value
    if len(known) > BATCHES_LIMIT:
        known.popitem(last=False)
