"""`GET /kv`: scans keys in order, with pagination or as a single stream.

All pages of one cursor, and all lines of one stream, come from one consistent view. The client's cursor contains the
range and all options, so it is sufficient by itself. The client may repeat the parameters, but not change them.

If the range spans shards, the pages cover all of them, and have no common view. `all_shards` selects such a scan for
any range and cluster, so that its cursor survives a split.
"""

import struct
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from fastkv.api.http.keys.kv import accepts
from fastkv.api.http.keys.records import record_json
from fastkv.api.http.long_values import LongValue, json_parts
from fastkv.api.http.params import Params, invalid
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import NDJSON, NEGOTIATED, HttpError, error_from_exception, json_body, read_error
from fastkv.api.http.shards.cross_shard import identity_of, note_range, spans_shards, spawn
from fastkv.api.http.shards.ownership import require_slot
from fastkv.api.json_reader import join_parts
from fastkv.errors import FastKVError
from fastkv.service.requests.results import Failure, Page
from fastkv.service.requests.slices import run_in_slices
from fastkv.service.shards.trial import Finding
from fastkv.wire import requests
from fastkv.wire.transaction_json import range_within

LIST_PARAMS = (
    "prefix", "start", "end", "limit", "reverse", "keys_only", "cursor", "consistency", "revision", "db", "all_shards",
)  # fmt: skip
STREAM_PAGE_ITEMS = 256
"""Items per page of a stream. Kept small so that reading a page does not block the event loop."""
MAX_LIMIT = 2**32 - 1

_CURSOR = struct.Struct("<BBBHH")
"""Header of the client's cursor: version, consistency, flags (1 reverse, 2 keys_only), start length, end length. It is
followed by start, end and the node's cursor. With the flag 4, a database byte precedes start.
The flag 8 is all_shards.
"""
_CURSOR_VERSION = 1
_REVERSE, _KEYS_ONLY, _WITH_DB, _ALL_SHARDS = 1, 2, 4, 8
_POSITION = struct.Struct("<I")
"""Header of a stream's position: the remaining items, or 0 for no limit. The node's cursor follows."""


@dataclass(frozen=True, slots=True)
class Range:
    """The range and options of a scan, which are the same for all of its pages."""

    start: bytes
    end: bytes
    """Exclusive; empty for no bound."""
    reverse: bool
    keys_only: bool
    consistency: int
    db: int = 0
    all_shards: bool = False

    def request(self, cursor: bytes, limit: int, revision: int | None = None) -> requests.Range:
        """Return the request for a page. `revision` applies to the first page; the cursor then preserves it."""
        return requests.Range(
            start=self.start,
            end=self.end,
            reverse=self.reverse,
            keys_only=self.keys_only,
            consistency=self.consistency,
            cursor=cursor,
            limit=limit,
            revision=None if cursor else revision,
            db=self.db,
        )

    def encode_cursor(self, cursor: bytes) -> str:
        """Return the client's cursor, which combines this range with the node's cursor."""
        flags = self.reverse * _REVERSE | self.keys_only * _KEYS_ONLY | bool(self.db) * _WITH_DB
        flags |= self.all_shards * _ALL_SHARDS
        head = _CURSOR.pack(_CURSOR_VERSION, self.consistency, flags, len(self.start), len(self.end))
        head += bytes([self.db]) if self.db else b""
        return urlsafe_b64encode(head + self.start + self.end + cursor).rstrip(b"=").decode()


def decode_cursor(text: bytes) -> tuple[Range, bytes]:
    """Split a client's cursor into the range and the node's cursor. Raise ValueError if it is invalid."""
    data = urlsafe_b64decode(text + b"=" * (-len(text) % 4))
    if len(data) < _CURSOR.size:
        raise ValueError("cursor is too short")
    version, consistency, flags, start_bytes, end_bytes = _CURSOR.unpack_from(data)
    start_at = _CURSOR.size + bool(flags & _WITH_DB)
    end_at, cursor_at = start_at + start_bytes, start_at + start_bytes + end_bytes
    if version != _CURSOR_VERSION or consistency > 2 or flags > 15 or cursor_at >= len(data):
        raise ValueError("invalid cursor header")
    original = Range(
        start=data[start_at:end_at],
        end=data[end_at:cursor_at],
        reverse=bool(flags & _REVERSE),
        keys_only=bool(flags & _KEYS_ONLY),
        consistency=consistency,
        db=data[_CURSOR.size] if flags & _WITH_DB else 0,
        all_shards=bool(flags & _ALL_SHARDS),
    )
    if original.encode_cursor(data[cursor_at:]).encode() != text:
        raise ValueError("non-canonical cursor encoding")
    return original, data[cursor_at:]


def parse_range(params: Params, databases: int) -> tuple[Range, bytes]:
    """Return the requested range and the node's cursor, which is empty for the first page."""
    prefix, start, end = params.text("prefix"), params.text("start"), params.text("end")
    first, end_key = range_within(prefix, start, end)
    requested = Range(
        start=first,
        end=end_key,
        reverse=params.boolean("reverse"),
        keys_only=params.boolean("keys_only"),
        consistency=params.consistency(),
        db=params.db(databases),
        all_shards=params.boolean("all_shards"),
    )
    if not params.has("cursor"):
        return requested, b""
    try:
        original, cursor = decode_cursor(params.text("cursor"))
    except ValueError:
        invalid("invalid cursor; pass the cursor of the previous page unchanged")
    if original.db >= databases:
        message = f"the cursor is for database {original.db}, but this node has {databases} (limits.databases)"
        raise HttpError(400, "INVALID_DATABASE", message)
    bounded = any(params.has(name) for name in ("prefix", "start", "end"))
    if bounded and (requested.start, requested.end) != (original.start, original.end):
        invalid("'prefix', 'start' and 'end' must match the cursor's first page, or be omitted")
    for name in ("reverse", "keys_only", "consistency", "db", "all_shards"):
        if params.has(name) and getattr(requested, name) != getattr(original, name):
            invalid(f"'{name}' must match the cursor's first page, or be omitted")
    return original, cursor


def list_keys(context: Context, request: Request) -> None:
    """Handle `GET /kv`: respond with one page as JSON, or stream all items as NDJSON."""
    params = Params(request.query, LIST_PARAMS)
    requested, cursor = parse_range(params, context.limits.databases)
    limit, at_revision = params.integer("limit", 0, low=1, high=MAX_LIMIT), params.read_revision()
    if requested.all_shards and at_revision is not None:
        invalid("'revision' cannot be combined with 'all_shards', because each shard has its own revisions")
    if not cursor and not request.position and spans_shards(context, requested.start, requested.end):
        if at_revision is not None or (params.has("all_shards") and not requested.all_shards):
            name = "all_shards=false" if at_revision is None else "revision"
            raise HttpError(501, "SHARDED", f"the range spans shards: omit '{name}', or scan a prefix with a {{tag}}")
        requested = replace(requested, all_shards=True)
    if not requested.all_shards:        # with a cursor too, which this shard would take for one of its own
        require_slot(context, requested.start, requested.end)
    if request.position:
        limit, cursor = _decode_position(request.position)
    is_stream = accepts(request, NDJSON) and request.method == b"GET"
    if not cursor and at_revision is not None:
        note_range(context, request, Finding.SCAN_AT_REVISION, requested.start, requested.end)
    if is_stream:
        _Stream(context, request, requested, cursor, limit, at_revision).request_page()
        return

    def page_done(request: Request, page: Page | HttpError) -> None:
        if isinstance(page, HttpError):
            request.fail(page)
            return
        if at_revision not in (None, page.revision):
            request.fail(_revision_mismatch(page.revision))
            return
        items = _items(page, request, keys_only=requested.keys_only)
        next_cursor = requested.encode_cursor(page.cursor) if page.cursor else None
        body = {"items": items, "count": len(items), "cursor": next_cursor, "revision": page.revision}
        request.respond_json(200, body, headers=NEGOTIATED)

    max_items = context.limits.scan_page_items
    scan_request = requested.request(cursor, min(limit or max_items, max_items), at_revision)
    _read_page(context, request, requested, scan_request, page_done)


def _decode_position(position: bytes) -> tuple[int, bytes]:
    """Return the number of items that a stream may still send, and the node's cursor."""
    if len(position) < _POSITION.size:
        invalid("invalid position of a forwarded stream")
    return _POSITION.unpack_from(position)[0], position[_POSITION.size :]


def _read_page(
    context: Context,
    request: Request,
    requested: Range,
    scan_request: requests.Range,
    finish: Callable[[Request, Page | HttpError], None],
) -> None:
    def done(request: Request, result: Page | Failure | FastKVError) -> None:
        if isinstance(result, FastKVError):
            finish(request, error_from_exception(result))
        elif isinstance(result, Failure):
            finish(request, read_error(result))
        elif requested.all_shards or not spans_shards(context, requested.start, requested.end):
            finish(request, result)
        elif scan_request.cursor:
            finish(request, HttpError(410, "CURSOR_EXPIRED", "the cursor covers only one shard; restart the scan"))
        else:       # this node has learned of a split during the read round
            try:
                list_keys(context, request)
            except HttpError as error:
                request.fail(error)

    if requested.all_shards:
        spawn(context, request, context.service.cross_shard.scan(identity_of(request), scan_request), done)
    else:
        context.service.kv.range(request.caller, scan_request, request.callback(done), in_turn=True)


def _revision_mismatch(revision: int) -> HttpError:
    """Return the error for a `revision` parameter that differs from the cursor's revision."""
    return HttpError(400, "INVALID_PARAMETER", f"'revision' must match the cursor's ({revision}), or be omitted")


def _items(page: Page, request: Request, *, keys_only: bool) -> list[dict[str, Any]]:
    server = request.connection.server
    return [record_json(key, record, server, with_value=not keys_only) for key, record in page]


def _lines(items: list[dict[str, Any]]) -> Iterator[bytes]:
    if not any(isinstance(item.get("value"), LongValue) for item in items):
        yield b"".join(map(json_body, items))
        return
    for item in items:
        yield from json_parts(item)
        yield b"\n"


class _Stream:
    """Streams a range as NDJSON, fetching each page when the client is ready for it.

    The first page determines the HTTP status. A later error can only truncate the stream: the error is sent as the last
    line, and the final chunk is omitted.
    """

    def __init__(
        self, context: Context, request: Request, requested: Range, cursor: bytes, limit: int, at_revision: int | None
    ) -> None:
        self._context = context
        self._request = request
        self._range = requested
        self._cursor = cursor
        self._at_revision = at_revision
        self._remaining = limit or None
        """The number of items that may still be sent; None for no limit."""
        self._started = False

    def request_page(self) -> None:
        """Request the next page."""
        max_items = min(STREAM_PAGE_ITEMS, self._context.limits.scan_page_items)
        limit = max_items if self._remaining is None else min(max_items, self._remaining)
        scan_request = self._range.request(self._cursor, limit, self._at_revision)
        _read_page(self._context, self._request, self._range, scan_request, self._page_done)

    def _page_done(self, request: Request, page: Page | HttpError) -> None:
        if isinstance(page, HttpError):
            if self._started:
                request.abort_stream(page)
            else:
                request.fail(page)
            return
        if self._at_revision not in (None, page.revision):
            request.fail(_revision_mismatch(page.revision))
            return
        run_in_slices(request.guard(self._send(request, page)), 1)

    def _send(self, request: Request, page: Page) -> Iterator[None]:
        items = _items(page, request, keys_only=self._range.keys_only)
        lines = yield from join_parts(_lines(items))
        if request.finished:
            return
        self._cursor = page.cursor
        if self._remaining is not None:
            self._remaining -= len(items)
        request.position = _POSITION.pack(self._remaining or 0) + self._cursor
        if not self._started:
            self._started = True
            request.start_stream(NDJSON)
        if self._cursor and self._remaining != 0:
            request.send(lines, then=self.request_page)
        else:
            request.end_stream(lines)
