"""Decodes values in Redis' RDB format, for `RESTORE` and `fastkv import`.

* `cursor`: lengths and strings
* `values`: lists, hashes, sets, sorted sets and streams

It is pure Python and imports nothing, because both the compiled core and a client-only installation use it. The encoder
is `_core/redis/rdb_writer.pyx`.
"""

SUMMARY_FIELD = b"fastkv-summary"
"""The last field of a file that a node writes: its numbers of `keys` and of `leased` keys, as a JSON object."""
