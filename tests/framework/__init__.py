"""Clusters of real nodes for tests, and their clients. See docs/testing.md."""
