"""Moves keys into and out of a cluster. `cli/import_export/` has the commands.

* `formats/` reads and writes files, and `redis/` reads a running server. Readers produce `records`.
* `bulk_load` writes them, and `collections/` their elements. `database_scan` reads keys for an export.
* `follow/` keeps a cluster a copy of a running Redis.
"""
