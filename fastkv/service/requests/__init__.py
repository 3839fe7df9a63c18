"""Requests on keys, their typed results, and the limits on long work."""
