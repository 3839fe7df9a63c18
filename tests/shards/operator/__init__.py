"""A seeded test that makes operators' mistakes on real processes. See tests/README.md.

* `plan`: what a seed selects; `episodes`: the operator's tasks, with their mistakes; `actions`: the steps of those
* `model`: what must be true; `probes`: what the nodes do; `checks`: compares both with the commands' output
* `advice`: follows `fastkv shard status`
* `machines`: the clusters and the commands' processes; `launcher`: kills a command between two of its steps
* `faults`: what a check can report; `reverts`: the fixes to remove, which `edits` does in a copy of the product
* `sites`: the same kind of test for a cluster with sites
"""
