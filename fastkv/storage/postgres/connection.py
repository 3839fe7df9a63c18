"""Connections to PostgreSQL: their parameters, the settings of each transaction, and errors without secrets.

Nothing is set for a session or at its start. A pooler such as PgBouncer rejects startup options, and shares sessions
with other programs.
"""

import os
import re
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psycopg
from psycopg import pq, sql

from fastkv.config import OFF, PostgresSettings, is_loopback
from fastkv.config.settings import AUTO
from fastkv.kv.store import StoreUnavailable

CONNECT_TIMEOUT_S = 5
TCP_USER_TIMEOUT_MS = 10_000
"""A server that acknowledges nothing for this long counts as unreachable."""

# The role, the database and PGOPTIONS may set any of these. A policy must not hide rows from a restore, a checkpoint
# must be durable before it reaches the node's own file, and a large checkpoint must not time out. Unless pg_temp is
# listed, another program's temporary tables take precedence. Keepalives end the transaction of a dead node.
_TRANSACTION_SETTINGS = sql.SQL("""
    SET LOCAL statement_timeout TO 0;
    SET LOCAL search_path TO {}, pg_temp;
    SET LOCAL row_security TO off;
    SET LOCAL tcp_keepalives_idle TO 5;
    SET LOCAL tcp_keepalives_interval TO 2;
    SET LOCAL tcp_keepalives_count TO 3;
    SELECT set_config('lock_timeout', '10s', true) WHERE current_setting('lock_timeout') = '0';
    SET LOCAL idle_in_transaction_session_timeout TO 0;
    SELECT set_config('transaction_timeout', '0', true) WHERE current_setting('transaction_timeout', true) <> '0';
    SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'
""")

# libpq provides no SQLSTATE for a failed connection. These are the texts of libpq, PostgreSQL and PgBouncer.
_REJECTED = re.compile(
    "authentication failed|no password supplied|does not exist|no such (database|user)|pg_hba.conf|permission denied "
    "for|not permitted to log in|unsupported startup parameter|SSL (was )?required|certificate|invalid connection "
    "parameters|cannot read storage.postgres.password_file"
)
_TLS_FAILED = re.compile("SSL (was )?required|certificate")
_TLS_ADVICE = (
    "set PGSSLROOTCERT to the server's CA, or set storage.postgres.ssl_mode to `require` to skip the verification or "
    "to `disable` on a trusted network"
)


def connect(settings: PostgresSettings, node_id: str) -> psycopg.Connection:
    """Open a connection on which the server responds. A pooler accepts one even if it has no session to offer."""
    connection = _open(settings, node_id)
    try:
        in_effect = {option.keyword: option.val for option in connection.pgconn.info}
        timeout_s = float(in_effect[b"connect_timeout"] or 0)
        if timeout_s > 0:
            with time_limit(connection, timeout_s):
                connection.execute("SELECT")
    except BaseException:
        connection.close()
        raise
    return connection


def _open(settings: PostgresSettings, node_id: str) -> psycopg.Connection:
    """Open a connection in autocommit mode. Unset parameters come from libpq's environment variables."""
    given = {option.keyword.decode(): os.fsdecode(option.val) for option in pq.Conninfo.get_defaults() if option.val}
    defaults = {"connect_timeout": CONNECT_TIMEOUT_S, "application_name": f"fastkv {node_id}"}
    optional: dict[str, Any] = {name: value for name, value in defaults.items() if name not in given}
    try:
        return psycopg.connect(
            host=settings.host,
            port=settings.port,
            dbname=settings.database,
            user=settings.user,
            password=_password(settings),
            sslmode=_ssl_mode(settings, given),
            tcp_user_timeout=TCP_USER_TIMEOUT_MS,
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


def _ssl_mode(settings: PostgresSettings, given: dict[str, str]) -> str:
    """Return libpq's `sslmode`. `auto` replaces its fallback to plain text, unless the server is on this machine."""
    if settings.ssl_mode != AUTO:
        return settings.ssl_mode
    hosts = given.get("hostaddr", settings.host).split(",")
    is_local = all(host.startswith(("/", "@")) or is_loopback(host) for host in hosts)
    mode = given.get("sslmode", "prefer")
    return "verify-full" if mode in ("allow", "prefer") and not is_local else mode


def is_rejection(error: StoreUnavailable) -> bool:
    """Return whether a connection failed because of the settings, so that waiting for the server will not help."""
    return _REJECTED.search(f"{error} {error.__cause__}") is not None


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
def time_limit(connection: psycopg.Connection, seconds: float) -> Iterator[None]:
    """Break the connection and raise TimeoutError if the block takes longer than `seconds`."""
    expired = threading.Event()

    def expire() -> None:
        expired.set()
        with suppress(OSError):     # the server has closed it first
            same.shutdown(socket.SHUT_RDWR)

    with socket.socket(fileno=os.dup(connection.fileno())) as same:
        timer = threading.Timer(seconds, expire)
        timer.start()
        try:
            yield
        finally:
            timer.cancel()
            timer.join()
            if expired.is_set():
                raise TimeoutError(f"timed out after {seconds:g} s waiting for the server or a pooled session")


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
        if settings.ssl_mode == AUTO and _TLS_FAILED.search(text):
            text += f"; {_TLS_ADVICE}"
        raise StoreUnavailable(f"PostgreSQL at {settings.location}: {text}") from error
