"""Reads a node's tables, in any format. A standby or a read-only role is sufficient, except for `Tables.extend`."""

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import psycopg

from fastkv._core.internal_key import internal_key
from fastkv._core.state.leases import TIME_KEY, stored_offset_ms
from fastkv._core.state.state_hash import hash_of
from fastkv.config import PostgresSettings
from fastkv.kv.store import Changes, StoreMeta
from fastkv.storage.lmdb.format import KEY_COUNTS_KEY, count_user_keys
from fastkv.storage.postgres.connection import connect, transaction, translate_errors
from fastkv.storage.postgres.elements_view import add_views
from fastkv.storage.postgres.rows import Row, from_row, to_datetime, with_type
from fastkv.storage.postgres.schema import EXTENDED_FORMAT, migrate, quote_schema, stored_format
from fastkv.storage.postgres.writer_lease import describe_other_lease, try_lock

FETCH_ROWS = 1000
FETCH_LARGE_ROWS = 4
LARGE_ROW_BYTES = 32 << 10
"""Larger rows are read in a separate pass, so that the size of a fetch is bounded."""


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
        self.is_extended = stored_format(connection, schema) >= EXTENDED_FORMAT

    @property
    def data_tables(self) -> tuple[str, ...]:
        """The names of the tables that hold the state."""
        return ("kv", "kv_extended", "state") if self.is_extended else ("kv", "state")

    @property
    def truncate_statement(self) -> str:
        """The SQL statement that empties the tables, so that their node rewrites them."""
        schema = quote_schema(self.schema)
        return "TRUNCATE " + ", ".join(f"{schema}.{table}" for table in ("about", *self.data_tables))

    def extend(self) -> None:
        """Add `kv_extended` if it is missing. Call this before any write."""
        if not self.is_extended:
            migrate(self._connection, self.schema, EXTENDED_FORMAT)
            add_views(self._connection, self.schema)
            self.is_extended = True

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
        query = "SELECT " + " OR ".join(f"EXISTS (SELECT FROM {table})" for table in self.data_tables)
        return self._connection.execute(query).fetchone() == (True,)

    def has_extended_rows_in_db0(self) -> bool:
        """Return whether `kv_extended` has any key of database 0."""
        return self._connection.execute("SELECT min(db) FROM kv_extended").fetchone() == (0,)

    def count_user_keys(self, meta: StoreMeta) -> int:
        """Return the number of keys in `meta`, without the private records."""
        found = self._connection.execute("SELECT record FROM state WHERE key = %s", (KEY_COUNTS_KEY,)).fetchone()
        return count_user_keys(meta, found[0] if found else None)

    def read_offset_ms(self) -> int:
        """Return what `ends_at` adds to each deadline, to show it in Unix time."""
        found = self._connection.execute("SELECT record FROM state WHERE key = %s", (TIME_KEY,)).fetchone()
        return stored_offset_ms(found[0] if found else None)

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
        sources = [("kv", "0, 0", "key"), ("kv_extended", "db, type", "db, key")]
        # The text of a timestamp depends on the session's TimeZone and DateStyle; a number does not.
        deadline_ms = f"(extract(epoch FROM ends_at) * 1000)::bigint - ({self.read_offset_ms()})"
        for table, db_and_type, order in sources if self.is_extended else sources[:1]:
            columns = f"{db_and_type}, {', '.join(Row._fields[:-1])}, {deadline_ms}"
            query = f"SELECT {columns} FROM {table} WHERE octet_length(key) + octet_length(value)"
            yield from self._fetch(f"{query} <= {LARGE_ROW_BYTES} ORDER BY {order}", FETCH_ROWS)
            yield from self._fetch(f"{query} > {LARGE_ROW_BYTES}", FETCH_LARGE_ROWS)

    def _fetch(self, query: str, rows_per_fetch: int) -> Iterator[tuple[bytes, bytes]]:
        with self._connection.cursor(name="records") as cursor:
            cursor.itersize = rows_per_fetch
            for db, key_type, *fields, expiry_ms in cursor.execute(query):
                key, record = from_row(Row._make([*fields, None if expiry_ms is None else to_datetime(expiry_ms)]))
                yield internal_key(db, key), with_type(record, key_type) if key_type else record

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
        yield Tables(connection, schema) if stored_format(connection, schema) else None
