"""Measure the figures of the README and docs/performance.md, and write their tables.

It needs root for the shards, and the programs of the other benchmarks. bench/results.json keeps the measurements.
"""
