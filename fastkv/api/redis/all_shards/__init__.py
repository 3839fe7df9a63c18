"""The Redis commands without keys, which cover all shards on the ordinary port.

* `table`: which commands these are, and how they reach their handlers
* `parts`: what one shard does for them
* `gather`: runs a part on every shard, and turns failures into Redis errors
* `keys` and `lua_code`: the handlers for keys, and for functions and scripts
* `subscribers`: PUBSUB. PUBLISH is in `messaging/across_shards.py`
"""
