"""The cost of watches, TTLs and leases for concurrent writes, in fastkv, etcd and Redis.

`store.py` defines the interface that each system implements in its own module, and `background.py` the background
loads.
"""
