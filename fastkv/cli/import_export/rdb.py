"""Reads the strings and their TTLs from a Redis RDB file.

The file is a sequence of records, each starting with a type byte. Records have no length prefix, so types that fastkv
cannot store, such as lists and streams, must be parsed in order to skip them. A `Skipper` does that.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import BinaryIO

from fastkv.cli.import_export.rdb_encoding import Cursor
from fastkv.cli.import_export.records import BadImportError, Entry, Refused, incomplete, refused_key

HEADER = re.compile(rb"REDIS00\d\d|VALKEY\d\d\d")
HEADER_BYTES = 9
FIRST_WITH_CHECKSUM = b"REDIS0005"
END_MARK_BYTES = 40
"""The length of the marker that `redis-cli --rdb -` writes after the file."""
STRING, DEADLINE_MS, DEADLINE_S, DATABASE, END = 0, 252, 253, 254, 255
SLOT_INFO, AUX = 244, 250
IMPORT_VIA_REDIS = "load it into a Redis server and import from that server's URL"

Skipper = Callable[[Cursor], object]
"""Advances a cursor past one element."""

_string: Skipper = partial(Cursor.string, wanted=False)
_length: Skipper = Cursor.length


def _fixed(nbytes: int) -> Skipper:
    return lambda cursor: cursor.read(nbytes)


def _row(*skippers: Skipper) -> Skipper:
    return lambda cursor: [skipper(cursor) for skipper in skippers]


def _counted(*skippers: Skipper) -> Skipper:
    """Return a skipper for a count followed by that many rows."""
    row = _row(*skippers)

    def skip(cursor: Cursor) -> None:
        for _ in range(cursor.length()):
            row(cursor)

    return skip


def _score(cursor: Cursor) -> None:
    """Skip a score stored as text. The three highest lengths mean NaN or infinity and have no digits."""
    nbytes = cursor.number(1)
    cursor.read(nbytes if nbytes < 253 else 0)


def _module(cursor: Cursor) -> None:
    """Skip a module ID and the module's fields, each of which starts with its type."""
    fields = (_length, _length, _fixed(4), _fixed(8), _string)
    cursor.length()
    while kind := cursor.length():
        if kind > len(fields):
            raise cursor.corruption_error("unknown module field type")
        fields[kind - 1](cursor)


def _stream(version: int) -> Skipper:
    """Return a skipper for a stream: entries, then groups with their pending entries and consumers."""

    def since(first: int, *skippers: Skipper) -> Skipper:
        return _row(*skippers) if version >= first else _row()

    entry_id, moment, pair = _fixed(16), _fixed(8), _row(_length, _length)
    pending = _counted(entry_id, moment, _length)
    consumers = _counted(_string, moment, since(3, moment), _counted(entry_id))
    groups = _counted(_string, pair, since(2, _length), pending, consumers, since(5, _counted(entry_id)))
    producers = _counted(_string, _counted(_string, pair))
    counters = _row(_length, pair, since(2, pair, pair, _length))
    return _row(_counted(_string, _string), counters, groups, since(4, pair, producers, pair))


TYPES: dict[str, dict[int, Skipper]] = {
    "list": {1: _counted(_string), 10: _string, 14: _counted(_string), 18: _counted(_length, _string)},
    "set": {2: _counted(_string), 11: _string, 20: _string},
    "sorted set": {3: _counted(_string, _score), 5: _counted(_string, _fixed(8)), 12: _string, 17: _string},
    "hash": {
        4: _counted(_string, _string),
        9: _string,
        13: _string,
        16: _string,
        22: _counted(_string, _string, _fixed(8)),      # with expiring fields: one Valkey type, two Redis types
        24: _row(_fixed(8), _counted(_length, _string, _string)),
        25: _row(_fixed(8), _string),
    },
    "stream": {15: _stream(1), 19: _stream(2), 21: _stream(3), 26: _stream(4), 27: _stream(5)},
    "module's value": {7: _module},
}
"""The skipper for each record type of each non-string Redis type."""
VALUES = {kind: (name, skipper) for name, kinds in TYPES.items() for kind, skipper in kinds.items()}
METADATA_RECORDS: dict[int, Skipper] = {
    SLOT_INFO: _row(_length, _length, _length),
    245: _string,                               # a function library
    247: _module,
    248: _length,                               # the next key's idle time (LRU)
    249: _fixed(1),                             # the next key's access frequency (LFU)
    251: _row(_length, _length),                # the size of a database
}
"""Records that have no key."""


def is_rdb(file: BinaryIO) -> bool:
    """Return whether a file starts with an RDB header."""
    file.flush()
    # Bypasses the file's buffer, because `open_text` shares the descriptor. Windows has no `os.pread`.
    descriptor = file.fileno()
    position = os.lseek(descriptor, 0, os.SEEK_CUR)
    os.lseek(descriptor, 0, os.SEEK_SET)
    header = os.read(descriptor, HEADER_BYTES)
    os.lseek(descriptor, position, os.SEEK_SET)
    return HEADER.fullmatch(header) is not None


def read_rdb(file: BinaryIO, *, verify: bool, partial: bool = False) -> Iterator[Entry | Refused]:
    """Yield every unexpired key. Raises BadImportError if the file is truncated or corrupt.

    `verify` also checks the checksum. `partial` accepts the file of one shard of a Redis Cluster.
    """
    cursor = Cursor(file)
    header = cursor.read(HEADER_BYTES)
    yield from _entries(cursor, partial)
    if header >= FIRST_WITH_CHECKSUM:
        computed = cursor.checksum() if verify else 0
        if cursor.number(8) not in (0, computed) and verify:        # 0 with `rdbchecksum no`
            raise cursor.corruption_error("checksum mismatch")
    if cursor.left_bytes and not (cursor.left_bytes == END_MARK_BYTES and cursor.read(END_MARK_BYTES).isalnum()):
        raise BadImportError(f"unexpected data after the last key, as in an append-only file: {IMPORT_VIA_REDIS}")


def _entries(cursor: Cursor, shard_allowed: bool) -> Iterator[Entry | Refused]:
    number = database = 0
    deadline_s: float | None = None
    while (kind := cursor.number(1)) != END:
        if kind in METADATA_RECORDS or kind == AUX:
            if _skip_metadata(cursor, kind) and not shard_allowed:
                raise incomplete("the file was saved by one shard of a Redis Cluster; import the file of every shard")
        elif kind == DATABASE:
            database = cursor.length()
        elif kind in (DEADLINE_MS, DEADLINE_S):
            deadline_s = cursor.number(8) / 1000 if kind == DEADLINE_MS else cursor.number(4)
        else:
            number += 1
            ttl_s = None if deadline_s is None else deadline_s - time.time()
            entry = _entry(cursor, kind, number, database, ttl_s)
            if ttl_s is None or ttl_s >= 0.001:
                yield replace(entry, expires_at=deadline_s) if deadline_s and isinstance(entry, Entry) else entry
            deadline_s = None


def _skip_metadata(cursor: Cursor, kind: int) -> bool:
    """Skip a record that has no key. Return True if only a cluster node writes such a record."""
    if kind != AUX:
        METADATA_RECORDS[kind](cursor)
        return kind == SLOT_INFO
    name = cursor.string()
    _string(cursor)
    return name == b"slot-info"     # Valkey's form


def _entry(cursor: Cursor, kind: int, number: int, database: int, ttl_s: float | None) -> Entry | Refused:
    if kind != STRING and kind not in VALUES:
        raise BadImportError(f"unknown RDB record type {kind}. If the file is not corrupt, {IMPORT_VIA_REDIS}")
    key = cursor.string()
    if kind != STRING:
        name, skipper = VALUES[kind]
        skipper(cursor)
        return refused_key(number, key, f"fastkv stores strings, and this is a {name}", database)
    return Entry(number, key, cursor.string(), ttl_s, db=database)
