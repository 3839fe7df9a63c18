"""The definition and migrations of a node's PostgreSQL tables.

`kv` has the strings of database 0 whose keys fit in its index, and `kv_extended` has every other record. The view
`all_kv` shows both, without private data. `about` has the tables' owner and applied index. `state` has the system
records in the node's own encoding. `writer` has the lease of the running node. Each node has its own schema, and is its
only writer.

The tables change in one of two ways. A migration raises the number in `format`, so older releases refuse the schema; it
must wait until the cluster cannot be rolled back. An addition, in `prepare`, is something that older releases can
ignore. It keeps the number, and so permits a rollback.
"""

import re

import psycopg
from psycopg import sql

from fastkv.kv.store import StoreUnavailable
from fastkv.storage.postgres.elements_view import add_views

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
    """
    CREATE TABLE kv_extended (
        db smallint NOT NULL,
        key_hash bytea NOT NULL,
        type smallint NOT NULL,
        key text COLLATE "C" NOT NULL,
        value text NOT NULL,
        revision bigint NOT NULL,
        created_revision bigint NOT NULL,
        version bigint NOT NULL,
        lease bigint,
        ends_at timestamptz,
        PRIMARY KEY (db, key_hash)
    );
    CREATE INDEX ON kv_extended USING hash (key) WHERE db <> 255;
    CREATE VIEW all_kv WITH (security_barrier) AS
        SELECT 0::smallint AS db, key, 'string'::text AS type, value, revision, created_revision, version, lease,
               ends_at
        FROM kv
        UNION ALL
        SELECT db, key, coalesce((ARRAY['string', 'list', 'hash', 'set', 'zset', 'stream'])[type + 1], type::text),
               CASE WHEN type = 0 THEN value END, revision, created_revision, version, lease, ends_at
        FROM kv_extended WHERE db <> 255;
    COMMENT ON TABLE kv_extended IS 'The records that are not in kv, including private ones. Query all_kv instead.';
    COMMENT ON VIEW all_kv IS 'The keys of all databases as of the last checkpoint.';
    """,
)
"""Each migration upgrades the previous format; the first starts from an empty schema. Never change a released one."""

FIRST_FORMAT = 1
EXTENDED_FORMAT = 2
"""Adds `kv_extended` and `all_kv`."""

WRITER_TABLE = """
    CREATE UNLOGGED TABLE writer (holder text PRIMARY KEY, expires_at timestamptz NOT NULL, table_oid oid NOT NULL)
"""
"""Unlogged, so that it produces no WAL and is not published. A row from a dump has another table's `table_oid`."""

ADDED_PRIMARY_KEYS = {"format": "number", "about": "disk, applied_index"}
"""PostgreSQL refuses to delete from a published table that has no primary key.

The key of `about` admits a second row, which is how a node notices a dump that was loaded into its tables.
"""


def prepare(connection: psycopg.Connection, schema: str) -> None:
    """Make the tables ready for writing, within a `transaction`: create them, and make the missing additions."""
    migrate(connection, schema, FIRST_FORMAT)
    for table in ADDED_PRIMARY_KEYS:
        _add_primary_key(connection, table)
    if not has_table(connection, schema, "writer"):
        connection.execute(WRITER_TABLE)
    if stored_format(connection, schema) >= EXTENDED_FORMAT:
        add_views(connection, schema)


def _add_primary_key(connection: psycopg.Connection, table: str) -> None:
    """Add a missing primary key, unless another role owns the table or it has duplicates. Checkpoints work without."""
    columns = ADDED_PRIMARY_KEYS[table]
    can_add = f"""
        SELECT FROM pg_class WHERE oid = '{table}'::regclass AND pg_has_role(relowner, 'USAGE')
        AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = pg_class.oid AND indisprimary)
        AND NOT EXISTS (SELECT FROM {table} GROUP BY {columns} HAVING count(*) > 1)
    """
    if connection.execute(can_add).rowcount:
        connection.execute(f"ALTER TABLE {table} ADD PRIMARY KEY ({columns})")


def quote_schema(schema: str) -> str:
    """Return a schema's name for SQL in a message. A name without a digit may be a keyword, such as `primary`."""
    return schema if re.fullmatch(r"[a-z_]+[0-9][a-z0-9_]*", schema) else '"' + schema.replace('"', '""') + '"'


def has_table(connection: psycopg.Connection, schema: str, table: str) -> bool:
    """Return whether a table exists, even if the role cannot access it: that must not look like an empty schema."""
    query = "SELECT FROM pg_tables WHERE schemaname = %s::name AND tablename = %s"
    return bool(connection.execute(query, (schema, table)).rowcount)


def missing_privilege(connection: psycopg.Connection, schema: str) -> str:
    """Describe the privilege that the role lacks to create the tables; return an empty string if it lacks none."""
    query = "SELECT has_schema_privilege(oid, 'USAGE') AND has_schema_privilege(oid, 'CREATE') FROM pg_namespace"
    if found := connection.execute(f"{query} WHERE nspname = %s::name", (schema,)).fetchone():
        return "" if found[0] else f"USAGE and CREATE on schema {schema}"
    allowed = connection.execute("SELECT WHERE has_database_privilege(current_database(), 'CREATE')").rowcount
    return "" if allowed else f"CREATE on the database, or ownership of an existing schema {schema}"


def stored_format(connection: psycopg.Connection, schema: str) -> int:
    """Return the format of the schema's tables; 0 if there are none. Raises StoreUnavailable for a newer format."""
    if not has_table(connection, schema, "format"):
        return 0
    found = connection.execute(sql.SQL("SELECT number FROM {}").format(sql.Identifier(schema, "format"))).fetchone()
    number = int(found[0]) if found else 0
    if number > len(MIGRATIONS):
        raise StoreUnavailable(
            f"schema {schema} has format {number} from a newer release; this one supports {len(MIGRATIONS)}"
        )
    return number


def migrate(connection: psycopg.Connection, schema: str, target: int) -> None:
    """Bring the tables to at least the format `target`, within a `transaction`."""
    number = stored_format(connection, schema)
    if number < target:
        # IF NOT EXISTS would require the privilege to create schemas even if this one exists.
        if not connection.execute("SELECT FROM pg_namespace WHERE nspname = %s::name", (schema,)).rowcount:
            connection.execute(sql.SQL("CREATE SCHEMA {}").format(sql.Identifier(schema)))
        connection.execute("CREATE TABLE IF NOT EXISTS format (number integer NOT NULL)")
        _add_primary_key(connection, "format")
        for migration in MIGRATIONS[number:target]:
            connection.execute(migration)
        connection.execute("DELETE FROM format")
        connection.execute("INSERT INTO format VALUES (%s)", (target,))
