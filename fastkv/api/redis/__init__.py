"""The Redis protocol (RESP2 and RESP3), served by the same cluster as the other APIs.

    bytes ─► RedisConnection (_core/frontend) ─┬───────────────► engine (_core/redis)
                                               └─► dispatch ─┬─► engine
                                                             └─► session handler

The engine executes every command on keys, and the connection sends most of them there itself.

* `session` holds the state of a connection, and `dispatch` looks up and executes the remaining commands.
* `command_table` defines the command descriptor.
* `multi` sends a transaction to the engine as one request. `blocking` waits for blocking commands, and `push_back`
  returns what they popped for a client that has gone.
* `replies` defines the reply types and their encoding, and `errors` maps cluster statuses to Redis errors.

See docs/redis.md for the user documentation.
"""
