"""The view `elements`, which decodes the heads and pages of Redis collections when it is queried.

The formats are those of `collection.pyx`, `tree_node.pyx` and `commands/stream_state.pyx` in `_core/redis/`. Only the
view reads tables, with its owner's privileges. The functions neither read tables nor call each other, so they need no
privileges and no search path.

The view is no security barrier, so that LIKE and joins on `key` also skip other collections. A reader's own function
may therefore see the keys of private records, which are only page numbers.
"""

import logging

import psycopg

log = logging.getLogger(__name__)


def _number(data: str, offset: str, nbytes: int) -> str:
    """Return the SQL for a little-endian number in a bytea."""
    return "(" + " | ".join(f"(get_byte({data}, {offset} + {i})::bigint << {8 * i})" for i in range(nbytes)) + ")"


def _page_hash(data: str, offset: str) -> str:
    """Return the SQL for the `key_hash` of the page whose number is in a bytea."""
    return f"sha256('p'::bytea || int8send(collection) || int8send({_number(data, offset, 6)}))"


def _bytes_of(text: str) -> str:
    """Return the SQL for `rows.as_bytes`."""
    return (
        f"CASE WHEN starts_with({text}, E'\\\\x') THEN decode(substr({text}, 3), 'hex') "
        f"ELSE convert_to({text}, 'UTF8') END"
    )


def _page(key_hash: str) -> str:
    """Return the SQL for the contents of a page."""
    return f"(SELECT {_bytes_of('page.value')} FROM kv_extended page WHERE page.db = 255 AND key_hash = {key_hash})"


_FUNCTIONS = rf"""
CREATE OR REPLACE FUNCTION fastkv_head(head bytea, OUT collection bigint, OUT root bytea)
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    at integer;
BEGIN
    IF get_byte(head, 0) <> 193 THEN
        RAISE 'a collection has an unknown format; run fastkv check';
    END IF;
    collection := {_number("head", "1", 8)};
    at := 19 + {_number("head", "17", 2)};
    root := substr(head, at + 3, {_number("head", "at", 2)}::integer);
END $$;

-- The items of a root or a page. `rank` is that of the first element at or below an item; `*_page` is a key_hash.
CREATE OR REPLACE FUNCTION fastkv_items(collection bigint, node bytea, first_rank bigint)
RETURNS TABLE (rank bigint, child_page bytea, key bytea, key_page bytea, value bytea, value_page bytea)
LANGUAGE plpgsql IMMUTABLE ROWS 10 AS $$
DECLARE
    at integer := 1;
    key_field integer;
    value_field integer;
    value_at integer;
BEGIN
    IF node IS NULL THEN
        RAISE 'a page of a collection is missing from kv_extended; run fastkv check';
    END IF;
    rank := first_rank;
    IF substr(node, 1, 1) = decode('00', 'hex') THEN
        child_page := {_page_hash("node", "1")};
        RETURN NEXT;
        RETURN;
    END IF;
    WHILE at < length(node) LOOP
        key_field := {_number("node", "at", 2)};
        value_field := {_number("node", "at + 2", 2)};
        value_at := at + 4 + (key_field & 32767);
        IF get_byte(node, 0) >> 4 = 2 THEN
            child_page := {_page_hash("node", "value_at")};
            RETURN NEXT;
            rank := rank + {_number("node", "value_at + 6", 6)};
        ELSE
            key := CASE WHEN key_field < 32768 THEN substr(node, at + 5, key_field) END;
            key_page := CASE WHEN key IS NULL THEN {_page_hash("node", "value_at - 6")} END;
            value := CASE WHEN value_field < 32768 THEN substr(node, value_at + 1, value_field) END;
            value_page := CASE WHEN value IS NULL THEN {_page_hash("node", "value_at")} END;
            RETURN NEXT;
            rank := rank + 1;
        END IF;
        at := value_at + (value_field & 32767);
    END LOOP;
END $$;

-- The element in an item of a leaf: one row, or one for each field of a stream entry.
CREATE OR REPLACE FUNCTION fastkv_element(key_type smallint, item_key bytea, item_value bytea)
RETURNS TABLE (id text, field_position integer, field bytea, member bytea, value bytea, score float8)
LANGUAGE plpgsql IMMUTABLE ROWS 1 AS $$
DECLARE
    bits bigint;
    exponent integer;
    at integer := 0;
    number integer;
    shift integer;
    part integer := -1;
BEGIN
    IF item_key IS NULL OR item_value IS NULL THEN
        RAISE 'a page of a collection is missing from kv_extended; run fastkv check';
    ELSIF key_type = 1 THEN
        value := item_value;
    ELSIF key_type = 2 THEN
        field := substr(item_key, 7);
        value := item_value;
    ELSIF key_type = 3 THEN
        member := substr(item_key, 7);
    ELSIF key_type = 4 THEN
        member := substr(item_key, 9);
        bits := ('x' || encode(substr(item_key, 1, 8), 'hex'))::bit(64)::bigint;
        score := CASE WHEN bits < 0 THEN 1 ELSE -1 END;
        bits := CASE WHEN bits < 0 THEN bits ELSE ~bits END;
        exponent := (bits >> 52) & 2047;
        score := score * CASE WHEN exponent = 2047 THEN 'Infinity' ELSE
            ((bits & 4503599627370495) / 2::float8 ^ 52 + least(exponent, 1))
            * 2::float8 ^ (greatest(exponent, 1) - 1023) END;
    ELSE
        SELECT string_agg(mod(half::bit(64)::bigint + 18446744073709551616, 18446744073709551616)::text, '-' ORDER BY i)
        INTO id FROM generate_series(1, 9, 8) i, concat('x', encode(substr(item_key, i, 8), 'hex')) half;
        WHILE at < length(item_value) LOOP      -- part -1 is the number of fields and values
            number := 0;
            shift := 0;
            LOOP
                number := number | ((get_byte(item_value, at) & 127) << shift);
                shift := shift + 7;
                at := at + 1;
                EXIT WHEN get_byte(item_value, at - 1) < 128;
            END LOOP;
            IF part >= 0 THEN
                field := value;
                value := substr(item_value, at + 1, number);
                at := at + number;
                field_position := part / 2;
                IF part & 1 = 1 THEN
                    RETURN NEXT;
                END IF;
            END IF;
            part := part + 1;
        END LOOP;
        RETURN;
    END IF;
    RETURN NEXT;
END $$;

-- Bytes as text, in the notation of the table kv.
CREATE OR REPLACE FUNCTION fastkv_text(data bytea) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    IF substr(data, 1, 2) = decode('5c78', 'hex') THEN
        RETURN E'\\x' || encode(data, 'hex');
    END IF;
    RETURN convert_from(data, 'UTF8');
EXCEPTION WHEN character_not_in_repertoire THEN
    RETURN E'\\x' || encode(data, 'hex');
END $$;
"""

_VIEW = f"""
CREATE VIEW elements AS
    SELECT stored.db, stored.key, (ARRAY['list', 'hash', 'set', 'zset', 'stream'])[stored.type] AS type,
           CASE WHEN stored.type IN (1, 4, 5) THEN item.rank END AS position, element.id, element.field_position,
           fastkv_text(element.field) AS field, fastkv_text(element.member) AS member,
           fastkv_text(element.value) AS value, element.score
    FROM kv_extended stored,
        fastkv_head({_bytes_of("stored.value")}) head,
        LATERAL (
            WITH RECURSIVE items AS (
                SELECT * FROM fastkv_items(head.collection, head.root, 0)
                UNION ALL
                SELECT below.* FROM items, fastkv_items(head.collection, {_page("items.child_page")}, items.rank) below
                WHERE items.child_page IS NOT NULL
            )
            SELECT * FROM items WHERE child_page IS NULL
        ) item,
        fastkv_element(
            stored.type,
            coalesce(item.key, substr({_page("item.key_page")}, 2)),
            coalesce(item.value, substr({_page("item.value_page")}, 2))
        ) element
    WHERE stored.db <> 255 AND stored.type BETWEEN 1 AND 5;
COMMENT ON VIEW elements IS 'The elements of lists, hashes, sets, sorted sets and streams as of the last checkpoint.';
"""

_DOCUMENTS = """
CREATE VIEW documents AS
    SELECT db, key, CASE WHEN strpos(replace(value, '\\\\', ''), '\\u0000') = 0 THEN value::jsonb END AS document,
           value AS text, revision, ends_at
    FROM kv_extended WHERE db <> 255 AND type = 6;
COMMENT ON VIEW documents IS 'The JSON documents as of the last checkpoint. jsonb cannot hold a NUL character.';
CREATE OR REPLACE VIEW all_kv WITH (security_barrier) AS
    SELECT 0::smallint AS db, key, 'string'::text AS type, value, revision, created_revision, version, lease, ends_at
    FROM kv
    UNION ALL
    SELECT db, key, coalesce((ARRAY['string', 'list', 'hash', 'set', 'zset', 'stream', 'json'])[type + 1], type::text),
           CASE WHEN type IN (0, 6) THEN value END, revision, created_revision, version, lease, ends_at
    FROM kv_extended WHERE db <> 255;
"""


def add_views(connection: psycopg.Connection, schema: str) -> None:
    """Create each view, within a `transaction`, unless its name is taken. Checkpoints work without them."""
    for name, statements in ("elements", _FUNCTIONS + _VIEW), ("documents", _DOCUMENTS):
        if connection.execute("SELECT WHERE to_regclass(%s) IS NOT NULL", [name]).rowcount:
            continue
        try:
            with connection.transaction():
                connection.execute(statements)
        except psycopg.errors.InsufficientPrivilege as error:
            log.warning("cannot create the view %s.%s: %s; grant the privilege, and restart", schema, name, error)
