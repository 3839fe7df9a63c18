"""The shard record, and the checks of hash slots. See docs/architecture/shards.md."""
