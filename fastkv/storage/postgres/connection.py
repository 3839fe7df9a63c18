"""Connections to PostgreSQL: their parameters, the settings of each transaction, and errors without secrets."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg
from psycopg import pq, sql

from fastkv.config import OFF, PostgresSettings
from fastkv.config.settings import AUTO
from fastkv.kv.store import StoreUnavailable

CONNECT_TIMEOUT_S = 5
TCP_USER_TIMEOUT_MS = 10_000
"""A server that acknowledges nothing for this long counts as unreachable."""
SERVER_OPTIONS = "-c tcp_keepalives_idle=5 -c tcp_keepalives_interval=2 -c tcp_keepalives_count=3 -c lock_timeout=10s"
"""Makes the server quickly release the lock of a dead node, and report a locked table instead of waiting."""

# The role, the database and PGOPTIONS may set any of these. A policy must not hide rows from a restore, a checkpoint
# must be durable before it reaches the node's own file, and a large checkpoint must not time out.
_TRANSACTION_SETTINGS = sql.SQL("""
    SET LOCAL search_path TO {};
    SET LOCAL row_security TO off;
    SET LOCAL statement_timeout TO 0;
    SET LOCAL idle_in_transaction_session_timeout TO 0;
    SELECT set_config('transaction_timeout', '0', true) WHERE current_setting('transaction_timeout', true) <> '0';
    SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'
""")


def connect(settings: PostgresSettings, node_id: str) -> psycopg.Connection:
    """Open a connection in autocommit mode. Unset parameters come from libpq's environment variables."""
    given = {option.keyword.decode(): option.val for option in pq.Conninfo.get_defaults() if option.val}
    defaults = {"connect_timeout": CONNECT_TIMEOUT_S, "application_name": f"fastkv {node_id}"}
    optional: dict[str, Any] = {name: value for name, value in defaults.items() if name not in given}
    try:
        return psycopg.connect(
            host=settings.host,
            port=settings.port,
            dbname=settings.database,
            user=settings.user,
            password=_password(settings),
            sslmode=None if settings.ssl_mode == AUTO else settings.ssl_mode,
            tcp_user_timeout=TCP_USER_TIMEOUT_MS,
            options=f"{SERVER_OPTIONS} {given.get('options', b'').decode()}",
            client_encoding="UTF8",
            autocommit=True,
            prepare_threshold=None,
            **optional,
        )
    except (psycopg.ProgrammingError, UnicodeError):
        pass        # these errors quote their input, so the one below must not even be chained to them
    raise StoreUnavailable(
        f"PostgreSQL at {settings.location}: invalid connection parameters: check that the password is UTF-8 text "
        "without a NUL character, and check the PG* environment variables"
    )


def _password(settings: PostgresSettings) -> str | None:
    """Return the password, which is read again for each connection; None leaves it to libpq."""
    password = settings.password
    if settings.password_file != OFF:
        try:
            password = Path(settings.password_file).read_text(encoding="utf-8").rstrip("\r\n")
        except OSError as error:        # it quotes the path, which may be the password itself, set by mistake
            raise OSError(f"cannot read storage.postgres.password_file: {error.strerror}") from None
    if "\0" in password:
        raise psycopg.ProgrammingError("libpq would ignore all parameters after the NUL character")
    return password or None


@contextmanager
def transaction(connection: psycopg.Connection, schema: str, *, snapshot: bool = False) -> Iterator[None]:
    """Run a transaction in which table names refer to `schema`.

    With `snapshot`, all its queries see one state of the database, and it is rolled back at the end.
    """
    with connection.transaction(force_rollback=snapshot):
        connection.execute(f"SET TRANSACTION ISOLATION LEVEL {'REPEATABLE READ' if snapshot else 'READ COMMITTED'}")
        connection.execute(_TRANSACTION_SETTINGS.format(sql.Identifier(schema)))
        yield


@contextmanager
def translate_errors(settings: PostgresSettings) -> Iterator[None]:
    """Raise StoreUnavailable for any error of the server or the network."""
    try:
        yield
    except (psycopg.Error, OSError) as error:
        text = str(error).strip().partition("\n")[0] or type(error).__name__
        if isinstance(error, psycopg.Error) and error.diag.message_hint:
            text += f" ({error.diag.message_hint})"     # only the hint mentions a full disk
        raise StoreUnavailable(f"PostgreSQL at {settings.location}: {text}") from error
