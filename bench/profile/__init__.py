"""The account of a request: where its microseconds go, on each of three nodes.

    python -m bench.profile --rivals fastkv,floor --loads put-c1,put-c64,get-c1

Each load runs three times. First nothing watches it but the scheduler's own counters (`threads`). Then `perf` samples
what the processors run, and then it notes each system call with its time (`perf`, `way`); that makes requests slower.
It needs `perf` (Debian: linux-perf) and the right to watch the kernel, which root has.
"""
