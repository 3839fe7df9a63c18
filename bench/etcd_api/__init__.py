"""Compare fastkv with etcd through etcd's gRPC API, with the same clients against three nodes of each.

Both clusters run with default settings and are measured in turns. Each group of loads gets new clusters.
"""
