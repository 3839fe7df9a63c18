"""Requests that a node executes on other shards for its client. See docs/adr/0108.

* `identity`: as whom the other shard executes them
* `access`: one shard, this or another, as that client sees it
* `coverage`: runs an action on shards until it has covered each slot, also while slots move
* `deletion` and `scan`: the two actions

`server/links/shard_forwarder.py` has the connections.
"""
