"""Mirrors each checkpoint of a node to PostgreSQL, in one transaction with its applied index.

The node's LMDB file is written afterwards. PostgreSQL therefore never lags that file, and the node can rebuild the file
from PostgreSQL if it is lost. Reads never wait for the network. If PostgreSQL is unreachable, a checkpoint fails as on
a full disk and is retried; the changes stay in memory and in the log.
"""

from __future__ import annotations

import logging
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import psycopg

from fastkv.config import PostgresSettings
from fastkv.errors import DataElsewhere
from fastkv.kv.store import Changes, StoreMeta, StoreUnavailable
from fastkv.storage.lmdb.write_batches import throttled_batches
from fastkv.storage.postgres.connection import connect, transaction, translate_errors
from fastkv.storage.postgres.ownership import LocalNode, RowAction, decide, describe_conflict, truncate_statement
from fastkv.storage.postgres.rows import Row, to_row
from fastkv.storage.postgres.schema import migrate
from fastkv.storage.postgres.tables import AboutRow, Tables, advisory_lock_key, read_tables
from fastkv.storage.restore_origin import RestoreOrigin

log = logging.getLogger(__name__)


class PostgresMirror:
    """One node's schema. Its methods block, are not thread-safe, and raise StoreUnavailable if the server fails.

    `disk` is the ID of the node's data directory. `ownership` decides what happens to rows that another directory
    wrote.
    """

    def __init__(self, settings: PostgresSettings, *, cluster: str, node_id: str, disk: int) -> None:
        self._settings = settings
        self._schema = settings.schema_of(node_id)
        self._node = LocalNode(cluster, node_id, disk)
        self._connection: psycopg.Connection | None = None
        self._check_pending = False
        self._waiting = False

    def check_at_start(self, meta: StoreMeta, *, last_index: int, joins: bool, origin: RestoreOrigin | None) -> None:
        """Raise DataElsewhere if the tables have data that the node lacks; see `LocalNode` for the arguments.

        If the server is unreachable, the first `write` that reaches it raises the error instead.
        """
        self._node = replace(self._node, last_index=last_index, joins=joins, origin=origin)
        try:
            with read_tables(self._settings, self._schema, self._node.node_id) as tables:
                about = tables.about() if tables else None
                if tables and decide(tables, about, self._node, meta) is RowAction.REFUSE:
                    raise DataElsewhere(self._conflict(about))
        except StoreUnavailable:
            self._check_pending = True      # the first checkpoint reports the cause

    def write(self, before: StoreMeta, full_state: Changes, changes: Changes, meta: StoreMeta) -> None:
        """Advance the tables to `meta` by applying `changes`. If they lag `before`, write `full_state` first."""
        with self._transaction() as (connection, tables):
            about = tables.about()
            action = self._claim(tables, about, meta)
            if action is RowAction.WAIT:
                return
            stored = about.meta if about is not None and action is RowAction.UPDATE else None
            if stored is not None and stored.applied_index >= meta.applied_index:
                return          # nothing has changed, or the node crashed before this checkpoint reached its own file
            if stored is None or stored.applied_index < before.applied_index:
                self._log_rewrite(about, tables, before, meta)
                connection.execute("DELETE FROM kv")
                connection.execute("DELETE FROM state")
                self._apply_changes(connection, full_state)
            elif stored.applied_index > before.applied_index:
                # A lease or session that was both created and removed since `before` is not in `changes`.
                connection.execute("DELETE FROM state")
                self._merge(connection, "state", "record", full_state.system_records())
            self._apply_changes(connection, changes)
            connection.execute("DELETE FROM about")
            connection.execute(
                "INSERT INTO about VALUES (%s, %s, %s, %s, %s, %s, %s, %s, %s)",
                (
                    self._node.cluster, self._node.node_id, self._node.disk, meta.applied_index, meta.applied_term,
                    meta.revision, meta.key_count, meta.state_hash, meta.membership,
                ),
            )  # fmt: skip

    def read(self, take: Callable[[Changes, StoreMeta], None]) -> None:
        """Call `take` with the tables' content and meta record, if this data directory wrote them."""
        with self._transaction() as (_, tables):
            if (stored := self._own_meta(tables)) is not None:
                take(tables.content, stored)

    def verify(self) -> tuple[StoreMeta | None, str]:
        """Return the meta record that `read` would find, and a description of any corruption. Read-only."""
        with read_tables(self._settings, self._schema, self._node.node_id) as tables:
            stored = self._own_meta(tables) if tables else None
            if tables is None or stored is None or tables.is_intact(stored):
                return stored, ""
        return stored, f"the tables of schema {self._schema} at {self._settings.location} do not match their state hash"

    def diagnose(self) -> tuple[StoreMeta | None, str]:
        """Like `verify`, but also report unidentified rows, and say how to solve the problem. Read-only."""
        meta, corruption = self.verify()
        if corruption:
            advice = f"If the node's store is intact, run `{truncate_statement(self._schema)}` to make it rewrite them"
            return meta, f"{corruption}. {advice}"
        with read_tables(self._settings, self._schema, self._node.node_id) as tables:
            is_unidentified = tables is not None and tables.about() is None and tables.has_rows()
        return meta, self._conflict(None) if is_unidentified else ""

    def discard(self) -> bool:
        """Delete all rows if this data directory wrote them, and return whether it did."""
        with self._transaction() as (connection, tables):
            about = tables.about()
            if about is None or about.disk != self._node.disk:
                return False
            connection.execute("DELETE FROM about; DELETE FROM kv; DELETE FROM state")
        return True

    def interrupt(self) -> None:
        """Shut down the socket, so that a call that is blocked on the server fails."""
        connection = self._connection
        if connection is not None and not connection.closed:
            with socket.socket(fileno=os.dup(connection.fileno())) as same:
                same.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    # -- connection ----------------------------------------------------------------------------------------------------

    @contextmanager
    def _transaction(self) -> Iterator[tuple[psycopg.Connection, Tables]]:
        """Run a transaction on the connection, which is opened if necessary."""
        with translate_errors(self._settings):
            try:
                if self._connection is None or self._connection.closed:
                    self._connection = self._connect()
                with transaction(self._connection, self._schema):
                    yield self._connection, Tables(self._connection, self._schema)
            except (psycopg.Error, OSError):
                self.close()
                raise

    def _connect(self) -> psycopg.Connection:
        connection = connect(self._settings, self._node.node_id)
        try:
            self._lock_and_migrate(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def _lock_and_migrate(self, connection: psycopg.Connection) -> None:
        """Lock the schema against other nodes for the life of the connection, and create or migrate its tables."""
        encoding = connection.info.parameter_status("server_encoding")
        if encoding != "UTF8":
            raise StoreUnavailable(f"database {self._settings.location} has encoding {encoding}, but UTF8 is required")
        lock_key = advisory_lock_key(self._schema)
        if connection.execute("SELECT pg_try_advisory_lock(%s)", (lock_key,)).fetchone() != (True,):
            raise StoreUnavailable(f"schema {self._schema} at {self._settings.location} is in use by another node")
        with transaction(connection, self._schema):
            migrate(connection, self._schema)

    # -- ownership -----------------------------------------------------------------------------------------------------

    def _claim(self, tables: Tables, about: AboutRow | None, meta: StoreMeta) -> RowAction:
        """Return UPDATE, REPLACE or WAIT; raise if the node must not write the tables."""
        action = decide(tables, about, self._node, meta)
        if action is RowAction.OTHER_NODE:
            assert about is not None
            raise self._other_node(about)
        if action is RowAction.REFUSE:
            # Once a node has passed the startup check, no change to the database is fatal to it.
            raise (DataElsewhere if self._check_pending else StoreUnavailable)(self._conflict(about))
        if action is not RowAction.WAIT:
            self._check_pending = False
            if self._node.last_index is not None:
                self._node = replace(self._node, last_index=max(self._node.last_index, meta.applied_index))
        elif not self._waiting:
            log.warning("not writing to PostgreSQL until this node has caught up: %s", self._conflict(about))
        self._waiting = action is RowAction.WAIT
        return action

    def _own_meta(self, tables: Tables) -> StoreMeta | None:
        """Return the tables' meta record, or None if this data directory did not write them."""
        about = tables.about()
        if about is not None and (about.cluster, about.node_id) != (self._node.cluster, self._node.node_id):
            raise self._other_node(about)
        return about.meta if about is not None and about.disk == self._node.disk else None

    def _other_node(self, about: AboutRow) -> StoreUnavailable:
        return StoreUnavailable(
            f"schema {self._schema} at {self._settings.location} has the data of {about.node_id} of cluster "
            f"{about.cluster!r}: set another storage.postgres.schema, or drop it"
        )

    def _conflict(self, about: AboutRow | None) -> str:
        return describe_conflict(about, self._schema, self._settings.location)

    def _log_rewrite(self, about: AboutRow | None, tables: Tables, before: StoreMeta, meta: StoreMeta) -> None:
        if about is not None and tables.has_rows():
            log.warning(
                "replacing the rows of schema %s of PostgreSQL (entry %d) with this node's %d keys (entry %d)",
                self._schema, about.meta.applied_index, meta.key_count, meta.applied_index,
            )  # fmt: skip
        elif before.key_count:
            log.info("writing all %d keys into schema %s of PostgreSQL", before.key_count, self._schema)

    # -- tables --------------------------------------------------------------------------------------------------------

    def _apply_changes(self, connection: psycopg.Connection, changes: Changes) -> None:
        def rows() -> Iterator[Row]:
            for written, deleted in throttled_batches(changes.data(), changes.urgent):
                yield from (to_row(key, record) for key, record in written)
                yield from (to_row(key, None) for key in deleted)

        self._merge(connection, "kv", "revision", rows())
        self._merge(connection, "state", "record", changes.system_records())

    def _merge(self, connection: psycopg.Connection, table: str, never_null: str, rows: Any) -> None:
        """Upsert rows into a table, and delete those whose `never_null` column is null."""
        columns = {"kv": Row._fields[1:], "state": ("record",)}[table]
        connection.execute(f"CREATE TEMP TABLE changed ON COMMIT DROP AS SELECT * FROM {table} WHERE false")
        with connection.cursor() as cursor, cursor.copy("COPY changed FROM STDIN") as copy:
            for row in rows:
                copy.write_row(row)
        connection.execute(
            f"DELETE FROM {table} USING changed WHERE {table}.key = changed.key AND changed.{never_null} IS NULL"
        )
        assignments = ", ".join(f"{column} = excluded.{column}" for column in columns)
        connection.execute(
            f"INSERT INTO {table} SELECT * FROM changed WHERE {never_null} IS NOT NULL "
            f"ON CONFLICT (key) DO UPDATE SET {assignments}"
        )
        connection.execute("DROP TABLE changed")
