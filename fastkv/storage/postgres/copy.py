"""Writes each checkpoint of a node into PostgreSQL, in one transaction with how far it goes.

The node's own LMDB file is written after that. So PostgreSQL is never behind it, and if that file is lost, the node
makes it anew from here; reads never wait for the network. Where PostgreSQL is away, a checkpoint fails as on a full
disk, and is tried again: what has changed stays in memory and in the log.
"""

from __future__ import annotations

import logging
import os
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg
from xxhash import xxh3_64_intdigest

from fastkv._core.state.state_hash import hash_of
from fastkv.config import OFF, PostgresSettings
from fastkv.kv.store import Changes, StoreAway, StoreMeta
from fastkv.storage.lmdb.bursts import paced
from fastkv.storage.postgres.rows import Row, from_row, to_row
from fastkv.storage.postgres.schema import prepare

log = logging.getLogger(__name__)

CONNECT_TIMEOUT_S = 5
SILENCE_MS = 10_000
"""A server that acknowledges nothing for so long is away."""
SERVER_OPTIONS = "-c tcp_keepalives_idle=5 -c tcp_keepalives_interval=2 -c tcp_keepalives_count=3 -c lock_timeout=10s"
"""So that the server soon lets go of the lock of a node that has vanished, and names the lock of somebody else."""
ROWS_AT_ONCE = 1000


class PostgresCopy:
    """One node's schema. Its methods wait for the server, and are for one thread at a time. StoreAway where it is away.

    `disk` is the number of the node's data directory. Tables that another directory of the same node has left are
    written anew; those of another node or cluster are refused.
    """

    def __init__(self, settings: PostgresSettings, *, cluster: str, node_id: str, disk: int) -> None:
        self._settings = settings
        self._schema = settings.schema_of(node_id)
        self._whose = cluster, node_id
        self._disk = disk
        self._connection: psycopg.Connection | None = None

    def write(self, before: StoreMeta, whole: Changes, changes: Changes, meta: StoreMeta) -> None:
        """Bring the tables to `meta` by what has changed since `before`, and first by the `whole` if they lack that."""
        with self._transaction() as connection:
            there = self._about(connection)
            if there is not None and there.applied_index >= meta.applied_index:
                return          # a crash came between this transaction and that of the node's own file
            if there is None or there.applied_index < before.applied_index:
                if before.key_count:
                    log.info("writing all %d keys into schema %s of PostgreSQL", before.key_count, self._schema)
                connection.execute("DELETE FROM kv")
                connection.execute("DELETE FROM state")
                self._change(connection, whole)
            elif there.applied_index > before.applied_index:
                # A lease or a session that has begun and ended since `before` is not among the changes.
                connection.execute("DELETE FROM state")
                self._merge(connection, "state", "record", whole.sessions())
            self._change(connection, changes)
            connection.execute("DELETE FROM about")
            connection.execute(
                "INSERT INTO about VALUES (%s, %s, %s, %s, %s, %s, %s, %s, %s)",
                (
                    *self._whose, self._disk, meta.applied_index, meta.applied_term, meta.revision, meta.key_count,
                    meta.state_hash, meta.membership,
                ),
            )  # fmt: skip

    def read(self, take: Callable[[Changes, StoreMeta], None]) -> None:
        """Give `take` all that the tables have, if they have anything of this data directory."""
        with self._transaction() as connection:
            there = self._about(connection)
            if there is not None:
                take(Changes(lambda: self._records(connection), lambda: self._state(connection)), there)

    def survey(self) -> tuple[StoreMeta | None, str]:
        """How far the tables go, as `read` finds them, and what is wrong with their content. It changes nothing."""
        with self._explained(), self._dial() as connection, connection.transaction(force_rollback=True):
            prepare(connection, self._schema)
            there = self._about(connection)
            try:
                found = there and hash_of(self._records(connection), self._state(connection))
            except (ValueError, struct.error):      # a row that no node writes
                found = None
        if there is None or found == there.state_hash:
            return there, ""
        return there, f"the tables of schema {self._schema} at {self._settings.place} are not as the node wrote them"

    def interrupt(self) -> None:
        """End the connection under a call that waits for the server; that fails then."""
        connection = self._connection
        if connection is not None and not connection.closed:
            with socket.socket(fileno=os.dup(connection.fileno())) as same:
                same.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """End the connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    # -- the server ----------------------------------------------------------------------------------------------------

    @contextmanager
    def _transaction(self) -> Iterator[psycopg.Connection]:
        """A transaction on the connection, which is opened where there is none."""
        with self._explained():
            if self._connection is None or self._connection.closed:
                self._connection = self._connect()
            with self._connection.transaction():
                yield self._connection

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """Turn what goes wrong with the server into StoreAway."""
        try:
            yield
        except (psycopg.Error, OSError) as error:
            self.close()
            said = str(error).strip().partition("\n")[0] or type(error).__name__
            if isinstance(error, psycopg.Error) and error.diag.message_hint:
                said += f" ({error.diag.message_hint})"     # of a full disk, this alone says so
            raise StoreAway(f"PostgreSQL at {self._settings.place}: {said}") from error

    def _dial(self) -> psycopg.Connection:
        settings = self._settings
        return psycopg.connect(
            host=settings.host,
            port=settings.port,
            dbname=settings.database,
            user=settings.user,
            password=self._password(),
            sslmode=settings.ssl_mode,
            connect_timeout=CONNECT_TIMEOUT_S,
            tcp_user_timeout=SILENCE_MS,
            options=SERVER_OPTIONS,
            client_encoding="UTF8",
            application_name=f"fastkv {self._whose[1]}",
        )

    def _connect(self) -> psycopg.Connection:
        connection = self._dial()
        try:
            self._take_possession(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def _password(self) -> str | None:
        """The password, read anew for each connection; None leaves it to libpq."""
        if self._settings.password_file != OFF:
            return Path(self._settings.password_file).read_text().rstrip("\r\n")
        return self._settings.password or None

    def _take_possession(self, connection: psycopg.Connection) -> None:
        """Make sure that nobody else writes into the schema while this connection is open."""
        encoding = connection.info.parameter_status("server_encoding")
        if encoding != "UTF8":
            raise StoreAway(f"the database {self._settings.place} has the encoding {encoding}: make one with UTF8")
        number = xxh3_64_intdigest(f"fastkv {self._schema}".encode()) - (1 << 63)
        connection.autocommit = True
        (taken,) = connection.execute("SELECT pg_try_advisory_lock(%s)", (number,)).fetchone() or (False,)
        if not taken:
            raise StoreAway(f"schema {self._schema} at {self._settings.place} is in use by another node")
        with connection.transaction():
            prepare(connection, self._schema)

    def _about(self, connection: psycopg.Connection) -> StoreMeta | None:
        """How far the tables go; None where they have nothing of this data directory."""
        found = connection.execute(
            "SELECT cluster, node_id, disk, applied_index, applied_term, revision, key_count, state_hash, membership "
            "FROM about"
        ).fetchone()
        if found is None:
            return None
        cluster, node_id, disk, index, term, revision, key_count, state_hash, membership = found
        if (cluster, node_id) != self._whose:
            raise StoreAway(
                f"schema {self._schema} at {self._settings.place} has the data of {node_id} of cluster {cluster!r}: "
                "set another storage.postgres.schema, or drop it"
            )
        if int(disk) != self._disk:
            return None
        return StoreMeta(index, term, revision, key_count, int(state_hash), membership)

    # -- tables --------------------------------------------------------------------------------------------------------

    def _change(self, connection: psycopg.Connection, changes: Changes) -> None:
        def rows() -> Iterator[Row]:
            for written, deleted in paced(changes.data(), changes.urgent):
                yield from (to_row(key, record) for key, record in written)
                yield from (to_row(key, None) for key in deleted)

        self._merge(connection, "kv", "revision", rows())
        self._merge(connection, "state", "record", changes.sessions())

    def _merge(self, connection: psycopg.Connection, table: str, never_null: str, rows: Any) -> None:
        """Write rows into a table, and delete those whose `never_null` column is null."""
        columns = {"kv": Row._fields[1:], "state": ("record",)}[table]
        connection.execute(f"CREATE TEMP TABLE changed ON COMMIT DROP AS SELECT * FROM {table} WHERE false")
        with connection.cursor() as cursor, cursor.copy("COPY changed FROM STDIN") as copy:
            for row in rows:
                copy.write_row(row)
        connection.execute(
            f"DELETE FROM {table} USING changed WHERE {table}.key = changed.key AND changed.{never_null} IS NULL"
        )
        anew = ", ".join(f"{column} = excluded.{column}" for column in columns)
        connection.execute(
            f"INSERT INTO {table} SELECT * FROM changed WHERE {never_null} IS NOT NULL "
            f"ON CONFLICT (key) DO UPDATE SET {anew}"
        )
        connection.execute("DROP TABLE changed")

    def _records(self, connection: psycopg.Connection) -> Iterator[tuple[bytes, bytes]]:
        with connection.cursor(name="records") as cursor:
            cursor.itersize = ROWS_AT_ONCE
            for row in cursor.execute(f"SELECT {', '.join(Row._fields)} FROM kv ORDER BY key"):
                yield from_row(Row(*row))

    def _state(self, connection: psycopg.Connection) -> list[tuple[bytes, bytes]]:
        return connection.execute("SELECT key, record FROM state ORDER BY key").fetchall()
