"""Fault injection on clusters of real processes, and checks of the results. See `fastkv chaos` and docs/chaos.md.

`cluster`, `node`, `ports` and `polling` launch local nodes, also for tests and benchmarks. A run:

* `run` drives it, `scenarios` defines its faults and clients, `run_record` holds its observations, and `run_checker`
  decides whether it passed.
* `faults` are injected into a `run_cluster` on a `network`, implemented by `proxy` or `namespaces`.
* `workload` runs the clients through `client_adapters` (the client library or `http_client`), and `history` records
  their operations.
* `watchers` watch the keys, and `watch_checker` compares their events with the history.
* `queue_workload` pushes and pops jobs through `resp_client`, and `queue_checker` checks their delivery.
* `monitor` samples the leader and each node's `resources`; `convergence` compares the replicas at the end.
* `timeline`, `chart` and `progress` display the run.

The linearizability checker, which also works on its own:

* `operations` and `history` define a history, and `decompose` reduces it to single-key operations.
* `linearizability` checks it, with `wing_gong` for each key and `revision_checker` across keys.
* `counterexample`, `anomalies`, `formatting` and `report` explain a violation.
"""
