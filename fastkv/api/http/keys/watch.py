"""`GET /watch`: streams changes as server-sent events or as NDJSON.

In both formats, the client can determine the revision up to which it has received every change. Server-sent events
carry it in `id`, which is set on the last change of each revision and on progress notifications, sent at the start and
while idle. A browser sends the last `id` that it received when it reconnects, and resumes there on any node.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, pairwise, repeat
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.state.changes.history import Cause
from fastkv.api.http.keys.kv import accepts
from fastkv.api.http.keys.records import record_json
from fastkv.api.http.long_values import json_parts
from fastkv.api.http.params import MAX_REVISION, Params, excerpt, invalid
from fastkv.api.http.request import Context, Request, ServerContext
from fastkv.api.http.responses import (
    EVENTS,
    NDJSON,
    RECONNECT,
    UNBUFFERED,
    HttpError,
    is_event_source,
    json_body,
    read_error,
    set_bytes,
)
from fastkv.api.http.shards.cross_shard import note_range
from fastkv.api.http.shards.ownership import require_slot
from fastkv.api.json_reader import join_parts
from fastkv.api.memory_costs import watch_bytes
from fastkv.node.requests.watches import NOTIFICATION_BYTES
from fastkv.service.requests.results import Event, Events, Failure
from fastkv.service.requests.slices import run_in_slices
from fastkv.service.shards.trial import Finding
from fastkv.wire.requests import Incremental, Watch
from fastkv.wire.transaction_json import range_within

log = logging.getLogger(__name__)

WATCH_PARAMS = ("key", "prefix", "start", "end", "from", "prev", "keys_only", "db")
LARGE_EVENTS_BYTES = 384 << 10
"""More events than this, which only a large batch or revision has, are encoded over several event-loop iterations."""
_KINDS = {Cause.CHANGED: "put", Cause.DELETED: "delete", Cause.EXPIRED: "expire"}


def watch(context: Context, request: Request) -> None:
    """Handle `GET /watch`."""
    params = Params(request.query, WATCH_PARAMS)
    if params.has("key") and any(params.has(name) for name in ("prefix", "start", "end")):
        invalid("'key' cannot be combined with 'prefix', 'start' or 'end'")
    key = params.text("key")
    with_prev = params.boolean("prev")
    start, end = range_within(params.text("prefix"), params.text("start"), params.text("end"))
    after, db = _start_revision(params, request), params.db(context.limits.databases)
    wanted = Watch(key or start, None if key else end, after, with_prev, db=db)
    event_format = _formats_for(request)[params.boolean("keys_only")]
    if request.method == b"HEAD":
        request.respond(200, b"", content_type=event_format.content_type)
        return
    require_slot(context, wanted.start, wanted.end)
    note_range(context, request, Finding.WATCH, wanted.start, wanted.end)
    request.long_lived = stream = WatchStream(request, event_format, with_prev)
    stream.cancel_watch = context.service.kv.watch(request.caller, wanted, stream.notify, stream.unread_bytes)
    if request.finished:        # its connection could not cancel it yet
        stream.cancel_watch()


def _formats_for(request: Request) -> Sequence[EventFormat]:
    if is_event_source(request.headers):
        return EVENT_SOURCE_FORMATS
    return NDJSON_FORMATS if accepts(request, NDJSON) else SSE_FORMATS


def _start_revision(params: Params, request: Request) -> int | None:
    """Return the revision after which the watch starts, or None to start at the current revision."""
    last_event_id = request.position or request.headers.get(b"last-event-id", b"").strip()
    if last_event_id:
        if not last_event_id.isdigit() or int(last_event_id) > MAX_REVISION:
            invalid(f"invalid Last-Event-ID {excerpt(last_event_id)!r}: must be the id of a watch event")
        return int(last_event_id)
    if not params.has("from"):
        return None
    return max(0, params.integer("from", 0, low=0, high=MAX_REVISION) - 1)


def end_watch(request: Request, error: HttpError) -> None:
    """End a stream with an error."""
    # After compaction, send no `id`: a browser would resume there and silently skip the lost changes.
    event_id = error.fields["revision"] if error.code == "WATCH_ENDED" else None
    request.end_stream(_formats_for(request)[0].end(error, event_id))


def interrupt_watch(request: Request) -> None:
    """End a watch that could continue elsewhere, and report the revision from which to resume."""
    if request.streaming:
        end_watch(request, _watch_error(Failure(Status.WATCH_ENDED, revision=int(request.position))))
    else:
        request.fail(read_error(Failure(Status.SHUTTING_DOWN)))


def _watch_error(failure: Failure) -> HttpError:
    error = read_error(failure)
    if failure.status in (Status.WATCH_ENDED, Status.COMPACTED):
        error.fields["from"] = failure.revision + 1
    return error


class WatchStream:
    """Streams the events of one watch to its client. The request's position is the last revision that was sent."""

    def __init__(self, request: Request, event_format: EventFormat, with_prev: bool) -> None:
        self._request = request
        self._format = event_format
        self._with_prev = with_prev
        self._waiting: deque[Events | Failure] | None = None
        """While large events are being encoded, the notifications that follow them."""
        self._waiting_bytes = 0
        """The size of those, and of the large events."""
        self._excess_bytes = 0
        """By how much the unsent text of large events exceeds their size. The node allows only for the latter."""
        self.cancel_watch: Callable[[], None] = lambda: None
        """Cancels the watch on the node."""

    def notify(self, events: Events | Failure) -> None:
        """Handle a notification from the node; this is the watch callback."""
        if self._waiting is not None:
            self._waiting.append(events)
            self._waiting_bytes += events.nbytes if isinstance(events, Events) else 0
            return
        try:
            if not self._request.finished:
                self._send(events)
        except Exception:
            self._request.fail_internal()
            self.cancel_watch()

    def unread_bytes(self) -> int:
        """Return the size of the notifications that the client has not read yet."""
        unsent_bytes = self._request.unsent_bytes
        self._excess_bytes = min(self._excess_bytes, unsent_bytes)
        return unsent_bytes - self._excess_bytes + self._waiting_bytes

    def _send_large(self, events: Events) -> None:
        waiting = self._waiting = deque()
        self._waiting_bytes = events.nbytes

        def done(text: bytes | None) -> None:
            self._waiting, self._waiting_bytes = None, 0
            if text is None:
                self._request.connection.abort()
            elif not self._request.finished:
                self._request.position = b"%d" % events.revision
                self._request.send(text)
                self._excess_bytes += max(0, len(text) - events.nbytes)
                for notification in waiting:
                    self.notify(notification)

        self._format.encode_in_chunks(events, self._with_prev, self._request.connection.server, done)

    def _send(self, events: Events | Failure) -> None:
        request, event_format = self._request, self._format
        if isinstance(events, Failure):
            self._end_with_error(events)
            return
        if events.nbytes > LARGE_EVENTS_BYTES:
            self._send_large(events)
            return
        revision = events.revision
        request.position = b"%d" % revision
        if not request.streaming:
            request.has_waited = True
            request.start_stream(event_format.content_type, UNBUFFERED)
            request.send(event_format.preamble + event_format.progress(revision))
        elif events.nbytes:
            request.send(event_format.changes(events, self._with_prev, request.connection.server))
        else:
            request.send(event_format.progress(revision))

    def _end_with_error(self, failure: Failure) -> None:
        request = self._request
        error = _watch_error(failure)
        if request.streaming and failure.status in (Status.WATCH_ENDED, Status.MOVED):
            request.position = b"%d" % max(failure.revision, int(request.position))
        if request.streaming and not request.is_forwarded and failure.status != Status.MOVED:
            end_watch(request, error)
        else:
            request.fail(error)

    @property
    def memory_bytes(self) -> int:
        """The memory of its watch, whose keys are in the query."""
        return watch_bytes(self._request.query, b"")

    def finish_now(self) -> None:
        """End the stream because the connection is closing, and report the revision from which to resume."""
        self.cancel_watch()
        if not self._request.finished:
            interrupt_watch(self._request)

    def cancel(self) -> None:
        """Cancel the watch because the client has disconnected."""
        self.cancel_watch()


class EventFormat:
    """Encodes watch events. Watches with the same filter receive the same events, so the last result is cached."""

    content_type = b""
    preamble = b""

    def __init__(self, *, keys_only: bool = False) -> None:
        self._keys_only = keys_only
        self._latest: tuple[Events, ServerContext, bytes] | None = None
        self._encoding: dict[int, list[Callable[[bytes | None], None]]] = {}
        """The callbacks that wait for each encoding in progress, by the `identity` of its events."""

    def changes(self, events: Events, with_prev: bool, server: ServerContext) -> bytes:
        """Encode all changes of one or more revisions."""
        text = self._cached(events, server)
        if text is None:
            text = b"".join(self._encode(events, with_prev, server))
            self._latest = events, server, text
        return text

    def _cached(self, events: Events, server: ServerContext) -> bytes | None:
        latest = self._latest
        return latest[2] if latest and latest[0].identity == events.identity and latest[1] is server else None

    def encode_in_chunks(
        self, events: Events, with_prev: bool, server: ServerContext, done: Callable[[bytes | None], None]
    ) -> None:
        """Encode as `changes` does, over several event-loop iterations. `done` receives the text, or None on error."""
        if (text := self._cached(events, server)) is not None:
            done(text)
        elif events.identity in self._encoding:
            self._encoding[events.identity].append(done)
        else:
            self._encoding[events.identity] = [done]
            run_in_slices(self._encode_and_report(events, with_prev, server), 1)

    def _encode_and_report(self, events: Events, with_prev: bool, server: ServerContext) -> Incremental[None]:
        text = None
        try:
            text = yield from join_parts(self._encode(events, with_prev, server))
            self._latest = events, server, text
        except Exception:
            log.exception("internal error while encoding watch events")
        for done in self._encoding.pop(events.identity):
            done(text)
            yield from repeat(None, events.nbytes // NOTIFICATION_BYTES)      # a large write counts as several steps

    def _encode(self, events: Events, with_prev: bool, server: ServerContext) -> Iterator[bytes]:
        for event, following in pairwise(chain(events, [None])):
            assert event is not None, "only the last item is None"
            last = following is None or following.revision != event.revision
            yield from self.change(self._fields(event, with_prev, last, server), event.revision if last else None)

    def _fields(self, event: Event, with_prev: bool, last: bool, server: ServerContext) -> dict[str, Any]:
        """Return the JSON fields of a change. `more` is set if further changes of the same revision follow."""
        with_value = not self._keys_only
        fields: dict[str, Any] = {"kind": _KINDS[event.cause]}
        if event.record is not None:
            fields.update(record_json(event.key, event.record, server, with_value=with_value))
        else:
            set_bytes(fields, "key", event.key)
            fields["revision"] = event.revision
        if with_prev:
            prev = event.prev
            fields["prev"] = None if prev is None else record_json(None, prev, server, with_value=with_value)
        return fields if last else {**fields, "more": True}

    def change(self, fields: dict[str, Any], event_id: int | None) -> Iterable[bytes]:
        """Encode one change. `event_id` is its revision if it is the last change of that revision, otherwise None."""
        raise NotImplementedError

    def progress(self, revision: int) -> bytes:
        """Encode a progress notification: all changes up to `revision` have been sent."""
        raise NotImplementedError

    def end(self, error: HttpError, event_id: int | None) -> bytes:
        """Encode the error that ends the watch."""
        raise NotImplementedError


class NdjsonFormat(EventFormat):
    """One JSON document per line."""

    content_type = NDJSON

    def change(self, fields: dict[str, Any], event_id: int | None) -> Iterable[bytes]:
        return chain(json_parts(fields), [b"\n"])

    def progress(self, revision: int) -> bytes:
        return json_body({"revision": revision})

    def end(self, error: HttpError, event_id: int | None) -> bytes:
        return error.body()


class SseFormat(EventFormat):
    """Server-sent events, as defined by the HTML standard."""

    content_type = EVENTS
    preamble = RECONNECT

    def change(self, fields: dict[str, Any], event_id: int | None) -> Iterable[bytes]:
        return chain([b"data: " if event_id is None else b"id: %d\ndata: " % event_id], json_parts(fields), [b"\n\n"])

    def progress(self, revision: int) -> bytes:
        return b"id: %d\n\n" % revision

    def end(self, error: HttpError, event_id: int | None) -> bytes:
        return b"event: end\n" + b"".join(self.change(error.to_dict(), event_id))


class EventSourceFormat(SseFormat):
    """Server-sent events with data in every block: Firefox and npm's `eventsource` ignore an `id` without data."""

    def progress(self, revision: int) -> bytes:
        return b"event: progress\n" + b"".join(self.change({"revision": revision}, revision))


EVENT_SOURCE_FORMATS = EventSourceFormat(), EventSourceFormat(keys_only=True)
NDJSON_FORMATS, SSE_FORMATS = (NdjsonFormat(), NdjsonFormat(keys_only=True)), (SseFormat(), SseFormat(keys_only=True))
"""Each pair is indexed by `keys_only`."""
