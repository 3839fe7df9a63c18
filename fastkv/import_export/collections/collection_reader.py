"""Reads a collection page by page with Redis commands, from fastkv or from Redis."""

import time
from collections.abc import Callable, Iterator
from itertools import zip_longest
from typing import Any

from fastkv.import_export.collections.elements import Elements, Row, parse_id
from fastkv.wire.resp import Argument, ReplyError

PAGE_SIZES = (1000, 10_000, 50_000)
"""The elements per request in each attempt. A collection that keeps changing can be read only in a single request."""
MAX_SEQUENCE = (1 << 64) - 1
NO_FIELD = -2
SCAN_WITH_DEADLINES = """
local page, deadlines = redis.call('HSCAN', KEYS[1], ARGV[1], 'COUNT', ARGV[2]), {}
for i = 1, #page[2], 2 do
    deadlines[#deadlines + 1] = redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, page[2][i])[1]
end
return {page[1], page[2], deadlines}
"""


class _GroupChanged(Exception):
    """A consumer group changed between two pages."""


class CollectionReader:
    """Reads one key. `call` executes a command and returns its RESP2 reply, or raises ReplyError."""

    def __init__(self, call: Callable[..., Any], key: bytes, page_size: int = PAGE_SIZES[0]) -> None:
        self._call = call
        self._key = key
        self._page_size = page_size
        self._pages = 0

    @property
    def was_atomic(self) -> bool:
        """Whether one request returned everything, so that the elements are from one state of the key."""
        return self._pages == 1

    def read(self, kind: str) -> Elements | None:
        """Return the elements, or None if the key is missing, has another type, or is known to have changed."""
        readers = {"list": self._list, "zset": self._zset, "hash": self._hash, "set": self._set, "stream": self._stream}
        try:
            elements = Elements(self._document() if kind == "json" else readers[kind]())
        except _GroupChanged:
            return None
        except ReplyError as error:
            if _is_gone(error):
                return None
            raise
        return elements if elements.chunk_count else None

    def _page(self, command: Callable[[int], tuple[Argument, ...]]) -> Any:
        """Request a page, and a smaller one if that exceeds a limit of the server."""
        self._pages += 1
        while True:
            try:
                return self._call(*command(self._page_size))
            except ReplyError as error:
                if self._page_size == 1 or _is_gone(error):
                    raise
                self._page_size = max(1, self._page_size // 8)

    def _ranks(self, name: str, width: int, *options: str) -> Iterator[Row]:
        start = 0
        while True:
            cells = self._page(lambda size: (name, self._key, start, start + size - 1, *options))   # noqa: B023
            yield from _rows(cells, width)
            if len(cells) < self._page_size * width:
                return
            start += self._page_size

    def _document(self) -> Iterator[Row]:
        self._pages += 1
        if (text := self._call("JSON.GET", self._key)) is not None:
            yield (text,)

    def _list(self) -> Iterator[Row]:
        return self._ranks("LRANGE", 1)

    def _zset(self) -> Iterator[Row]:
        return self._ranks("ZRANGE", 2, "WITHSCORES")

    def _hash(self) -> Iterator[Row]:
        cursor = None
        while cursor != b"0":
            start = cursor or b"0"
            cursor, cells = self._page(lambda size: ("HSCAN", self._key, start, "COUNT", size))     # noqa: B023
            deadlines = self._deadlines(cells[::2])
            if NO_FIELD in deadlines:       # expired or deleted in between. A server may forbid scripts, so only now
                script = "EVAL_RO", SCAN_WITH_DEADLINES, 1, self._key, start, self._page_size
                cursor, cells, deadlines = self._call(*script)
            for row, deadline_ms in zip(_rows(cells, 2), deadlines, strict=True):
                if deadline_ms != NO_FIELD:
                    yield row if deadline_ms < 0 else (*row, b"%d" % deadline_ms)

    def _deadlines(self, fields: list[bytes]) -> list[int]:
        try:
            return self._call("HPEXPIRETIME", self._key, "FIELDS", len(fields), *fields) if fields else []
        except ReplyError as error:
            if "unknown command" not in str(error):
                raise
            return [-1] * len(fields)

    def _set(self) -> Iterator[Row]:
        cursor = None
        while cursor != b"0":
            cursor, cells = self._page(lambda size: ("SSCAN", self._key, cursor or 0, "COUNT", size))   # noqa: B023
            yield from _rows(cells, 1)

    def _stream(self) -> Iterator[Row]:
        info = _fields(self._page(lambda size: ("XINFO", "STREAM", self._key, "FULL", "COUNT", size)))
        entries = info[b"entries"]
        yield from ((b"entry", entry_id, *cells) for entry_id, cells in entries)
        if 0 < len(entries) < info[b"length"]:
            for entry_id, cells in self._after(entries[-1][0], ("XRANGE", self._key), "COUNT"):
                yield b"entry", entry_id, *cells
        added = info.get(b"entries-added", info[b"length"])       # the counters are new in Redis 7.0
        yield b"state", info[b"last-generated-id"], b"%d" % added, info.get(b"max-deleted-entry-id", b"0-0")
        for group in info[b"groups"]:
            yield from self._group(_fields(group))

    def _group(self, group: dict[bytes, Any]) -> Iterator[Row]:
        name, read, pending = group[b"name"], group.get(b"entries-read"), group[b"pending"]
        yield b"group", name, group[b"last-delivered-id"], b"%d" % (-1 if read is None else read)
        yield from ((b"consumer", name, _fields(consumer)[b"name"]) for consumer in group[b"consumers"])
        for entry_id, consumer, time_ms, count in pending:
            yield b"pending", name, consumer, entry_id, b"%d" % time_ms, b"%d" % count
        if 0 < len(pending) < group[b"pel-count"]:
            for entry_id, consumer, idle_ms, count in self._after(pending[-1][0], ("XPENDING", self._key, name)):
                yield b"pending", name, consumer, entry_id, b"%d" % (time.time() * 1000 - idle_ms), b"%d" % count
            self._check_group(group)

    def _check_group(self, before: dict[bytes, Any]) -> None:
        """Raise _GroupChanged if entries were delivered or acknowledged meanwhile, which Redis' WATCH ignores."""
        groups = map(_fields, self._call("XINFO", "GROUPS", self._key))
        states = [(group[b"name"], group[b"last-delivered-id"], group[b"pending"]) for group in groups]
        if (before[b"name"], before[b"last-delivered-id"], before[b"pel-count"]) not in states:
            raise _GroupChanged

    def _after(self, last_id: bytes, command: tuple[Argument, ...], *option: str) -> Iterator[list[Any]]:
        """Yield the items of XRANGE or XPENDING after an ID. Exclusive ranges would require Redis 6.2."""
        while (parsed := parse_id(last_id)) != (MAX_SEQUENCE, MAX_SEQUENCE):
            start = b"%d-%d" % divmod((parsed[0] << 64) + parsed[1] + 1, 1 << 64)
            items = self._page(lambda size: (*command, start, "+", *option, size))      # noqa: B023
            yield from items
            if len(items) < self._page_size:
                return
            last_id = items[-1][0]


def is_same_stream(kind: str, earlier: Elements | None, later: Elements | None) -> bool:
    """Return whether two reads of a stream agree, apart from the delivery times, which are estimates.

    They then show one state, although the key may have changed: in fastkv, consumers change it by polling.
    """

    def rows(elements: Elements) -> Iterator[Row]:
        return (row[:4] + row[5:] if row[0] == b"pending" else row for row in elements)

    if kind != "stream" or earlier is None or later is None:
        return False
    return all(one == other for one, other in zip_longest(rows(earlier), rows(later)))


def _is_gone(error: ReplyError) -> bool:
    return str(error).removeprefix("ERR ").startswith(("WRONGTYPE", "NOGROUP", "no such key"))


def _rows(cells: list[bytes], width: int) -> Iterator[Row]:
    return zip(*(cells[column::width] for column in range(width)), strict=True)


def _fields(reply: list[Any]) -> dict[bytes, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True))
