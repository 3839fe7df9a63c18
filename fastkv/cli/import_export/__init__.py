"""`fastkv export` and `fastkv import`.

* `export_command`, `import_command`: the two commands
* `records`: what the readers yield: an entry, or the reason why part of the file was refused
* `expiry`: the TTL, deadline and lease fields
* `charset`, `detect_format`: detect a file's encoding and format
* `json_reader`: JSON Lines, plain objects and Consul exports; `etcd`: the output of `etcdctl`
* `csv_format`: CSV; `cells`: escapes CSV cells for spreadsheets
* `redis_source`: reads a running Redis; `rdb`: reads an RDB file; `sync_stream`: receives one
* `rdb_download`: receives the RDB file that a node writes
* `append_only`: recognizes Redis' append-only files
* `bulk_load`: writes the entries that differ from the store; `extra_keys`: handles the keys that only the store has
* `repeated_keys`: finds the last entry of each key; `libraries`: function libraries
* `conditional_puts`: groups those writes into transactions
* `elements`: the contents of a collection; `collection_json`: its lines in an export
* `collection_reader`, `collection_export`, `collection_writer`: read and write collections through `resp_client`
* `collection_commands`: the commands that create a collection; `small_collections`: creates many in one request
* `follow`: follows a running Redis as its replica
"""
