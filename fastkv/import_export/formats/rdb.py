"""Reads the keys and their TTLs from a Redis RDB file.

The file is a sequence of records, each starting with a type byte. Records have no length prefix, so types that fastkv
cannot store, such as those of modules, must be parsed in order to skip them. A `Skipper` does that.
"""

import re
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import BinaryIO

from fastkv.import_export.collections.elements import Elements
from fastkv.import_export.formats import append_only
from fastkv.import_export.records import BadImportError, Entry, Refused, incomplete, refused_key
from fastkv.rdb import SHARD_FIELD, documents, kinds
from fastkv.rdb.checksum import checksum
from fastkv.rdb.cursor import Corrupt, Cursor, Truncated
from fastkv.rdb.lost_keys import DIVERGENCE_FIELD, EXISTED_FIELD, Divergence
from fastkv.rdb.values import DECODERS, INVALID_DATA, PRODUCERS, UNOWNED

HEADER = re.compile(rb"REDIS00\d\d|VALKEY\d\d\d")
HEADER_BYTES = 9
FIRST_WITH_CHECKSUM = b"REDIS0005"
END_MARK_BYTES = 40
"""The length of the marker that `redis-cli --rdb -` writes after the file."""
IMPORT_VIA_REDIS = "load it into a Redis server and import from that server's URL"
KEPT_FIELDS = (SHARD_FIELD, DIVERGENCE_FIELD, EXISTED_FIELD)

Skipper = Callable[[Cursor], object]
"""Advances a cursor past one element."""

_length: Skipper = Cursor.length


def _fixed(nbytes: int) -> Skipper:
    return lambda cursor: cursor.read(nbytes)


def _row(*skippers: Skipper) -> Skipper:
    return lambda cursor: [skipper(cursor) for skipper in skippers]


METADATA_RECORDS: dict[int, Skipper] = {
    248: _length,                               # the next key's idle time (LRU)
    249: _fixed(1),                             # the next key's access frequency (LFU)
    251: _row(_length, _length),                # the size of a database
}
"""Records that have no key, and can be ignored."""


def is_rdb(file: BinaryIO) -> bool:
    """Return whether a file starts with an RDB header."""
    file.seek(0)
    return HEADER.fullmatch(file.read(HEADER_BYTES)) is not None


def read_rdb(
    file: BinaryIO, *, verify: bool, partial: bool = False, notes: list[str] | None = None, expired: bool = False,
    on_library: Callable[[bytes], object] = lambda source: None, fields: dict[bytes, bytes] | None = None,
) -> Iterator[Entry | Refused]:
    """Yield every unexpired key. Raises BadImportError if the file is truncated or corrupt.

    `verify` also checks the checksum. `partial` accepts the file of one shard of a Redis Cluster, and the base of an
    append-only directory. `notes` receives a warning for each record that has no key and is not imported. `expired`
    also yields the expired keys, as a replica needs them. `on_library` receives the source of each function library,
    and `fields` those of `KEPT_FIELDS` that the file has.
    """
    cursor = Cursor(file)
    try:
        header = cursor.read(HEADER_BYTES)
        found = {} if fields is None else fields
        yield from _entries(cursor, partial, [] if notes is None else notes, expired, on_library, found)
        if header >= FIRST_WITH_CHECKSUM:
            computed = checksum(file) if verify else 0
            if cursor.number(8) not in (0, computed) and verify:        # 0 with `rdbchecksum no`
                raise Corrupt("checksum mismatch")
    except Truncated:
        raise BadImportError("the file is truncated: it was not completely written or copied") from None
    except Corrupt as error:
        raise BadImportError(f"the file is corrupt before byte {file.tell():,}: {error}") from None
    if cursor.left_bytes and not (cursor.left_bytes == END_MARK_BYTES and cursor.read(END_MARK_BYTES).isalnum()):
        raise BadImportError(f"unexpected data after the last key, as in an append-only file. {append_only.REMEDY}")


def find_divergence(fields: dict[bytes, bytes]) -> Divergence | None:
    """Return what `fastkv site rejoin` has recorded in the fields of a file, if anything. Raises BadImportError."""
    try:
        return Divergence.decode(fields[DIVERGENCE_FIELD]) if DIVERGENCE_FIELD in fields else None
    except ValueError as error:
        raise BadImportError(f"the file is corrupt: {error}") from None


def _entries(
    cursor: Cursor,
    partial: bool,
    notes: list[str],
    expired: bool,
    on_library: Callable[[bytes], object],
    fields: dict[bytes, bytes],
) -> Iterator[Entry | Refused]:
    number = database = 0
    deadline_s: float | None = None
    while (kind := cursor.byte()) != kinds.END:
        if kind in METADATA_RECORDS:
            METADATA_RECORDS[kind](cursor)
        elif kind in (kinds.SLOT_INFO, kinds.AUX):
            if (error := _incompleteness(cursor, kind, fields)) and not partial:
                raise error
        elif kind == kinds.LIBRARY:
            on_library(cursor.string())
        elif kind == kinds.MODULE_AUX:
            module = documents.module_name(cursor.length())
            documents.skip_fields(cursor)
            notes.append(f"the data of the Redis module {module!r}, such as its indexes, is not imported")
        elif kind == kinds.DATABASE:
            database = cursor.length()
        elif kind in (kinds.DEADLINE_MS, kinds.DEADLINE_S):
            deadline_s = cursor.number(8) / 1000 if kind == kinds.DEADLINE_MS else cursor.number(4)
        else:
            number += 1
            ttl_s = None if deadline_s is None else deadline_s - time.time()
            entry = _entry(cursor, kind, number, database, ttl_s)
            existed = fields.pop(EXISTED_FIELD, None)
            if DIVERGENCE_FIELD in fields and isinstance(entry, Entry):
                entry.lost = "updated" if existed else "created"
            if ttl_s is None or ttl_s >= 0.001 or expired:
                yield replace(entry, expires_at=deadline_s) if deadline_s and isinstance(entry, Entry) else entry
            deadline_s = None


def _incompleteness(cursor: Cursor, kind: int, fields: dict[bytes, bytes]) -> BadImportError | None:
    """Read a record that describes the file. Return an error if it shows that the file has only part of the data."""
    if kind == kinds.SLOT_INFO:
        _row(_length, _length, _length)(cursor)
    else:
        name, value = cursor.string(), cursor.string()
        if (name, value) == (b"aof-base", b"1"):
            return append_only.stale_base()
        if name in KEPT_FIELDS:     # the file of a fastkv shard is no error
            fields[name] = value
        if name != b"slot-info":    # Valkey's form of SLOT_INFO
            return None
    return incomplete("the file was saved by one shard of a Redis Cluster; import the file of every shard")


def _entry(cursor: Cursor, kind: int, number: int, database: int, ttl_s: float | None) -> Entry | Refused:
    if kind not in DECODERS and kind not in (kinds.STRING, kinds.MODULE_VALUE):
        raise BadImportError(f"unknown RDB record type {kind}. If the file is not corrupt, {IMPORT_VIA_REDIS}")
    key = cursor.string()
    if kind == kinds.STRING:
        return Entry(number, key, cursor.string(), ttl_s, db=database)
    if kind == kinds.MODULE_VALUE:
        return _module_entry(cursor, Entry(number, key, b"", ttl_s, db=database))
    name, decode = DECODERS[kind]
    elements, unsupported = Elements(), set()
    try:
        if name == "stream":
            for row in decode(cursor):
                if row[0] in (UNOWNED, PRODUCERS):
                    unsupported.add(row[0])
                else:
                    elements.extend([row[:3] if row[0] == b"consumer" else row])        # without its times
        else:
            elements.extend(decode(cursor))
    except Corrupt:
        raise
    except INVALID_DATA as error:
        raise Corrupt(f"invalid {name} ({error})") from None
    if UNOWNED in unsupported:
        return refused_key(number, key, "the stream has pending entries without a consumer; claim them first", database)
    if not elements.chunk_count:
        return refused_key(number, key, f"the {name} is empty", database)
    warnings = ("the stream's record of idempotent producers is not imported",) if unsupported else ()
    return Entry(number, key, b"", ttl_s, warnings=warnings, db=database, type=name, elements=elements)


def _module_entry(cursor: Cursor, entry: Entry) -> Entry | Refused:
    try:
        text = documents.read_module_value(cursor)
    except Corrupt:
        raise
    except INVALID_DATA as error:
        raise Corrupt(f"invalid JSON document ({error})") from None
    if text is None:
        why = "the value belongs to a Redis module, which fastkv does not support"
        return refused_key(entry.line, entry.key, why, entry.db)
    return replace(entry, type="json", elements=Elements([(text,)]))
