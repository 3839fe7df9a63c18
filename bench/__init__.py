"""Benchmarks. README.md in this directory lists the commands.

* `compare`: fastkv against etcd, Redis and a C baseline
* `cluster`: scaling, failover, backups and other scenarios
* `profile`: where a request spends its time
* `micro`: micro-benchmarks of the log, apply and other compiled modules
* `processes`, `machine`: server processes and the description of the machine
"""
