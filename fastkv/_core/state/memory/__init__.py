"""The records that a node holds in memory: the memtable and the cache."""
