"""Random commands, and the normalisers of their replies, for the comparisons of the engine and of shards."""
