"""A comparison of fastkv with other systems, on the same machine and in the same run.

    python -m bench.compare --systems etcd,redis,fastkv --loads put-c64x16,get-c64x16 --rounds 3 --seconds 5
    python -m bench.compare --systems redis-replicated,fastkv-resp --loads resp-writes --valkey valkey-server

Each round starts each system from scratch on free ports of 127.0.0.1, fills it, runs the loads and stops it. Each
`resp-*` load has its own start, so that its turns are seconds apart. Every other round reverses the order of the
systems. A ratio is the median of the rounds' ratios. Absolute numbers from a shared machine mean little.

* `loads`, `resp`: the load definitions; `system`: the interface of a compared system
* `etcd`, `redis`, `fastkv`, `fastkv_resp` (fastkv over RESP), `baseline`: the systems
* `h2load`, `wrk`, `redis_benchmark`: wrappers for external load generators
* `report`: medians, ratios and the table
"""
