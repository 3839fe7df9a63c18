"""Metrics, traces and the console's overview."""
