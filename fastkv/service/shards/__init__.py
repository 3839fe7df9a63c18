"""What a node does as part of a shard, above the checks of hash slots. See docs/architecture/shards.md.

* `service`: assembles the rest, and answers SHARD requests
* `local`: this cluster's record, description and log
* `remote`: the polls and messages for one other shard; `topology`: what they add up to
* `announcer`: makes all nodes learn a change now, and waits for them
* `change_streams`: follows the changes of the other shards' keys; `change_log`: reports this shard's to them
* `receivers`: counts the other shards' subscribers; `listening`: which of them need all shard channels
* `changes`: the operator's changes of the record
* `standby`: replays the source's log, and takes the slots over
* `duties`: what the leader does without a request; `sweep`: deletes the keys of other shards
* `users`: merges the users of the other shards; `conflicts`: notices slots with two owners
* `site_users`: merges the users of a superseded site in the same way, also without shards
* `node_report`: what a node proves about itself before its cluster gets slots

Only a `Link` does I/O, so the simulator runs all of this.
"""
