"""Decodes values in Redis' RDB format, for `RESTORE` and `fastkv import`.

* `cursor`: lengths and strings; `kinds`: the kinds of records; `checksum`: the CRC-64
* `values`: lists, hashes, sets, sorted sets and streams
* `target`: the server for which values are encoded
* `lost_keys`: the fields of the file that `fastkv site rejoin` saves

It is pure Python and imports no other part of fastkv, because both the compiled core and a client-only installation use
it. The encoder is `_core/redis/helpers/rdb_writer.pyx`.
"""

SUMMARY_FIELD = b"fastkv-summary"
"""The last field of a node's file: a JSON object that counts the `keys`, and the causes of warnings."""
SHARD_FIELD = b"fastkv-shard"
"""The name of the shard that wrote the file, if other shards have some of the keys."""
FIELD_TTLS = (
    "hashes have fields with a TTL, so the file needs Redis 7.4 or later; for Valkey 9, use `fastkv export --format "
    "rdb --target SERVER-VERSION`"
)
UNPORTABLE = (
    "streams have values ({count:,}) of a length whose encoding depends on the server, so the file is for {target}; "
    "for another server, use `fastkv export --format rdb --target SERVER-VERSION`"
)
