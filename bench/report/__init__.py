"""Measure the figures of the README and docs/performance.md, and write their tables.

It takes about 90 minutes, and needs root for the shards, and the programs of the other benchmarks. bench/results.json
keeps the measurements.
"""
