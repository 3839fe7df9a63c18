"""The Redis protocol, RESP2 and RESP3: what a Redis client says, done by the same cluster as everything else.

    bytes ─► the connection (_core/door) ─► commands.answer ─► a row of `table` ─► its function ─► Answer ─► bytes

* `session` is what the node knows of a connection, and `commands` has all commands.
* `table` says what a command's row has. A function is either about keys, and then gets a `TxnBuffer`, or about the
  connection, and then gets the `Session`.
* `keyspace` is what a function about keys sees and changes; `attempts` makes one transaction of what it did, and
  tries again if somebody else changed the keys meanwhile. So single commands, MULTI and scripts are all the same
  thing. Commands that change the same keys at the same time share a transaction: `coalescer`.
* `answers` has what a function may answer, and the bytes for it; `refusals` has the cluster's errors.

docs/redis.md has the user's view.
"""
