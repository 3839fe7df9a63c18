"""`fastkv shard`. The commands keep no state: each reads the shards' records, so it can be repeated after any failure.

`command` and `split_command` declare them. `clusters` queries and changes one cluster, `status` all of them. `init` and
`split` have the procedures, and `deploy` starts a cluster from a backup.
"""
