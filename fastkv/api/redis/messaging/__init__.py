"""Pub/sub and keyspace notifications, across all nodes."""
