"""The Redis engine, which executes every command on keys: direct, pipelined, in MULTI or from a script.

    RedisConnection ─► Pipeline ─► CommandBatch ─► Executor ─► Engine ─► handler ─► Workspace ─► ENTRY_EFFECTS

* `connection/` puts a client's commands into batches, in the format of `encoding/`. `leader/` runs them, and keeps the
  blocked commands.
* `engine` executes one request: a command, or a transaction.
* `commands/` has the handlers, and `declarations/` collects what they declare. A handler reads and writes keys through
  its `Context`, and writes a `Reply`. `helpers/` has what several share, and `lua/` the interpreter.
* `staging/` holds the changes above the applied state, and encodes them as a log entry.
* `collections/` stores lists, hashes, sets, sorted sets and streams.
* `internal_commands/` has those that only nodes send.
"""
