"""A comparison of fastkv with other systems, on the same machine and in the same run.

    python -m bench.compare --systems etcd,redis,fastkv --loads put-c64x16,get-c64x16 --rounds 3 --seconds 5

Each round starts each system from scratch on free ports of 127.0.0.1, fills it, runs the loads and stops it. Results
are medians across rounds. Compare ratios: absolute numbers from a shared machine mean little.

* `loads`: the load definitions; `system`: the interface of a compared system
* `etcd`, `redis`, `fastkv`, `fastkv_resp` (fastkv over RESP), `baseline`: the systems
* `h2load`, `wrk`, `redis_benchmark`: wrappers for external load generators
* `report`: medians, ratios and the table
"""
