"""The definition and migrations of a node's PostgreSQL tables.

`kv` is human-readable, with one row per key. `about` has the tables' owner and applied index. `state` has the sessions,
idempotency keys and leases in the node's own encoding. Each node has its own schema, and is its only writer.
"""

from __future__ import annotations

import psycopg
from psycopg import sql

from fastkv.kv.store import StoreUnavailable

MIGRATIONS: tuple[str, ...] = (
    """
    CREATE TABLE kv (
        key text COLLATE "C" PRIMARY KEY,
        value text NOT NULL,
        revision bigint NOT NULL,
        created_revision bigint NOT NULL,
        version bigint NOT NULL,
        lease bigint,
        ends_at timestamptz
    );
    CREATE TABLE state (key bytea PRIMARY KEY, record bytea NOT NULL);
    CREATE TABLE about (
        cluster text NOT NULL,
        node_id text NOT NULL,
        disk numeric NOT NULL,
        applied_index bigint NOT NULL,
        applied_term bigint NOT NULL,
        revision bigint NOT NULL,
        key_count bigint NOT NULL,
        state_hash numeric NOT NULL,
        membership bytea NOT NULL,
        written_at timestamptz NOT NULL DEFAULT now()
    );
    COMMENT ON TABLE kv IS 'The keys as of the last checkpoint. What is changed here is overwritten.';
    """,
)
"""Each migration upgrades the previous format; the first starts from an empty schema. Never change a released one."""


def stored_format(connection: psycopg.Connection, schema: str) -> int:
    """Return the format of the schema's tables; 0 if there are none."""
    # The catalog also lists tables that the role cannot access. Those must cause an error, not look like an empty
    # schema.
    query = "SELECT FROM pg_tables WHERE schemaname = %s::name AND tablename = 'format'"
    if not connection.execute(query, (schema,)).rowcount:
        return 0
    found = connection.execute(sql.SQL("SELECT number FROM {}").format(sql.Identifier(schema, "format"))).fetchone()
    return int(found[0]) if found else 0


def migrate(connection: psycopg.Connection, schema: str) -> None:
    """Create or migrate the tables, within a `transaction`. Raises StoreUnavailable for a newer format."""
    number = stored_format(connection, schema)
    if number > len(MIGRATIONS):
        raise StoreUnavailable(
            f"schema {schema} has format {number} from a newer release; this one supports {len(MIGRATIONS)}"
        )
    if number < len(MIGRATIONS):
        connection.execute(sql.SQL("CREATE SCHEMA IF NOT EXISTS {}").format(sql.Identifier(schema)))
        connection.execute("CREATE TABLE IF NOT EXISTS format (number integer NOT NULL)")
        for migration in MIGRATIONS[number:]:
            connection.execute(migration)
        connection.execute("DELETE FROM format")
        connection.execute("INSERT INTO format VALUES (%s)", (len(MIGRATIONS),))
