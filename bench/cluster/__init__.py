"""Cluster benchmarks. Each program measures one scenario and starts its own nodes.

`bench/README.md` lists the programs. `common` has their shared options and output, and `nodes` starts the cluster.
"""
