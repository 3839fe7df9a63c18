"""The connections to the peers and to other shards."""
