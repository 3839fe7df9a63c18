"""Requests whose keys are on other shards."""
