"""Faults on clusters of real processes, and verdicts on what came of them: `fastkv chaos`, docs/chaos.md.

A run, from the outside in:

* `run` puts it together; `modes` says which faults and which clients, `record` is what is left, `check_run` the verdict;
* `faults` are what is done to a `cluster` of processes on a `network`: `links` and their proxies, or `namespaces`;
* `clients` work on it all the while through `doors` (the library, `http_door`), and `history` records them;
* `watchers` follow the changes, and `told` holds what they hear against that history;
* `lookout` sees who leads, `resources` what nodes take of their machine, `convergence` what each holds in the end;
* `timeline`, `chart` and `progress` show it.

The check of a history, usable by itself: `operations` and `history` say what one is; `linearizability` decides, by
`wing_gong` for each key and `revisions` over all; `window`, `finding`, `lines` and `verdict` explain.
"""
