"""`GET /elements/{key}`: one page of a Redis collection.

A page is one read-only transaction of the Redis engine, so its type, length and elements agree. The type is unknown for
the first page, which therefore has the commands of every type; all but one pair fail without reading anything.
"""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from fastkv._core.codes import Consistency, Status
from fastkv._core.redis.collections.collection import hashed
from fastkv._core.redis.encoding.requests import Watches, decode_list
from fastkv._core.state.shards.slots import moved_message
from fastkv.api.http.keys.kv import key_not_found
from fastkv.api.http.params import Params, excerpt, invalid, key_from_path
from fastkv.api.http.request import Context, Request
from fastkv.api.http.responses import NO_STORE, HttpError, error_from_status, read_error, set_value
from fastkv.api.http.shards.ownership import require_slot
from fastkv.model.shard_map import slot_of
from fastkv.rdb.documents import TYPE_NAME as JSON_TYPE
from fastkv.service.requests.command_request import CommandReply, CommandRequest
from fastkv.service.requests.results import Failure
from fastkv.wire.resp import parse_reply

PREFIX = b"/elements/"
PARAMS = ("cursor", "start", "reverse", "match", "limit", "consistency", "db")
DEFAULT_LIMIT = 100
MAX_LIMIT = 1000
PAGE_BYTES = 1 << 20
"""A larger page is read again with fewer elements, so that encoding it does not block the event loop."""
WHOLE_HASH_FIELDS = 128
"""A hash of up to this size may exceed `limit`, as a set does."""

_LENGTH_COMMANDS = {"list": b"LLEN", "hash": b"HLEN", "set": b"SCARD", "zset": b"ZCARD", "stream": b"XLEN"}
_SCAN_COMMANDS = {"hash": b"HSCAN", "set": b"SSCAN", "zset": b"ZSCAN"}
_CURSOR = re.compile(
    rb"(hash|set):[0-9]{1,18}|(hash|set|zset):[0-9]{1,18}:match"
    rb"|((list|zset):[0-9]{1,18}|stream:[0-9]{1,20}-[0-9]{1,20})(:reverse)?"
)
_INDEX = re.compile(rb"-?[0-9]{1,18}")
_STARTS = {"list": _INDEX, "zset": _INDEX, "stream": re.compile(rb"[0-9]{1,20}(-[0-9]{1,20})?")}
"""The types that have an order, with the form of `start`."""
_INVALID_CURSOR = "invalid cursor; pass the cursor of the previous page unchanged"


def list_elements(context: Context, request: Request) -> None:
    """Handle `GET /elements/{key}`."""
    key = key_from_path(request.path[len(PREFIX) :])
    params = Params(request.query, PARAMS)
    cursor = params.text("cursor")
    if cursor and not _CURSOR.fullmatch(cursor):
        invalid(_INVALID_CURSOR)
    start, reverse = params.text("start").strip(), params.boolean("reverse")
    pattern = params.text("match")
    types = tuple(_LENGTH_COMMANDS)
    if pattern and (start or reverse):
        invalid("'match' excludes 'start' and 'reverse', because it finds elements in no order")
    if cursor and bool(pattern) != cursor.endswith(b":match"):
        invalid("'match' must be the same for all pages")
    if cursor:
        key_type, start, *direction = cursor.split(b":")
        types, reverse = (key_type.decode(),), direction == [b"reverse"]
    elif pattern:
        types = tuple(_SCAN_COMMANDS)
    elif start or reverse:
        types = tuple(name for name, form in _STARTS.items() if not start or form.fullmatch(start))
    require_slot(context, key)
    _PageRead(
        context,
        key,
        db=params.db(context.limits.databases),
        types=types,
        start=start,
        reverse=reverse,
        pattern=pattern,
        has_cursor=bool(cursor),
        limit=params.integer("limit", DEFAULT_LIMIT, low=1, high=MAX_LIMIT),
        stale=params.consistency() == Consistency.STALE_READ,
    ).submit(request)


@dataclass(frozen=True, slots=True)
class _PageRead:
    """The read of one page. `start` is a position, a cursor of HSCAN or SSCAN, or the ID of a stream entry."""

    context: Context
    key: bytes
    db: int
    types: tuple[str, ...]
    start: bytes
    """Empty for the first element, or with `reverse` the last."""
    reverse: bool
    pattern: bytes
    """If not empty, the page has the matching ones among about `limit` elements."""
    has_cursor: bool
    limit: int
    stale: bool

    def submit(self, request: Request) -> None:
        commands = [[b"TYPE", self.key]]
        for key_type in self.types:
            commands += [_LENGTH_COMMANDS[key_type], self.key], self._range_command(key_type)
        transaction = CommandRequest(commands, self.db, watches=Watches())
        self.context.service.commands.read(request.caller, transaction, request.callback(self._done), stale=self.stale)

    def _range_command(self, key_type: str) -> list[bytes]:
        if key_type == "stream":    # the additional entry is the next page's first
            name, first, last = (b"XREVRANGE", b"+", b"-") if self.reverse else (b"XRANGE", b"-", b"+")
            return [name, self.key, self.start or first, last, b"COUNT", b"%d" % (self.limit + 1)]
        if key_type in ("hash", "set") or self.pattern:
            options = [b"COUNT", b"%d" % self.limit, *([b"MATCH", self.pattern] if self.pattern else [])]
            return [_SCAN_COMMANDS[key_type], self.key, self.start or b"0", *options]
        positions = [self.key, *(b"%d" % index for index in self._indexes())]
        return [b"LRANGE", *positions] if key_type == "list" else [b"ZRANGE", *positions, b"WITHSCORES"]

    def _indexes(self) -> tuple[int, int]:
        """Return the lowest and the highest index of the page. Both count from the same end."""
        start = int(self.start or -self.reverse)
        low, high = (start - self.limit + 1, start) if self.reverse else (start, start + self.limit - 1)
        return (low, min(high, -1)) if start < 0 else (max(low, 0), high)

    def _done(self, request: Request, reply: CommandReply | Failure) -> None:
        if isinstance(reply, Failure):
            request.fail(read_error(reply))
        elif self.limit > 1 and (reply.status == Status.TRANSACTION_TOO_LARGE or len(reply.payload) > PAGE_BYTES):
            replace(self, limit=max(1, self.limit // 4)).submit(request)
        elif reply.status != Status.OK:
            request.fail(command_error(self.key, reply.status, reply.payload.removeprefix(b"-ERR ").rstrip()))
        else:
            try:
                request.respond_json(200, self._page(decode_list(reply.payload)), headers=NO_STORE)
            except HttpError as error:
                request.fail(error)

    def _page(self, replies: list[bytes]) -> dict[str, Any]:
        """Return the response for the replies of the transaction."""
        key_type = parse_reply(replies[0]).decode()
        if key_type == "none":
            raise key_not_found(self.key)
        has_value = key_type in ("string", JSON_TYPE)
        if key_type not in self.types and not has_value and not self.has_cursor:
            invalid(self._describe_start(key_type))
        if key_type not in self.types:
            advice = "read it with GET /kv/{key}" if has_value else "start again without the cursor"
            raise HttpError(409, "WRONG_TYPE", f"the key holds a {key_type}; {advice}")
        at = 1 + 2 * self.types.index(key_type)
        if replies[at + 1].startswith(b"-"):    # an ID that is out of range
            invalid(_INVALID_CURSOR if self.has_cursor else self._describe_start(key_type))
        length, found = parse_reply(replies[at]), parse_reply(replies[at + 1])
        elements, following = self._elements(key_type, length, found)
        mode = ":match" if self.pattern else ":reverse" * self.reverse
        cursor = f"{key_type}:{following}{mode}" if following else None
        page = {"type": key_type, "length": length, "elements": elements, "cursor": cursor}
        return json_fields(key=self.key) | page

    def _describe_start(self, key_type: str) -> str:
        """Return why `start`, `reverse` or `match` is invalid for a type."""
        if self.pattern:
            return f"'match' needs a hash, a set or a zset, but the key holds a {key_type}"
        if key_type not in _STARTS:
            return f"a {key_type} has no order; omit 'start' and 'reverse'"
        form = "an ID such as 1700000000000-0" if key_type == "stream" else "an index such as 100 or -1"
        return f"'start' must be {form} for a {key_type}, not {excerpt(self.start)!r}"

    def _elements(self, key_type: str, length: int, found: list[Any]) -> tuple[list[dict[str, Any]], int | str]:
        """Return the elements in the reply of `_range_command`, and the start of the next page or 0."""
        if key_type == "stream":
            entries = [{"id": name.decode(), "fields": _field_values(flat)} for name, flat in found[: self.limit]]
            return entries, found[-1][0].decode() if len(found) > self.limit else 0
        if key_type == "hash":
            flat, cursor = found[1], int(found[0])
            if length > WHOLE_HASH_FIELDS and len(flat) > 2 * self.limit:
                flat, cursor = _shorten_scan(flat, cursor, self.limit)
            return _field_values(flat), cursor
        if key_type == "set":
            return [json_fields(member=member) for member in found[1]], int(found[0])
        if self.pattern:
            return _scored(found[1]), int(found[0])
        items = [json_fields(value=value) for value in found] if key_type == "list" else _scored(found)
        low = self._indexes()[0]
        first = max(0, length + low) if low < 0 else low
        items = [{"position": at, **item} for at, item in enumerate(items, first)]
        following = min(first, length) - 1 if self.reverse else first + len(items)
        return items[::-1] if self.reverse else items, str(following) if 0 <= following < length else 0


def _shorten_scan(flat: list[bytes], cursor: int, limit: int) -> tuple[list[bytes], int]:
    """Return the page of HSCAN, and the next cursor, as if it had obeyed COUNT. It ignores that up to 512 fields."""
    cursors = [int.from_bytes(hashed(field).removesuffix(field), "big") for field in flat[::2]]
    last = sorted(cursors)[limit - 1]
    kept = [cell for at, cell in enumerate(flat) if cursors[at // 2] <= last]
    return kept, last + 1 if len(kept) < len(flat) else cursor


def _pairs(flat: list[bytes]) -> Iterator[tuple[bytes, bytes]]:
    return zip(flat[::2], flat[1::2], strict=True)


def json_fields(**named: bytes) -> dict[str, Any]:
    """Return each argument as text, or in base64 if it is not UTF-8."""
    fields: dict[str, Any] = {}
    for name, data in named.items():
        set_value(fields, name, data)
    return fields


def _field_values(flat: list[bytes]) -> list[dict[str, Any]]:
    return [json_fields(field=field, value=value) for field, value in _pairs(flat)]


def _scored(flat: list[bytes]) -> list[dict[str, Any]]:
    return [{**json_fields(member=member), "score": _score(score)} for member, score in _pairs(flat)]


def _score(text: bytes) -> float | str:
    """Return a score for JSON, which has no infinite numbers."""
    score = float(text)
    return score if math.isfinite(score) else text.decode()


def command_error(key: bytes, status: int, text: bytes) -> HttpError:
    """Return the response for the error reply of a Redis command on one key."""
    if status == Status.MOVED:      # the redirect reads the slot from the message, which Redis words differently
        text = moved_message(slot_of(key))
    return error_from_status(status, text)
