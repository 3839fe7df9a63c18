"""Profile where a request spends its time on each of three nodes.

    python -m bench.profile --systems fastkv,baseline --loads put-c1,put-c64,get-c1

Each load runs three times: first with only the scheduler's counters (`schedstat`), then with CPU sampling by `perf`,
and finally with a trace of system calls (`perf`, `critical_path`), which slows requests down. Requires `perf` (Debian:
linux-perf) and permission to trace the kernel, for example as root.
"""
