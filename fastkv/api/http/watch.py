"""`GET /watch`: streams changes as server-sent events or as NDJSON.

In both formats, the client can determine the revision up to which it has received every change. Server-sent events
carry it in `id`, which is set on the last change of each revision and on progress notifications, sent at the start and
while idle. A browser sends the last `id` that it received when it reconnects, and resumes there on any node.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from fastkv._core.codes import Status
from fastkv._core.state.history import Cause
from fastkv.api.http.kv import wants
from fastkv.api.http.params import MAX_REVISION, Params, invalid
from fastkv.api.http.params import shown as excerpt
from fastkv.api.http.records import shown
from fastkv.api.http.request import Context, Request, Surroundings
from fastkv.api.http.responses import (
    EVENTS,
    NDJSON,
    RECONNECT,
    HttpError,
    is_event_source,
    json_body,
    read_error,
    set_bytes,
)
from fastkv.node.watches import WatchFilter
from fastkv.wire.transaction_json import range_within
from fastkv.wire.watches import Event, decode_events

WATCH_PARAMS = ("key", "prefix", "start", "end", "from", "prev", "former", "keys_only")
UNBUFFERED = b"X-Accel-Buffering: no\r\n"
"""Disables response buffering in proxies such as nginx."""
_KINDS = {Cause.CHANGED: "put", Cause.DELETED: "delete", Cause.EXPIRED: "expire"}


def watch(context: Context, request: Request) -> None:
    """Handle `GET /watch`."""
    params = Params(request.query, WATCH_PARAMS)
    if params.given("key") and any(params.given(name) for name in ("prefix", "start", "end")):
        invalid("a watch has a key or a prefix, not both")
    key = params.text("key")
    with_prev = params.truth("prev") | params.truth("former")     # aliases; `|` validates both
    start, end = range_within(params.text("prefix"), params.text("start"), params.text("end"))
    wanted = WatchFilter(key, None, with_prev) if key else WatchFilter(start, end, with_prev)
    after = _begin(params, request)
    forms = EVENT_SOURCE if is_event_source(request.headers) else LINES if wants(request, NDJSON) else STREAM
    form = forms[params.truth("keys_only")]
    if request.method == b"HEAD":
        request.respond(200, b"", content_type=form.content_type)
        return
    request.lasting = told = Telling(request, form, with_prev)
    told.end = context.service.watch(request.caller, wanted, after, told.tell, lambda: request.unsent)


def _begin(params: Params, request: Request) -> int | None:
    """Return the revision after which the watch starts, or None to start at the current revision."""
    heard = request.headers.get(b"last-event-id", b"").strip()
    if heard:
        if not heard.isdigit() or int(heard) > MAX_REVISION:
            invalid(f"Last-Event-ID is the id of an event that a watch has told, not {excerpt(heard)!r}")
        return int(heard)
    if not params.given("from"):
        return None
    return max(0, params.number("from", 0, low=0, high=MAX_REVISION) - 1)


class Telling:
    """Streams the events of one watch to its client."""

    def __init__(self, request: Request, form: Form, with_prev: bool) -> None:
        self._request = request
        self._form = form
        self._with_former = with_prev
        self._heard = 0
        self.end: Callable[[], None] = lambda: None
        """Cancels the watch on the node."""

    def tell(self, status: int, revision: int, events: bytes) -> None:
        """Handle a notification from the node; this is the watch callback."""
        try:
            if not self._request.finished:
                self._tell(status, revision, events)
        except Exception:
            self._request.broken()
            self.end()

    def _tell(self, status: int, revision: int, events: bytes) -> None:
        request, form = self._request, self._form
        if status != Status.OK:
            self._break_off(status, revision)
            return
        self._heard = revision
        if not request.streaming:
            request.start_stream(form.content_type, UNBUFFERED)
            request.send(form.begin + form.mark(revision))
        elif events:
            request.send(form.changes(events, self._with_former, request.connection.server))
        else:
            request.send(form.mark(revision))

    def _break_off(self, status: int, revision: int) -> None:
        error = read_error(status, revision, b"")
        if status in (Status.WATCH_ENDED, Status.COMPACTED):
            error.members["from"] = revision + 1
        if self._request.streaming:
            # After compaction, send no `id`: a browser would resume there and silently skip the lost changes.
            self._request.end_stream(self._form.end(error, revision if status == Status.WATCH_ENDED else None))
        else:
            self._request.fail(error)

    def hurry(self) -> None:
        """End the stream because the connection is closing, and report the revision from which to resume."""
        self.end()
        if self._request.finished:
            return
        if self._request.streaming:
            self._break_off(Status.WATCH_ENDED, self._heard)
        else:
            self._request.fail(read_error(Status.SHUTTING_DOWN, 0, b""))

    def leave(self) -> None:
        """Cancel the watch because the client has disconnected."""
        self.end()


class Form:
    """Encodes watch events. Watches with the same filter receive the same bytes, so the last result is cached."""

    content_type = b""
    begin = b""

    def __init__(self, *, keys_only: bool = False) -> None:
        self._keys_only = keys_only
        self._latest: tuple[bytes, Surroundings | None, bytes] = b"", None, b""

    def changes(self, events: bytes, with_prev: bool, server: Surroundings) -> bytes:
        """Encode all changes of one or more revisions."""
        latest, its_server, text = self._latest
        if latest is not events or its_server is not server:
            text = self._written(list(decode_events(events)), with_prev, server)
            self._latest = events, server, text
        return text

    def _written(self, events: list[Event], with_prev: bool, server: Surroundings) -> bytes:
        parts = []
        for number, event in enumerate(events, start=1):
            last = number == len(events) or events[number].revision != event.revision
            parts.append(self.change(self._members(event, with_prev, last, server), event.revision if last else None))
        return b"".join(parts)

    def _members(self, event: Event, with_prev: bool, last: bool, server: Surroundings) -> dict[str, Any]:
        """Return the JSON fields of a change. `more` is set if further changes of the same revision follow."""
        with_value = not self._keys_only
        members: dict[str, Any] = {"kind": _KINDS[event.cause]}
        if event.record is not None:
            members.update(shown(event.key, event.record, server, with_value=with_value))
        else:
            set_bytes(members, "key", event.key)
            members["revision"] = event.revision
        if with_prev:
            former = event.prev
            members["prev"] = None if former is None else shown(None, former, server, with_value=with_value)
        return members if last else {**members, "more": True}

    def change(self, members: dict[str, Any], heard: int | None) -> bytes:
        """Encode one change. `event_id` is its revision if it is the last change of that revision, otherwise None."""
        raise NotImplementedError

    def mark(self, revision: int) -> bytes:
        """Encode a progress notification: all changes up to `revision` have been sent."""
        raise NotImplementedError

    def end(self, error: HttpError, heard: int | None) -> bytes:
        """Encode the error that ends the watch."""
        raise NotImplementedError


class Lines(Form):
    """One JSON document per line."""

    content_type = NDJSON

    def change(self, members: dict[str, Any], heard: int | None) -> bytes:
        return json_body(members)

    def mark(self, revision: int) -> bytes:
        return json_body({"revision": revision})

    def end(self, error: HttpError, heard: int | None) -> bytes:
        return error.body()


class Stream(Form):
    """Server-sent events, as defined by the HTML standard."""

    content_type = EVENTS
    begin = RECONNECT

    def change(self, members: dict[str, Any], heard: int | None) -> bytes:
        return b"%bdata: %b\n" % (b"" if heard is None else b"id: %d\n" % heard, json_body(members))

    def mark(self, revision: int) -> bytes:
        return b"id: %d\n\n" % revision

    def end(self, error: HttpError, heard: int | None) -> bytes:
        return b"event: end\n" + self.change(error.described(), heard)


class EventSourceStream(Stream):
    """Server-sent events with data in every block: Firefox and npm's `eventsource` ignore an `id` without data."""

    def mark(self, revision: int) -> bytes:
        return b"event: progress\n" + self.change({"revision": revision}, revision)


EVENT_SOURCE = EventSourceStream(), EventSourceStream(keys_only=True)
LINES, STREAM = (Lines(), Lines(keys_only=True)), (Stream(), Stream(keys_only=True))
"""Each pair is indexed by `keys_only`."""
