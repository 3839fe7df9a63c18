"""What watchers, keys that end and leases cost the writes beside them, in fastkv, etcd and Redis.

`store.py` says what a store has to be able to do, and `background.py` keeps it busy with that. Each store has a file.
"""
