"""Launches nodes on this machine, also for tests and benchmarks."""
