"""Connections to Redis, and to the nodes' Redis API."""
