"""Fault injection on clusters of real processes, and checks of the results. See `fastkv chaos` and docs/chaos.md.

* `run` drives a run, `scenarios` defines its faults and clients, and `run_record` holds its observations.
* `local/` launches the nodes of a `run_cluster`, and `injection/` has the faults. `monitor` samples the leader and each
  node's `resources`.
* `workloads/` has the clients, and `history` records their `operations`.
* `checks/` decides whether the run has passed. Its `linearizability` checker also works on its own.
* `display/` shows the run, and explains a violation.
"""
