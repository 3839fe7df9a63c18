"""Checks of a history and of the replicas."""
