"""Micro-benchmarks: the cost of one operation in the log, in apply, and in code that the instruction counts omit.

    python -m pytest bench/micro

Prints nanoseconds per operation. Use `--benchmark-max-time 0.2` for a quick run, `-k "apply or memtable"` to select
benchmarks, `--benchmark-json FILE` to save all data, and `--benchmark-verbose` for pytest-benchmark's own table.

* `bench_*`: one subject per module
* `measure`: timing; `conftest`: the table
* `data`: deterministic keys, values and batches

A result includes the Python call if the node also makes one. If the node calls the code from compiled code, the
benchmark does as many operations per call as possible, and the remaining call overhead of 20 to 40 ns is included.
Compare only results from the same machine and batch size. The minimum is the cost of the code itself, and the median
includes interference from other processes.

The garbage collector is disabled during measurements, so that no run pays for the garbage of another.
"""
