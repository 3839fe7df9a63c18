"""The Redis commands that create a collection from its rows."""

import heapq
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby

from fastkv.import_export.collections.elements import Elements, Row, parse_id
from fastkv.rdb.values import LAST_FIELD_DEADLINE_MS

ADD_COMMANDS = {"list": b"RPUSH", "set": b"SADD", "hash": b"HSET", "zset": b"ZADD"}


def add_command(kind: str, key: bytes, rows: Iterable[Row]) -> list[bytes]:
    """Return the command that adds rows to a list, set, hash or sorted set, or sets a document. No deadlines."""
    if kind == "json":
        return [b"JSON.SET", key, b"$", *chain.from_iterable(rows)]
    return [ADD_COMMANDS[kind], key, *chain.from_iterable(map(reversed, rows) if kind == "zset" else rows)]


def has_deadlines(rows: Sequence[Row]) -> bool:
    """Return whether any of these rows is a field of a hash with a deadline. They must not be those of a stream."""
    return 3 in map(len, rows)


def add_commands(kind: str, key: bytes, rows: Sequence[Row], delay_ms: int = 0) -> list[Sequence[bytes]]:
    """Return the commands that add rows and set their deadlines, later by `delay_ms`."""
    if not has_deadlines(rows):
        return [add_command(kind, key, rows)]
    deadlines = ((row[0], min(int(row[2]) + delay_ms, LAST_FIELD_DEADLINE_MS)) for row in rows if len(row) == 3)
    expire = [(b"HPEXPIREAT", key, b"%d" % deadline_ms, b"FIELDS", b"1", field) for field, deadline_ms in deadlines]
    return [add_command(kind, key, (row[:2] for row in rows)), *expire]


def stream_commands(key: bytes, elements: Elements) -> Iterator[Row]:
    """Yield the commands that create a stream.

    XCLAIM can only make an existing entry pending. So a pending entry that was trimmed or deleted gets a placeholder,
    which is removed in the same way.
    """

    def rows(tag: bytes) -> Iterator[Row]:
        return (row[1:] for row in elements if row[0] == tag)

    yield b"XGROUP", b"CREATE", key, b"", b"0", b"MKSTREAM"       # a stream may be empty
    yield b"XGROUP", b"DESTROY", key, b""
    pending = ((b"%d-%d" % each,) for each in sorted({parse_id(row[2]) for row in rows(b"pending")}))
    first_id, last_trimmed, deleted = None, None, []
    for _, same in groupby(heapq.merge(rows(b"entry"), pending, key=_id_of), _id_of):
        found = list(same)
        for entry in [row for row in found if len(row) > 1]:
            first_id = first_id or entry[0]
            yield b"XADD", key, *entry
        if len(found[0]) == 1:
            yield b"XADD", key, found[0][0], b"", b""
            if first_id is None:
                last_trimmed = found[0][0]
            else:
                deleted.append(found[0][0])
    for name, last_id, read in rows(b"group"):
        yield b"XGROUP", b"CREATE", key, name, last_id, b"ENTRIESREAD", read
    for group, name in rows(b"consumer"):
        yield b"XGROUP", b"CREATECONSUMER", key, group, name
    for group, name, entry_id, time_ms, count in rows(b"pending"):
        yield b"XCLAIM", key, group, name, b"0", entry_id, b"TIME", time_ms, b"RETRYCOUNT", count, b"FORCE", b"JUSTID"
    if last_trimmed is not None:
        yield b"XTRIM", key, *((b"MINID", first_id) if first_id else (b"MAXLEN", b"0"))
    yield from ((b"XDEL", key, entry_id) for entry_id in deleted)
    for last_id, added, highest_deleted in rows(b"state"):
        yield b"XSETID", key, last_id, b"ENTRIESADDED", added, b"MAXDELETEDID", highest_deleted


def _id_of(row: Row) -> tuple[int, int]:
    return parse_id(row[0])
