"""The Redis engine, which executes every command on keys: direct, pipelined, in MULTI or from a script.

    RedisConnection ─► Pipeline ─► CommandBatch ─► Executor ─► Engine ─► handler ─► Workspace ─► ENTRY_EFFECTS

* `redis_connection`, `dispatcher` and `pipeline` put a client's commands into the batches of `command_ingress`.
* `requests` encodes batches of commands and their outcomes.
* `engine` executes one request: a command, or a transaction. `executor` runs batches on the leader, and keeps the
  blocked commands.
* `command_table` has the declarations. A handler reads and writes keys through its `Context`, and writes a `Reply`.
* `workspace` holds the `changes` above the applied state, and encodes them as a log entry. `overlay` keeps them while
  that entry is in flight.
* `collection` and `tree` store lists, hashes, sets, sorted sets and streams as counted B+trees.
* `kept_pops` keeps popped list elements until they are delivered, for `server.redis_pop_recovery`.
* `commands/` has the handlers, and `lua/` the interpreter for scripts.
"""
