"""The soak benchmark: a mixed load on three nodes that restart, and a check that nothing grows.

`redis_loads` and `native_loads` send and verify the load, `restarts` stops the nodes, `samples` measures them, and
`trend` judges the measurements.
"""
