"""Clusters of real nodes for tests, and their clients. See tests/README.md."""
