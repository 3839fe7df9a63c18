"""The Redis protocol (RESP2 and RESP3), served by the same cluster as the other APIs.

    bytes ─► RedisConnection (_core/redis) ─┬───────────────► engine
                                            └─► dispatch ─┬─► engine
                                                          └─► session handler

The engine executes every command on keys, and the connection sends most of them there itself.

* `session` joins the parts of a connection's state, and `dispatch` looks up and executes the remaining commands.
* `command_table` defines the command descriptor.
* `commands/` has their handlers, including the transactions that the connection does not send itself, and the pops that
  have to wait. `messaging/` has pub/sub.
* `all_shards/` runs the commands without keys on every shard.
* `topology/` tells clients which nodes to use, and sends them to another one.
* `client_pause` holds commands during CLIENT PAUSE. `acl/` has what ACL reports and changes.
* `scripts/` keeps the nodes' script caches alike, and answers what Lua asks a node.
* `replies` defines the reply types and their encoding, and `errors` maps cluster statuses to Redis errors.

See docs/redis.md for the user documentation.
"""
