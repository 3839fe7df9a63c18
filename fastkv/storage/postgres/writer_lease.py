"""Keeps a second process from writing a node's schema, without session state.

A pooler may run each transaction in a different session, so a lock cannot outlive a transaction. An advisory lock
covers each transaction, and a row in the table `writer` covers the time between them.
"""

import psycopg
from xxhash import xxh3_64_intdigest

from fastkv.storage.postgres.schema import has_table, quote_schema

LEASE_S = 45
"""Each checkpoint renews the lease. Even an idle node runs one every `storage.checkpoint_age_s`, or else 30 s."""


def advisory_lock_key(schema: str) -> int:
    """Return the key of a schema's advisory lock."""
    return xxh3_64_intdigest(f"fastkv {schema}".encode()) - (1 << 63)


def try_lock(connection: psycopg.Connection, schema: str, *, shared: bool = False) -> bool:
    """Lock the schema until the transaction ends. Return False if another transaction has locked it."""
    query = "SELECT pg_try_advisory_xact_lock_shared(%s)" if shared else "SELECT pg_try_advisory_xact_lock(%s)"
    return connection.execute(query, (advisory_lock_key(schema),)).fetchone() == (True,)


def describe_other_lease(connection: psycopg.Connection, schema: str, holder: str | None = None) -> str:
    """Say how to end a lease that `holder` does not have. Return an empty string if there is no such lease."""
    # A standby cannot read an unlogged table.
    if not has_table(connection, schema, "writer") or connection.execute("SELECT WHERE pg_is_in_recovery()").rowcount:
        return ""
    # A lease with more time left was taken while the server's clock was ahead.
    is_live = "extract(epoch FROM expires_at - clock_timestamp()) BETWEEN 0 AND %s"
    query = f"SELECT FROM writer WHERE holder IS DISTINCT FROM %s AND {is_live} AND table_oid = tableoid"
    if not connection.execute(query, (holder, LEASE_S)).rowcount:
        return ""
    return f"If that node has crashed, wait up to {LEASE_S} s, or run `DELETE FROM {quote_schema(schema)}.writer`"


def renew(connection: psycopg.Connection, holder: str) -> None:
    """Take or extend the lease. The transaction must have locked the schema."""
    connection.execute("DELETE FROM writer")
    connection.execute(
        "INSERT INTO writer VALUES (%s, clock_timestamp() + make_interval(secs => %s), 'writer'::regclass)",
        (holder, LEASE_S),
    )


def release(connection: psycopg.Connection, holder: str) -> None:
    """End the lease if `holder` has it."""
    connection.execute("DELETE FROM writer WHERE holder = %s", (holder,))
