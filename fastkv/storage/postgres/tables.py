"""Reads a node's tables. Nothing here changes the database, so a standby or a read-only role is sufficient."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import psycopg

from fastkv._core.state.state_hash import hash_of
from fastkv.config import PostgresSettings
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.postgres.connection import connect, transaction, translate_errors
from fastkv.storage.postgres.rows import Row, from_row, to_datetime
from fastkv.storage.postgres.schema import migrate, stored_format
from fastkv.storage.postgres.writer_lease import describe_other_lease, try_lock

FETCH_ROWS = 1000


@dataclass(frozen=True, slots=True)
class AboutRow:
    """The row of the table `about`: which data directory wrote the tables, and up to which log entry."""

    cluster: str
    node_id: str
    disk: int
    meta: StoreMeta


class Tables:
    """The tables of one schema, within a `transaction` on that schema."""

    def __init__(self, connection: psycopg.Connection, schema: str) -> None:
        self._connection = connection
        self.schema = schema

    def about(self) -> AboutRow | None:
        """Return the row of `about`; None if there is none, or several, as after a restore into existing tables."""
        rows = self._connection.execute(
            "SELECT cluster, node_id, disk, applied_index, applied_term, revision, key_count, state_hash, membership "
            "FROM about LIMIT 2"
        ).fetchall()
        if len(rows) != 1:
            return None
        cluster, node_id, disk, index, term, revision, key_count, state_hash, membership = rows[0]
        meta = StoreMeta(index, term, revision, key_count, int(state_hash), membership)
        return AboutRow(cluster, node_id, int(disk), meta)

    def has_rows(self) -> bool:
        """Return whether there is any key, user, lease or session."""
        query = "SELECT EXISTS (SELECT FROM kv) OR EXISTS (SELECT FROM state)"
        return self._connection.execute(query).fetchone() == (True,)

    def describe_use(self) -> str:
        """Say what to do about a node that is writing the schema. Return an empty string if none is."""
        advice = "stop it, or restore from a dump of it"
        if not try_lock(self._connection, self.schema, shared=True):
            return advice
        lease = describe_other_lease(self._connection, self.schema)
        return f"{advice}. {lease}" if lease else ""

    def is_intact(self, meta: StoreMeta) -> bool:
        """Return whether the rows match the state hash in `meta`."""
        try:
            return hash_of(self._records(), self._state()) == meta.state_hash
        except (ValueError, OverflowError, struct.error):       # a malformed row
            return False

    @property
    def content(self) -> Changes:
        """All keys and all other state, as changes for an empty store."""
        return Changes(self._records, self._state)

    def _records(self) -> Iterator[tuple[bytes, bytes]]:
        # The text of a timestamp depends on the session's TimeZone and DateStyle; a number does not.
        columns = f"{', '.join(Row._fields[:-1])}, (extract(epoch FROM ends_at) * 1000)::bigint"
        with self._connection.cursor(name="records") as cursor:
            cursor.itersize = FETCH_ROWS
            for *fields, expiry_ms in cursor.execute(f"SELECT {columns} FROM kv ORDER BY key"):
                yield from_row(Row._make([*fields, None if expiry_ms is None else to_datetime(expiry_ms)]))

    def _state(self) -> list[tuple[bytes, bytes]]:
        return self._connection.execute("SELECT key, record FROM state ORDER BY key").fetchall()


@contextmanager
def read_tables(settings: PostgresSettings, schema: str, node_id: str) -> Iterator[Tables | None]:
    """Yield a consistent view of a schema, or None if it has no tables. Raises StoreUnavailable on errors."""
    with (
        translate_errors(settings),
        connect(settings, node_id) as connection,
        transaction(connection, schema, snapshot=True),
    ):
        if not stored_format(connection, schema):
            yield None
            return
        migrate(connection, schema)     # migrates an older format, for this transaction only
        yield Tables(connection, schema)
