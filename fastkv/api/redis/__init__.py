"""The Redis protocol (RESP2 and RESP3), served by the same cluster as the other APIs.

    bytes ─► RedisConnection (_core/frontend) ─► dispatch ─► Command ─► its handler ─► Reply ─► bytes

* `session` holds the state of a connection, and `dispatch` looks up and executes commands.
* `command_table` defines the command descriptor. A key handler receives a `TxnBuffer`, and a session handler
  receives the `Session`.
* `txn_buffer` records the reads and writes of a key handler. `optimistic_txn` commits them as one transaction and
  retries on a conflict. Single commands, MULTI and scripts all work this way. `write_coalescing` lets concurrent
  writes to the same keys share a transaction.
* `databases` has the commands for numbered databases. A key handler sees only the selected one.
* `replies` defines the reply types and their encoding, and `errors` maps cluster statuses to Redis errors.

See docs/redis.md for the user documentation.
"""
