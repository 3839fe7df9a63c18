"""The Redis engine, which executes every command on keys: direct, pipelined, in MULTI or from a script.

    requests ─► Engine ─► handler(Context, arguments) ─► Workspace ─► ENTRY_EFFECTS
                                   └─► Reply

* `requests` encodes batches of commands and their outcomes.
* `engine` executes one request: a command, or a transaction. `executor` runs batches on the leader, and keeps the
  blocked commands.
* `command_table` has the descriptors. A handler reads and writes keys through its `Context`, and writes a `Reply`.
* `workspace` holds uncommitted changes above the applied state, and encodes them as a log entry.
* `collection` and `tree` store lists, hashes, sets, sorted sets and streams as counted B+trees.
* `kept_pops` keeps popped list elements until they are delivered, for `server.redis_pop_recovery`.
* `commands/` has the handlers, and `lua/` the interpreter for scripts.
"""
