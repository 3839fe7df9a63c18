"""Applies changes to the tables `kv` and `state` in batches, without a temporary table, which needs a privilege.

A batch is sent as one JSON array, because psycopg encodes array parameters in Python, several times more slowly.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import Any

import psycopg

from fastkv.kv.store import Changes, Items
from fastkv.storage.lmdb.write_batches import throttled_batches
from fastkv.storage.postgres.rows import HEX_PREFIX, Row, to_row

BATCH_ROWS = 500
BATCH_CHARACTERS = 256 << 10
"""Encoding a batch holds the GIL, for about a millisecond at these limits."""


def merge_changes(connection: psycopg.Connection, changes: Changes) -> None:
    """Apply changes to both tables."""

    def rows() -> Iterator[Row]:
        for written, deleted in throttled_batches(changes.data(), changes.urgent):
            yield from (to_row(key, record) for key, record in written)
            yield from (to_row(key, None) for key in deleted)

    _merge(connection, "kv", Row._fields, rows())
    merge_state(connection, changes.system_records())


def merge_state(connection: psycopg.Connection, records: Items) -> None:
    """Apply changes to the table `state`."""
    rows = ((HEX_PREFIX + key.hex(), None if record is None else HEX_PREFIX + record.hex()) for key, record in records)
    _merge(connection, "state", ("key", "record"), rows)


def _merge(connection: psycopg.Connection, table: str, columns: Sequence[str], rows: Iterable[Sequence[Any]]) -> None:
    """Upsert rows that start with a key and a value, both as text. Delete those whose value is None."""
    source = f"json_populate_recordset(NULL::{table}, %s::json)"
    names = ", ".join(columns)
    assignments = ", ".join(f"{column} = excluded.{column}" for column in columns[1:])
    delete = f"DELETE FROM {table} WHERE key = ANY (ARRAY(SELECT key FROM {source}))"
    upsert = f"INSERT INTO {table} ({names}) SELECT {names} FROM {source} ON CONFLICT (key) DO UPDATE SET {assignments}"
    for batch in _batches(rows):
        deleted = [{"key": row[0]} for row in batch if row[1] is None]
        written = [dict(zip(columns, row, strict=True)) for row in batch if row[1] is not None]
        for statement, objects in (delete, deleted), (upsert, written):
            if objects:
                connection.execute(statement, (json.dumps(objects, ensure_ascii=False, default=datetime.isoformat),))


def _batches(rows: Iterable[Sequence[Any]]) -> Iterator[list[Sequence[Any]]]:
    batch, characters = [], 0
    for row in rows:
        batch.append(row)
        characters += len(row[0]) + len(row[1] or "")
        if len(batch) >= BATCH_ROWS or characters >= BATCH_CHARACTERS:
            yield batch
            batch, characters = [], 0
    yield batch
