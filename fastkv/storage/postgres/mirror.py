"""Mirrors each checkpoint of a node to PostgreSQL, in one transaction with its applied index.

The node's LMDB file is written afterwards. PostgreSQL therefore never lags that file, and the node can rebuild the file
from PostgreSQL if it is lost. Reads never wait for the network. If PostgreSQL is unreachable, a checkpoint fails as on
a full disk and is retried; the changes stay in memory and in the log.
"""

import logging
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

import psycopg

from fastkv.config import PostgresSettings
from fastkv.errors import ConfigError, DataElsewhere
from fastkv.kv.store import Changes, StoreMeta, StoreUnavailable
from fastkv.storage.backup.restore_origin import RestoreOrigin
from fastkv.storage.postgres import writer_lease
from fastkv.storage.postgres.connection import connect, is_rejection, time_limit, transaction, translate_errors
from fastkv.storage.postgres.merge import merge_changes, merge_state
from fastkv.storage.postgres.ownership import LocalNode, RowAction, decide, describe_conflict
from fastkv.storage.postgres.schema import missing_privilege, prepare
from fastkv.storage.postgres.tables import AboutRow, Tables, read_tables

log = logging.getLogger(__name__)

RELEASE_TIMEOUT_S = 2
"""How long `close` waits for the server to end the lease."""


class PostgresMirror:
    """One node's schema. Its methods block, are not thread-safe, and raise StoreUnavailable if the server fails.

    `disk` is the ID of the node's data directory. `ownership` decides what happens to rows that another directory
    wrote. `location` distinguishes the directory from its copies: a node that restarts there keeps its lease.
    """

    def __init__(
        self, settings: PostgresSettings, *, cluster: str, node_id: str, disk: int, location: str = ""
    ) -> None:
        self._settings = settings
        self._schema = settings.schema_of(node_id)
        self._node = LocalNode(cluster, node_id, disk)
        self._connection: psycopg.Connection | None = None
        self._check_pending = False
        self._waiting = False
        self._holder = f"{node_id} {location}"
        self._has_lease = False

    def check_access(self) -> str:
        """Raise ConfigError if the node could never write its tables. Read-only.

        Returns the cause if the server is unreachable, and otherwise an empty string.
        """
        if self._schema.startswith("pg_"):
            raise ConfigError(f"invalid storage.postgres.schema {self._schema!r}: PostgreSQL reserves the prefix pg_")
        settings = self._settings
        try:
            with translate_errors(settings), connect(settings, self._node.node_id) as connection:
                if problem := self._wrong_encoding(connection):
                    raise ConfigError(problem)
                with transaction(connection, self._schema, snapshot=True):
                    missing = missing_privilege(connection, self._schema)
        except StoreUnavailable as error:
            if is_rejection(error):
                raise ConfigError(f"{error}. Check storage.postgres and KV_DB_PASSWORD") from None
            return str(error)
        if missing:
            raise ConfigError(f"PostgreSQL at {settings.location}: permission denied: {settings.user} needs {missing}")
        return ""

    def check_at_start(self, meta: StoreMeta, *, last_index: int, joins: bool, origin: RestoreOrigin | None) -> None:
        """Raise DataElsewhere if the tables have data that the node lacks; see `LocalNode` for the arguments.

        If the server is unreachable, the first `write` that reaches it raises the error instead.
        """
        self._node = replace(self._node, last_index=last_index, joins=joins, origin=origin)
        try:
            with read_tables(self._settings, self._schema, self._node.node_id) as tables:
                about = tables.about() if tables else None
                if tables and decide(tables, about, self._node, meta) is RowAction.REFUSE:
                    raise DataElsewhere(self._conflict(tables, about))
        except StoreUnavailable:
            self._check_pending = True      # the first checkpoint reports the cause

    def write(self, before: StoreMeta, full_state: Changes, changes: Changes, meta: StoreMeta) -> None:
        """Advance the tables to `meta` by applying `changes`. If they lag `before`, write `full_state` first."""
        with self._transaction() as (connection, tables):
            self._check_writable(connection)
            about = tables.about()
            action = self._claim(tables, about, meta)
            if action is RowAction.WAIT:
                return
            tables.extend()
            stored = about.meta if about is not None and action is RowAction.UPDATE else None
            if stored is None or stored.applied_index < before.applied_index:
                self._log_rewrite(about, tables, before, meta)
                for table in tables.data_tables:
                    connection.execute(f"DELETE FROM {table}")
                merge_changes(connection, tables, full_state)
            elif before.applied_index < stored.applied_index < meta.applied_index:
                # A lease or session that was both created and removed since `before` is not in `changes`.
                merge_state(connection, tables, full_state.system_records(), replace=True)
            # The tables are current if nothing has changed, or if the node crashed before it wrote its own file.
            if stored is None or stored.applied_index < meta.applied_index:
                merge_changes(connection, tables, changes)
                self._write_about(connection, meta)
            writer_lease.renew(connection, self._holder)
            self._has_lease = True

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
        with read_tables(self._settings, self._schema, self._node.node_id) as tables:
            if tables and corruption:
                advice = f"If the node's store is intact, run `{tables.truncate_statement}` to make it rewrite them"
                return meta, f"{corruption}. {advice}"
            if tables and tables.about() is None and tables.has_rows():
                return meta, self._conflict(tables, None)
        return meta, corruption

    def count_user_keys(self, meta: StoreMeta) -> int:
        """Return the number of keys in the tables' meta record, without the private records. Read-only."""
        with read_tables(self._settings, self._schema, self._node.node_id) as tables:
            return tables.count_user_keys(meta) if tables else 0

    def discard(self) -> bool:
        """Delete all rows if this data directory wrote them, and return whether it did."""
        with self._transaction() as (connection, tables):
            about = tables.about()
            if about is None or about.disk != self._node.disk:
                return False
            self._check_writable(connection)
            for table in ("about", *tables.data_tables, "writer"):
                connection.execute(f"DELETE FROM {table}")
        return True

    def interrupt(self) -> None:
        """Shut down the socket, so that a call that is blocked on the server fails."""
        connection = self._connection
        if connection is not None and not connection.closed:
            with socket.socket(fileno=os.dup(connection.fileno())) as same:
                same.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """End the lease if the server responds, and close the connection."""
        if self._connection is not None and self._has_lease:
            try:
                with time_limit(self._connection, RELEASE_TIMEOUT_S), transaction(self._connection, self._schema):
                    writer_lease.release(self._connection, self._holder)
            except (psycopg.Error, OSError) as error:
                log.info("the lease on schema %s was not released, and will expire: %s", self._schema, error)
        self._has_lease = False
        self._disconnect()

    # -- connection ----------------------------------------------------------------------------------------------------

    @contextmanager
    def _transaction(self) -> Iterator[tuple[psycopg.Connection, Tables]]:
        """Run a transaction that has locked the schema. A new connection first prepares the tables."""
        with translate_errors(self._settings):
            try:
                if self._connection is None or self._connection.closed:
                    self._connection = self._connect()
                with transaction(self._connection, self._schema):
                    self._lock(self._connection)
                    yield self._connection, Tables(self._connection, self._schema)
            except (psycopg.Error, OSError):
                self._disconnect()
                raise

    def _connect(self) -> psycopg.Connection:
        connection = connect(self._settings, self._node.node_id)
        try:
            if problem := self._wrong_encoding(connection):
                raise StoreUnavailable(problem)
            with transaction(connection, self._schema):
                self._lock(connection)
                prepare(connection, self._schema)
        except BaseException:
            connection.close()
            raise
        return connection

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _wrong_encoding(self, connection: psycopg.Connection) -> str:
        encoding = connection.info.parameter_status("server_encoding")
        if encoding == "UTF8":
            return ""
        return f"database {self._settings.location} has encoding {encoding}, but UTF8 is required"

    def _lock(self, connection: psycopg.Connection) -> None:
        if not writer_lease.try_lock(connection, self._schema):
            raise StoreUnavailable(self._in_use)

    def _check_writable(self, connection: psycopg.Connection) -> None:
        """Raise StoreUnavailable if the server is a standby, or another process has the lease."""
        if connection.execute("SELECT WHERE pg_is_in_recovery()").rowcount:
            raise StoreUnavailable(
                f"PostgreSQL at {self._settings.location} is a standby, which allows only read-only transactions"
            )
        if advice := writer_lease.describe_other_lease(connection, self._schema, self._holder):
            raise StoreUnavailable(f"{self._in_use}. {advice}")

    @property
    def _in_use(self) -> str:
        return f"schema {self._schema} at {self._settings.location} is in use by another node"

    # -- ownership -----------------------------------------------------------------------------------------------------

    def _claim(self, tables: Tables, about: AboutRow | None, meta: StoreMeta) -> RowAction:
        """Return UPDATE, REPLACE or WAIT; raise if the node must not write the tables."""
        action = decide(tables, about, self._node, meta)
        if action is RowAction.OTHER_NODE:
            assert about is not None
            raise self._other_node(about)
        if action is RowAction.REFUSE:
            # Once a node has passed the startup check, no change to the database is fatal to it.
            raise (DataElsewhere if self._check_pending else StoreUnavailable)(self._conflict(tables, about))
        if action is not RowAction.WAIT:
            self._check_pending = False
            if self._node.last_index is not None:
                self._node = replace(self._node, last_index=max(self._node.last_index, meta.applied_index))
        elif not self._waiting:
            log.warning("not writing to PostgreSQL until this node has caught up: %s", self._conflict(tables, about))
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

    def _conflict(self, tables: Tables, about: AboutRow | None) -> str:
        return describe_conflict(tables, about, self._settings.location)

    def _log_rewrite(self, about: AboutRow | None, tables: Tables, before: StoreMeta, meta: StoreMeta) -> None:
        if about is not None and tables.has_rows():
            log.warning(
                "replacing the rows of schema %s of PostgreSQL (entry %d) with this node's %d records (entry %d)",
                self._schema, about.meta.applied_index, meta.key_count, meta.applied_index,
            )  # fmt: skip
        elif before.key_count:
            log.info("writing all %d records into schema %s of PostgreSQL", before.key_count, self._schema)

    # -- tables --------------------------------------------------------------------------------------------------------

    def _write_about(self, connection: psycopg.Connection, meta: StoreMeta) -> None:
        connection.execute("DELETE FROM about")
        connection.execute(
            "INSERT INTO about VALUES (%s, %s, %s, %s, %s, %s, %s, %s, %s)",
            (
                self._node.cluster, self._node.node_id, self._node.disk, meta.applied_index, meta.applied_term,
                meta.revision, meta.key_count, meta.state_hash, meta.membership,
            ),
        )  # fmt: skip
