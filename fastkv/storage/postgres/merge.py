"""Applies changes to the tables in batches, without a temporary table, which needs a privilege.

A batch is sent as one JSON array, because psycopg encodes array parameters in Python, several times more slowly.
"""

import json
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import psycopg

from fastkv._core.internal_key import split_key
from fastkv.kv.store import Changes, Items
from fastkv.storage.lmdb.write_batches import throttled_batches
from fastkv.storage.postgres.rows import HEX_PREFIX, TYPE_FIELD, Row, fits_index, key_hash, to_row, with_type
from fastkv.storage.postgres.tables import Tables

BATCH_ROWS = 500
BATCH_CHARACTERS = 256 << 10
"""Encoding a batch holds the GIL, for about a millisecond at these limits."""


def merge_changes(connection: psycopg.Connection, tables: Tables, changes: Changes) -> None:
    """Apply changes, in which each key occurs once, to `kv`, `kv_extended` and `state`."""
    merge_state(connection, tables, changes.system_records())
    offset_ms = tables.read_offset_ms()
    extended_columns = ("db", "key_hash", "type", *Row._fields)
    plain = _TableWriter(connection, "kv", ("key",), Row._fields, offset_ms)
    extended = _TableWriter(connection, "kv_extended", ("db", "key_hash"), extended_columns, offset_ms)
    # A key of database 0 moves to the other table when its type changes.
    may_be_typed = tables.has_extended_rows_in_db0()

    def merge(internal_key: bytes, record: bytes | None) -> None:
        db, key = split_key(internal_key)
        key_type = int.from_bytes(record[TYPE_FIELD]) if record else 0
        row = to_row(key, with_type(record, 0) if record and key_type else record)
        characters = len(row.key) + len(row.value or "")
        fits_kv = not db and fits_index(row.key)
        belongs_in_kv = fits_kv and not key_type
        if record is not None and belongs_in_kv:
            plain.put(row, characters)
        elif fits_kv:
            plain.delete((row.key,), len(row.key))
        if record is not None and not belongs_in_kv:
            extended.put((db, key_hash(key), key_type, *row), characters)
        elif may_be_typed or not fits_kv:
            extended.delete((db, key_hash(key)), 0)

    for written, deleted in throttled_batches(changes.data(), changes.urgent):
        for key, record in written:
            merge(key, record)
        for key in deleted:
            merge(key, None)
    plain.flush()
    extended.flush()


def merge_state(connection: psycopg.Connection, tables: Tables, records: Items, *, replace: bool = False) -> None:
    """Apply changes to the table `state`, or replace its rows. Keep `ends_at` in Unix time if the offset changes."""
    offset_ms = tables.read_offset_ms()
    if replace:
        connection.execute("DELETE FROM state")
    state = _TableWriter(connection, "state", ("key",), ("key", "record"))
    for key, record in records:
        if record is None:
            state.delete((HEX_PREFIX + key.hex(),), 2 * len(key))
        else:
            state.put((HEX_PREFIX + key.hex(), HEX_PREFIX + record.hex()), 2 * (len(key) + len(record)))
    state.flush()
    if change_ms := tables.read_offset_ms() - offset_ms:
        for table in "kv", "kv_extended":
            connection.execute(f"UPDATE {table} SET ends_at = {_shift_ends_at(change_ms)} WHERE ends_at IS NOT NULL")


def _shift_ends_at(offset_ms: int) -> str:
    """Return SQL that adds an offset to `ends_at`. Days are added in UTC, in which they all have the same length."""
    days, milliseconds = divmod(offset_ms, 86_400_000)
    return f"(ends_at AT TIME ZONE 'UTC' + interval '{days:+} days {milliseconds:+} milliseconds') AT TIME ZONE 'UTC'"


class _TableWriter:
    """Batches the upserts and deletions of one table. `characters` is the approximate size of a row's text."""

    def __init__(
        self, connection: psycopg.Connection, table: str, primary_key: Sequence[str], columns: Sequence[str],
        offset_ms: int = 0,
    ) -> None:  # fmt: skip
        self._connection = connection
        self._primary_key, self._columns = primary_key, columns
        source = f"json_populate_recordset(NULL::{table}, %(rows)s::json)"
        names, key_names = ", ".join(columns), ", ".join(primary_key)
        values = names.replace("ends_at", _shift_ends_at(offset_ms)) if offset_ms else names
        assignments = ", ".join(f"{column} = excluded.{column}" for column in columns if column not in primary_key)
        # The arrays make PostgreSQL use the index. They match exactly the wanted rows only if there is one column.
        conditions = [f"{column} = ANY (ARRAY(SELECT DISTINCT {column} FROM {source}))" for column in primary_key]
        if len(primary_key) > 1:
            conditions.append(f"({key_names}) IN (SELECT {key_names} FROM {source})")
        self._delete = f"DELETE FROM {table} WHERE {' AND '.join(conditions)}"
        self._upsert = (
            f"INSERT INTO {table} ({names}) SELECT {values} FROM {source} "
            f"ON CONFLICT ({key_names}) DO UPDATE SET {assignments}"
        )
        self._written: list[dict[str, Any]] = []
        self._deleted: list[dict[str, Any]] = []
        self._characters = 0

    def put(self, row: Sequence[Any], characters: int) -> None:
        self._written.append(dict(zip(self._columns, row, strict=True)))
        self._flush_if_full(characters)

    def delete(self, primary_key: Sequence[Any], characters: int) -> None:
        self._deleted.append(dict(zip(self._primary_key, primary_key, strict=True)))
        self._flush_if_full(characters)

    def flush(self) -> None:
        for statement, rows in (self._delete, self._deleted), (self._upsert, self._written):
            if rows:
                encoded = json.dumps(rows, ensure_ascii=False, default=datetime.isoformat)
                self._connection.execute(statement, {"rows": encoded})
                rows.clear()
        self._characters = 0

    def _flush_if_full(self, characters: int) -> None:
        self._characters += characters
        if len(self._written) + len(self._deleted) >= BATCH_ROWS or self._characters >= BATCH_CHARACTERS:
            self.flush()
