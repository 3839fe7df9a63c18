"""Decodes values in Redis' RDB format, for `RESTORE` and `fastkv import`.

* `cursor`: lengths and strings
* `values`: lists, hashes, sets, sorted sets and streams

It is pure Python and imports nothing, because both the compiled core and a client-only installation use it. The encoder
is `_core/redis/rdb_writer.pyx`.
"""

SUMMARY_FIELD = b"fastkv-summary"
"""The last field of a node's file: a JSON object that counts the `keys`, and the causes of warnings."""
FIELD_TTLS = (
    "hashes have fields with a TTL, so the file needs Redis 7.4 or later; for Valkey 9, use `fastkv export --format "
    "rdb --valkey`"
)
UNPORTABLE = (
    "streams have values ({count:,}) of a length that Redis 7.0 and Valkey 9.1 encode differently, and only one of "
    "them can read the file; use `fastkv export --format rdb` with --valkey for Valkey 9.1, and without it for "
    "Redis 7.0"
)
