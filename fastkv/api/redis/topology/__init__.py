"""Which node a client should use: Sentinel, Redis Cluster and proxies."""
