"""`fastkv shard`. The commands keep no state: each reads the shards' records, so it can be repeated after any failure.

* `command`, `split_command`, `backup` and `restore` declare the commands; `options` has what they share
* `init` and `split` have the procedures, and `plan` decides who gets which slots
* `checks` examines the nodes before and after a change, and `deploy` starts a cluster from a backup
* `clusters` sends the requests, `waiting` repeats them, and `status` explains the result
"""
