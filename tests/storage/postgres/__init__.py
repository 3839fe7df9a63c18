"""Nodes that keep their store in PostgreSQL, against a real server."""
